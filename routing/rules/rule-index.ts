/**
 * Finds the rule for a request, with the precedence of the Kubernetes Gateway API's HTTPRoute.
 *
 * Customers write these rules and share the thread that evaluates them. The index therefore has at most one
 * entry per `match`, and a request checks each entry at most once, however many readings its path has.
 * Entries with `path_regex` are the exception. They are checked for each reading, against the results of one scan.
 */
import { DEEP_LABELS_MAX, DEEP_PREFIX } from "#base/net/hostname-patterns.ts";
import type { AppRegexes, RuleRegex } from "./app-regexes.ts";
import { foldCase, selectCaseless } from "./path-case.ts";
import { type PathNode, PathTree } from "./path-tree.ts";
import { isAtDestination, replacementOf } from "./redirects.ts";
import { RegexSearch } from "./regex-search.ts";
import { isWithin, keyOf, type NormalPath, withoutTrailingSlash } from "./request-path.ts";
import { REGEX_SOURCES } from "./rule-regex.ts";
import type { Arrival, RuleRequest } from "./rule-request.ts";
import type { Rule, RuleMatch } from "./rule-settings.ts";
import { HOLDS, ValueConditions } from "./value-conditions.ts";

/** One alternative of a rule's `match`. */
export interface Entry {
  /** The rule's position in `routes`. */
  readonly index: number;
  readonly rule: Rule;
  readonly match: RuleMatch;
  /** The matched path or prefix in normal form. A prefix has no trailing slash. */
  readonly path: string;
  /** The result of `keyOfMatch`, with its case folded if the entry ignores case. */
  readonly key: string;
  /** Number of segments in the prefix, if the rule replaces it. */
  readonly segments: number;
  /** The rule keeps requests from the machines, and is not a redirect of the whole site to another origin. */
  readonly isBlocking: boolean;
  /** The entry names a path, and matches it in any case. */
  readonly ignoresCase: boolean;
  /** The rule redirects to a path that this entry can match again. */
  readonly mayLoop: boolean;
  readonly hostnames: ReadonlySet<string> | null;
  /** The rule's deep wildcards without their asterisks, the longest first. */
  readonly domains: readonly string[];
  readonly methods: readonly string[] | undefined;
  readonly conditions: readonly number[];
  readonly pathRegex: RuleRegex | null;
  readonly valueRegexes: readonly RuleRegex[];
  /** The entry has a `path_regex` without a `rank`. */
  readonly outranksPrefixes: boolean;
  readonly readsHeaders: boolean;
  /** The precedence, apart from the hostname. The higher score wins. */
  readonly score: number;
}

/** An entry that matches a request, with its complete precedence. */
export interface Found {
  readonly entry: Entry;
  readonly score: number;
}

interface Winners {
  usual: Found | null;
  /** The winner if a server reads the least favourable value of each repeated name. */
  strictest: Found | null;
  /** The winner among the blocking rules. */
  blocking: Found | null;
}

/**
 * How a request has reached the app: by its hostname, from another app, or from the edge of another region,
 * which may have edited the headers.
 */
export type Entrance = "hostname" | "app" | "gateway";

/** The facts that all entries of a rule share. */
interface Owner extends Pick<Entry, "index" | "rule" | "hostnames" | "domains"> {
  readonly isCaseless: boolean;
}

interface Entries {
  readonly exact: Entry[];
  readonly prefix: Entry[];
}

export class RuleIndex {
  /** All entries, in the order of the rules. */
  readonly entries: Entry[] = [];
  readonly paths: PathTree<Entries>;
  /** The entries that ignore case, by their folded keys. Null if there are none. */
  readonly caselessPaths: PathTree<Entries> | null;
  readonly conditions = new ValueConditions();
  /** The entries with `path_regex`. The best is first, so that a request rarely evaluates the others. */
  readonly regexEntries: Entry[] = [];
  readonly hasBlockingRule: boolean;
  readonly #regexes: AppRegexes;

  constructor(rules: readonly Rule[], regexes: AppRegexes) {
    this.#regexes = regexes;
    const byDirectory = new Map<string, Entries>();
    const byFoldedDirectory = new Map<string, Entries>();
    const caseless = selectCaseless(rules);
    for (const [index, rule] of rules.entries()) {
      const hostnames = rule.hostnames === undefined ? null : new Set(rule.hostnames);
      const owner = {
        index,
        rule,
        hostnames,
        domains: domainsOf(rule),
        isCaseless: caseless.has(rule),
      };
      for (const match of rule.match ?? [{}]) {
        const key = keyOfMatch(match);
        const entry = this.#entryOf(owner, match, key);
        this.entries.push(entry);
        if (entry.pathRegex !== null) {
          this.regexEntries.push(entry);
          continue;
        }
        const directories = entry.ignoresCase ? byFoldedDirectory : byDirectory;
        const entries = directories.getOrInsertComputed(`${entry.key}/`, noEntries);
        const list = match.path === undefined ? entries.prefix : entries.exact;
        if (!shadows(list.at(-1), entry)) list.push(entry);
      }
    }
    this.regexEntries.sort((one, other) => other.score - one.score);
    this.paths = new PathTree(byDirectory);
    this.caselessPaths = byFoldedDirectory.size === 0 ? null : new PathTree(byFoldedDirectory);
    this.hasBlockingRule = this.entries.some(({ isBlocking }) => isBlocking);
  }

  /** Returns whether the path of an entry continues `key` with a slash. */
  hasPathBelow(key: string): boolean {
    return this.paths.hasPathBelow(key) || this.caselessPaths?.hasPathBelow(foldCase(key)) === true;
  }

  #entryOf(
    { index, rule, hostnames, domains, isCaseless }: Owner,
    match: RuleMatch,
    key: string,
  ): Entry {
    const { redirect } = rule;
    const path = match.path ?? withoutTrailingSlash(match.path_prefix ?? "");
    const replacement = replacementOf(rule);
    const conditions = this.conditions.add(match);
    const { path_regex: source } = match;
    const ignoresCase = isCaseless && (source !== undefined || key.length > 1);
    const pathRegex =
      source === undefined
        ? null
        : this.#regexes.regexOf({ part: "path", name: "", source, ignoresCase });
    const valueRegexes = this.#valueRegexesOf(match);
    const parameters = countOf(match.query) + countOf(match.query_regex);
    const headers = conditions.length + valueRegexes.length - parameters;
    const isWholeSite =
      path === "" && pathRegex === null && (redirect?.path ?? replacement) === undefined;
    const isBlocking = rule.respond !== undefined || (redirect !== undefined && !isWholeSite);
    let score = Number(match.path !== undefined) * KEY_LENGTHS + key.length;
    if (pathRegex !== null) score = match.rank ?? KEY_LENGTHS - 1;
    score = score * 2 + Number(match.method !== undefined);
    score = (score * COUNTS + headers) * COUNTS + parameters;
    score = score * 2 + Number(rule.listeners !== undefined);
    return {
      index,
      rule,
      match,
      path,
      key: ignoresCase ? foldCase(key) : key,
      segments: replacement === undefined ? 0 : key.split("/").length - 1,
      isBlocking,
      ignoresCase,
      mayLoop: redirect !== undefined && isWithin(replacement ?? path, path),
      hostnames,
      domains,
      // Most frameworks pass HEAD to the handler for GET, so it must not lead around a block.
      methods:
        isBlocking && match.method?.includes("GET") ? [...match.method, "HEAD"] : match.method,
      conditions,
      pathRegex,
      valueRegexes,
      outranksPrefixes: pathRegex !== null && match.rank === undefined,
      readsHeaders: headers > 0,
      score: (score + 1) * POSITIONS - 1 - index,
    };
  }

  #valueRegexesOf(match: RuleMatch): readonly RuleRegex[] {
    if ((match.headers_regex ?? match.cookies_regex ?? match.query_regex) === undefined)
      return NO_REGEXES;
    return REGEX_SOURCES.flatMap(([key, part]) =>
      Object.entries(match[key] ?? {}).map(([name, source]) =>
        this.#regexes.regexOf({ part, name, source }),
      ),
    );
  }
}

/** Matches one request against an index, for any number of readings of its path. */
export class RuleSearch {
  /** Null until the request needs a regular expression. */
  regexes: RegexSearch | null = null;
  /** Earlier work for the same request, which becomes `regexes` when that is needed. */
  scanned: RegexSearch | null = null;
  readonly #index: RuleIndex;
  readonly request: RuleRequest;
  readonly path: NormalPath;
  readonly entrance: Entrance;
  #wildcard: string | null = null;
  #arrival: Arrival | null | undefined;
  #holds: Uint8Array | null = null;
  #rewrites: Map<Entry, string | null> | null = null;
  #winnersByList: Map<readonly Entry[], Winners> | null = null;

  constructor(index: RuleIndex, request: RuleRequest, path: NormalPath, entrance: Entrance) {
    this.#index = index;
    this.request = request;
    this.path = path;
    this.entrance = entrance;
  }

  /** Makes `find` cache its work. Call it before the first of several lookups. */
  expectSeveralKeys(): void {
    this.#winnersByList = new Map();
  }

  find(key: string): Winners {
    const winners = noWinners();
    const { paths, caselessPaths, regexEntries } = this.#index;
    this.#includePaths(paths, key, winners);
    if (caselessPaths !== null) this.#includePaths(caselessPaths, foldCase(key), winners);
    if (regexEntries.length === 0) return winners;
    return this.#check(this.#candidatesIn(regexEntries), winners, winners.strictest);
  }

  /** Returns the result of a matching entry's `rewrite_path`, or null if it is not safe. */
  rewrite(entry: Entry): string | null | undefined {
    const {
      pathRegex,
      rule: { rewrite_path: template },
    } = entry;
    if (template === undefined || pathRegex === null) return undefined;
    this.#rewrites ??= new Map();
    return this.#rewrites.getOrInsertComputed(entry, () =>
      this.#startRegexes().rewrite(pathRegex, template),
    );
  }

  /** With several keys, an expression that does not match must be recorded too, for `agreesOn`. */
  #candidatesIn(regexEntries: readonly Entry[]): readonly Entry[] {
    const subject = regexEntries[0]?.pathRegex?.subject;
    if (subject === undefined || this.#winnersByList !== null) return regexEntries;
    const mayMatch = this.#startRegexes().filterOf(subject);
    return regexEntries.filter(({ pathRegex }) => mayMatch(pathRegex as RuleRegex));
  }

  #includePaths(paths: PathTree<Entries>, key: string, winners: Winners): void {
    let node: PathNode<Entries> | null = paths.longestPrefixOf(key);
    if (node?.directory.length === key.length + 1) this.#include(node.value.exact, winners);
    for (; node !== null; node = node.parent) this.#include(node.value.prefix, winners);
  }

  #include(entries: readonly Entry[], winners: Winners): void {
    if (entries.length === 0) return;
    if (this.#winnersByList === null) return void this.#check(entries, winners);
    const own = this.#winnersByList.getOrInsertComputed(entries, () =>
      this.#check(entries, noWinners()),
    );
    winners.usual = better(winners.usual, own.usual);
    winners.strictest = better(winners.strictest, own.strictest);
    winners.blocking = better(winners.blocking, own.blocking);
  }

  /** `byPrefix` is the strictest winner among the entries without `path_regex`. */
  #check(entries: readonly Entry[], winners: Winners, byPrefix: Found | null = null): Winners {
    let index = -1;
    let hostKind = 0;
    for (const entry of entries) {
      // The entries of one rule are adjacent.
      if (entry.index !== index)
        hostKind =
          entry.rule.listeners === undefined || this.#hasListener(entry)
            ? this.#hostKindOf(entry)
            : -1;
      index = entry.index;
      const score = hostKind * SCORES + entry.score;
      // An expression has the same result for every key, so a block that loses here can be skipped.
      const tracksBlock =
        entry.isBlocking && entry.pathRegex === null && this.#winnersByList !== null;
      if (hostKind < 0 || !canWin(winners, tracksBlock, score)) continue;
      if (entry.methods?.includes(this.request.method) === false) continue;
      if (byPrefix !== null && wouldUnblock(entry, hostKind, byPrefix)) continue;
      const holds = this.#evaluate(entry);
      if (holds === 0 || this.#isSkipped(entry)) continue;
      const found = { entry, score };
      if ((holds & HOLDS.usually) !== 0) winners.usual = better(winners.usual, found);
      if (entry.isBlocking) winners.blocking = better(winners.blocking, found);
      if (entry.isBlocking || (holds & HOLDS.forEveryValue) !== 0)
        winners.strictest = better(winners.strictest, found);
    }
    return winners;
  }

  /**
   * Returns -1 if the hostnames do not match. Otherwise the result grows from a rule without hostnames,
   * through deep wildcards by their number of labels, to a wildcard and an exact hostname.
   */
  #hostKindOf({ hostnames, domains }: Entry): number {
    if (hostnames === null) return 0;
    const { host } = this.request;
    // As in the routing table, a wildcard stands for one label.
    this.#wildcard ??= `*${host.slice(host.indexOf("."))}`;
    if (hostnames.has(host)) return DEEP_LABELS_MAX + 2;
    if (hostnames.has(this.#wildcard)) return DEEP_LABELS_MAX + 1;
    for (const domain of domains) if (host.endsWith(domain)) return domain.split(".").length - 1;
    return -1;
  }

  #hasListener({ rule, isBlocking }: Entry): boolean {
    // Only the first edge knows the client's connection, and it has decided to forward the request.
    if (this.entrance === "gateway") return !isBlocking;
    const arrival = (this.#arrival ??= this.request.facts.arrival);
    if (!arrival) return arrival === null && isBlocking;
    for (const { scheme, port, address } of rule.listeners ?? []) {
      const isSamePlace =
        (port ?? arrival.port) === arrival.port && (address ?? arrival.address) === arrival.address;
      if (isSamePlace && (scheme ?? arrival.scheme) === arrival.scheme) return true;
    }
    return false;
  }

  #evaluate(entry: Entry): number {
    const { pathRegex, conditions, valueRegexes } = entry;
    const holds = pathRegex === null ? HOLDS.always : this.#startRegexes().match(pathRegex);
    if (holds === 0 || conditions.length + valueRegexes.length === 0) return holds;
    return holds & this.#evaluateValues(entry);
  }

  #evaluateValues({ conditions, valueRegexes, readsHeaders, isBlocking }: Entry): number {
    // The client's own headers are unknown here, so assume those with which the first edge forwards.
    if (readsHeaders && this.entrance === "gateway") return isBlocking ? 0 : HOLDS.always;
    const bits = (this.#holds ??= this.#index.conditions.evaluate(this.request));
    let holds: number = HOLDS.always;
    for (const id of conditions) holds &= bits[id] as number;
    for (const one of valueRegexes) if (holds !== 0) holds &= this.#startRegexes().match(one);
    return holds;
  }

  #startRegexes(): RegexSearch {
    return (this.regexes ??= this.scanned ?? new RegexSearch(this.request, this.path));
  }

  #isSkipped(entry: Entry): boolean {
    const { rule, isBlocking, mayLoop } = entry;
    if (rule.redirect === undefined) return false;
    if (!isBlocking && this.entrance !== "hostname") return true;
    // The first edge reports its own scheme if a trusted proxy has named none, and a redirect would loop.
    if (this.entrance === "gateway" && rule.redirect.scheme !== undefined) return true;
    if (!mayLoop) return false;
    // Many redirects could each rewrite a long path to itself. The later ones then apply without this check.
    const needsRewrite = rule.rewrite_path !== undefined && this.#rewrites?.has(entry) !== true;
    if (needsRewrite && this.regexes?.hasCostlyRewrites === true) return false;
    const path = this.rewrite(entry);
    return path !== null && isAtDestination(rule, this.request, this.path.forwarded, path);
  }
}

/**
 * Returns whether an expression such as `\.png$` would become an exception to a blocked prefix that it
 * does not name.
 */
function wouldUnblock(entry: Entry, hostKind: number, byPrefix: Found): boolean {
  if (!entry.outranksPrefixes || entry.isBlocking || !byPrefix.entry.isBlocking) return false;
  if (hostKind > Math.floor(byPrefix.score / SCORES)) return false;
  return !namesPrefix(entry, byPrefix.entry);
}

/** Returns whether the `path_regex` of an entry starts with the path or prefix of another. */
export function namesPrefix({ pathRegex }: Entry, { key, ignoresCase }: Entry): boolean {
  const prefix = ignoresCase ? pathRegex?.foldedPrefix : pathRegex?.outline.prefix;
  return isWithin(prefix ?? "", key);
}

function countOf(values: object | undefined): number {
  return values === undefined ? 0 : Object.keys(values).length;
}

function domainsOf({ hostnames }: Rule): readonly string[] {
  const deep = hostnames?.filter((name) => name.startsWith(DEEP_PREFIX)) ?? NO_DOMAINS;
  if (deep.length === 0) return NO_DOMAINS;
  return deep.map((name) => name.slice(2)).toSorted((one, other) => other.length - one.length);
}

/** Returns the path under which a match is indexed, which is the same for all of its spellings. */
export function keyOfMatch({ path, path_prefix: prefix = "" }: RuleMatch): string {
  return path === undefined ? withoutTrailingSlash(keyOf(prefix)) : keyOf(path);
}

/** Returns whether `earlier` matches every request that `entry` matches, and takes precedence. */
function shadows(earlier: Entry | undefined, entry: Entry): boolean {
  return (
    earlier !== undefined &&
    earlier.methods === undefined &&
    earlier.conditions.length + earlier.valueRegexes.length === 0 &&
    earlier.score >= entry.score &&
    earlier.isBlocking === entry.isBlocking &&
    (earlier.rule === entry.rule ||
      (earlier.hostnames ?? entry.hostnames ?? earlier.rule.redirect ?? earlier.rule.listeners) ===
        undefined)
  );
}

export function scoreOf(found: Found | null): number {
  return found === null ? -1 : found.score;
}

function canWin({ usual, strictest, blocking }: Winners, isBlock: boolean, score: number): boolean {
  return score > scoreOf(usual) || score > scoreOf(isBlock ? blocking : strictest);
}

function better(one: Found | null, other: Found | null): Found | null {
  return one === null || (other !== null && other.score > one.score) ? other : one;
}

function noEntries(): Entries {
  return { exact: [], prefix: [] };
}

function noWinners(): Winners {
  return { usual: null, strictest: null, blocking: null };
}

const NO_DOMAINS: readonly string[] = [];
const NO_REGEXES: readonly RuleRegex[] = [];
/** Each digit of a score has a base above the largest value that `rule-settings.ts` allows. */
const KEY_LENGTHS = 4_096;
const COUNTS = 128;
const POSITIONS = 8_192;
const SCORES = 2 * KEY_LENGTHS * 2 * COUNTS * COUNTS * 2 * POSITIONS;
