/** Applies an app's `routes` to a request. */
import { AppRegexes } from "./app-regexes.ts";
import { changeHeaders } from "./header-changes.ts";
import { originOf, replacementOf } from "./redirects.ts";
import { RegexSearch } from "./regex-search.ts";
import { complete, type Task } from "./regex/task.ts";
import {
  literalKeyOf,
  type NormalPath,
  normalizePath,
  pathAfterAuthority,
  replacePrefix,
  withoutTrailingSlash,
} from "./request-path.ts";
import {
  type Entrance,
  type Entry,
  type Found,
  RuleIndex,
  RuleSearch,
  scoreOf,
} from "./rule-index.ts";
import { effectsOf, responseChangesOf, type RuleEffects } from "./rule-effects.ts";
import type { RuleRequest } from "./rule-request.ts";
import type { FixedResponse, Rule } from "./rule-settings.ts";
import { combineRules, hasDestination, isSitePathRule } from "./site-path-rules.ts";
import { Split } from "./split.ts";

/** `rule` is the position of the rule that has matched, or -1 if none has. */
export type RuleOutcome =
  | { readonly kind: "ambiguous-path" }
  /** Regular expressions that the API would reject have taken too many steps for this request. */
  | { readonly kind: "too-costly" }
  /** A redirect keeps the request's host, and the request has none. */
  | { readonly kind: "missing-host" }
  | ({ readonly kind: "respond"; readonly rule: number } & RuleResponse)
  | {
      readonly kind: "forward";
      readonly rule: number;
      /** The path and query for the upstream, or "" if they are unchanged. */
      readonly target: string;
      readonly split: Split | null;
      readonly rewrite: PrefixRewrite | null;
      /** If this is set, `split` is set too. */
      readonly effects: RuleEffects | null;
    };

interface RuleResponse {
  readonly status: number;
  readonly lines: readonly string[];
  readonly body: Uint8Array;
}

/** The prefix that a rule has matched and its replacement, both without a trailing slash. */
export interface PrefixRewrite {
  readonly from: string;
  readonly to: string;
}

/** The parts of an outcome that depend only on an entry that forwards requests. */
interface Forwarding {
  readonly split: Split | null;
  readonly effects: RuleEffects | null;
}

/** The entry that decides about a request, and whether the path can be forwarded as it was written. */
interface Selection {
  readonly entry: Entry | null;
  readonly keepsPath: boolean;
}

export class AppRules {
  /** A rule can forward a path that differs from the one that it has matched. */
  readonly hasRewrites: boolean;
  readonly regexes: AppRegexes;
  readonly #index: RuleIndex;
  /** These two are filled on first use, which keeps compiling cheap. */
  readonly #forwardings = new Map<Entry, Forwarding>();
  readonly #responses = new Map<FixedResponse, RuleResponse>();
  readonly #rules: readonly Rule[];
  /** The rules of a site's `paths`, or null if there are none. They are compiled on first use. */
  #sitePaths: AppRules | null | undefined;
  /** The forwardings of combined rules, by the positions of both rules. */
  #combined: Map<string, Forwarding> | undefined;
  /** The results of `start`, by entrance and path. */
  #prepared: WeakMap<RuleRequest, Map<string, RuleOutcome>> | null = null;

  /** `regexes` must have the expressions of the rules. */
  constructor(rules: readonly Rule[], regexes = new AppRegexes(rules)) {
    this.regexes = regexes;
    this.#rules = rules;
    this.#index = new RuleIndex(rules, regexes);
    this.hasRewrites = rules.some(
      (rule) =>
        rule.redirect === undefined &&
        (rule.replace_path ?? rule.rewrite_path ?? replacementOf(rule)) !== undefined,
    );
  }

  /** If this is false, `applyBlocking` never changes a request. */
  get hasBlockingRule(): boolean {
    return this.#index.hasBlockingRule;
  }

  /**
   * Starts to match a request against compiled expressions, with pauses. If work remains, returns a function
   * that provides its task. After that task, `apply`, or `applyBlocking` with the same arguments, only looks up the outcome.
   * `waiting` is the number of tasks that will run before this one.
   */
  start(
    request: RuleRequest,
    path: string,
    entrance: Entrance,
    waiting: number,
  ): (() => Task) | null {
    this.#prepared ??= new WeakMap();
    const outcomes = this.#prepared.getOrInsert(request, new Map());
    if (outcomes.has(entrance + path)) return null;
    const task = this.#evaluate(request, path, entrance, outcomes);
    if (task.next().done === true) return null;
    if (waiting >= UNBOUNDED_WAITING_MAX && this.regexes.problem !== undefined) {
      outcomes.set(entrance + path, TOO_COSTLY);
      return null;
    }
    if (waiting === 0) return () => task;
    // Starting again later keeps partial results out of a long queue. A closure would retain `task`.
    request.releasePairs();
    return this.#evaluate.bind(this, request, path, entrance, outcomes);
  }

  /** Applies all rules to a request for one of the app's hostnames. */
  apply(request: RuleRequest): RuleOutcome {
    return this.#outcomeOf(request, request.path, "hostname");
  }

  /**
   * Applies only the blocking rules to a request that has entered the app in another way. `path` is the one
   * that a machine would receive. A more specific rule that forwards requests is still an exception.
   */
  applyBlocking(request: RuleRequest, path: string, entrance: "app" | "gateway"): RuleOutcome {
    return this.#index.hasBlockingRule ? this.#outcomeOf(request, path, entrance) : UNCHANGED;
  }

  /** Returns a fixed response of the rule at `index`, or of a share of its split. */
  responseOf(index: number, respond: FixedResponse): RuleResponse {
    return this.#responses.getOrInsertComputed(respond, () =>
      fixedResponse(this.#rules[index] as Rule, respond),
    );
  }

  #outcomeOf(request: RuleRequest, written: string, entrance: Entrance): RuleOutcome {
    // `OPTIONS *` refers to the server, and has no path.
    if (written === "*") return UNCHANGED;
    const prepared = this.#prepared?.get(request)?.get(entrance + written);
    if (prepared !== undefined) return prepared;
    const path = normalizePath(written);
    if (path === null) return AMBIGUOUS;
    if (this.regexes.compileNow().problem === undefined)
      return this.#decide(new RuleSearch(this.#index, request, path, entrance), written);
    const outcomes = new Map<string, RuleOutcome>();
    complete(this.#evaluate(request, written, entrance, outcomes));
    return outcomes.get(entrance + written) as RuleOutcome;
  }

  /** Repeats a search until it finishes without a pause, and adds its result to `outcomes`. */
  *#evaluate(
    request: RuleRequest,
    written: string,
    entrance: Entrance,
    outcomes: Map<string, RuleOutcome>,
  ): Task {
    const path = normalizePath(written);
    if (path === null || written === "*") return;
    let search = new RuleSearch(this.#index, request, path, entrance);
    const regexes = new RegexSearch(request, path);
    yield* regexes.scanAhead(this.regexes.subjects.values());
    search.scanned = regexes;
    let outcome = this.#decide(search, written);
    while (regexes.isPaused) {
      yield;
      yield* regexes.resume();
      search = new RuleSearch(this.#index, request, path, entrance);
      search.scanned = regexes;
      outcome = this.#decide(search, written);
    }
    outcomes.set(entrance + written, outcome);
    request.releasePairs();
  }

  #decide(search: RuleSearch, written: string): RuleOutcome {
    const { request, path, entrance } = search;
    const selection = this.#select(search, written, path);
    const entry = selection?.entry ?? null;
    const responds = entry !== null && !forwards(entry);
    const acting = responds || entrance === "hostname" ? entry : null;
    const changed = acting === null ? undefined : rewritten(search, path, acting);
    if (search.regexes?.isExhausted === true) return TOO_COSTLY;
    if (selection === null || changed === null || search.regexes?.isAmbiguous === true)
      return AMBIGUOUS;
    if (responds) return this.#respond(entry, request, changed ?? path.forwarded);
    const rewrite = acting === null ? null : rewriteOf(acting);
    const newPath = changed ?? (selection.keepsPath ? written : path.forwarded);
    const target = newPath === written ? "" : newPath + request.search;
    const { split, effects } = acting === null ? NO_FORWARDING : this.#forwardingOf(acting);
    const rule = acting?.index ?? -1;
    const outcome = { kind: "forward", rule, target, split, rewrite, effects } as const;
    if (acting === null || this.#sitePaths === null || hasDestination(acting.rule)) return outcome;
    return this.#withSitePath(outcome, acting, request, changed !== undefined);
  }

  /** See `site-path-rules.ts`. The path's rewrite applies unless the entry has its own. */
  #withSitePath(
    own: RuleOutcome & { readonly kind: "forward" },
    entry: Entry,
    request: RuleRequest,
    hasRewrite: boolean,
  ): RuleOutcome {
    if (this.#sitePaths === undefined) {
      const rules = this.#rules.filter(isSitePathRule);
      this.#sitePaths = rules.length === 0 ? null : new AppRules(rules);
    }
    if (this.#sitePaths === null) return own;
    const ofPath = this.#sitePaths.apply(request);
    if (ofPath.kind !== "forward") return ofPath;
    const pathRule = this.#sitePaths.#rules[ofPath.rule];
    if (pathRule === undefined) return own;
    if (this.#combined === undefined || this.#combined.size >= COMBINED_MAX)
      this.#combined = new Map();
    const forwarding = this.#combined.getOrInsertComputed(`${entry.index} ${ofPath.rule}`, () => {
      const rule = combineRules(entry.rule, pathRule, this.#rules);
      const split = new Split({ ...rule, to: rule.to ?? [] });
      return { split, effects: effectsOf(rule, entry.index, true) };
    });
    if (hasRewrite) return { ...own, ...forwarding };
    return { ...own, ...forwarding, target: ofPath.target || own.target, rewrite: ofPath.rewrite };
  }

  /** Returns null if a server could read the path as one for which the rules decide differently. */
  #select(search: RuleSearch, written: string, path: NormalPath): Selection | null {
    const hasOneReading = written === path.key && path.stem === null;
    if (!hasOneReading) search.expectSeveralKeys();
    const { usual, strictest, blocking } = search.find(path.key);
    const entry = usual?.entry ?? null;
    if (entry !== null && !forwards(entry)) return { entry, keepsPath: false };
    if (strictest?.entry.isBlocking === true) return { entry: strictest.entry, keepsPath: false };
    if (hasOneReading) return { entry, keepsPath: true };

    if (path.stem !== null) {
      const { strictest: atStem } = search.find(path.stem);
      if (atStem?.entry.isBlocking === true || scoreOf(atStem) > scoreOf(usual)) return null;
      if (this.#index.hasPathBelow(withoutTrailingSlash(path.stem))) return null;
      if (search.regexes?.dependsOnReading === true) return null;
    }
    // Any other reading matches at least the rules of the literal one, and at most those of the key.
    const { strictest: literal } = search.find(literalKeyOf(path.forwarded));
    if (literal?.entry.isBlocking === true || scoreOf(blocking) > scoreOf(literal)) return null;
    if (written === path.forwarded) return { entry, keepsPath: true };
    if (path.needsNormalForm || !readsAlike(search, written, strictest))
      return { entry, keepsPath: false };
    return { entry, keepsPath: regexesReadAlike(search, written, path) };
  }

  #respond(entry: Entry, request: RuleRequest, path: string): RuleOutcome {
    const { index, rule } = entry;
    if (rule.redirect === undefined)
      return {
        kind: "respond",
        rule: index,
        ...this.responseOf(index, rule.respond as FixedResponse),
      };
    const { status = 302, path: newPath = path } = rule.redirect;
    const origin = originOf(rule.redirect, request);
    if (origin === null) return { kind: "missing-host" };
    const lines = linesOf(rule, [["location", origin + newPath + request.search]]);
    return { kind: "respond", rule: index, status, lines, body: EMPTY };
  }

  #forwardingOf(entry: Entry): Forwarding {
    return this.#forwardings.getOrInsertComputed(entry, () => {
      const { rule, index } = entry;
      const effects = effectsOf(rule, index, namesPath(entry));
      // A request that has a destination is not matched again, so the effects apply only once.
      const { to = effects === null ? undefined : [{}] } = rule;
      return { split: to === undefined ? null : new Split({ ...rule, to }), effects };
    });
  }
}

/** Returns whether every server finds the same rule for a path that is forwarded without normalizing it. */
function readsAlike(search: RuleSearch, written: string, winner: Found | null): boolean {
  const isSame = (key: string): boolean => search.find(key).strictest?.entry === winner?.entry;
  if (!isSame(literalKeyOf(written))) return false;
  const rest = pathAfterAuthority(written);
  return rest === null || (!/[%;]|\/\//.test(rest) && isSame(rest));
}

/** The expressions have been evaluated only for the readings of the normal form. */
function regexesReadAlike({ regexes }: RuleSearch, written: string, path: NormalPath): boolean {
  if (regexes === null) return true;
  if (written.startsWith("//") || path.plain !== path.forwarded || path.stem !== null) return false;
  const literal = literalKeyOf(written);
  if (literal === path.key) return true;
  // With two kinds of differences, a server could undo only one of them.
  if (literal.includes("%") && literal.includes("//")) return false;
  return regexes.agreesOn(literal);
}

/** An expression that matches a meaningless path, as `^/.*` does, names no path. */
function namesPath({ path, pathRegex }: Entry): boolean {
  if (pathRegex === null) return path !== "";
  return complete(pathRegex.find("/\x01", { steps: Infinity })) === null;
}

function forwards({ rule }: Entry): boolean {
  return (rule.respond ?? rule.redirect) === undefined;
}

function rewriteOf({ rule, path }: Entry): PrefixRewrite | null {
  const to = replacementOf(rule);
  return to === undefined ? null : { from: path, to };
}

/** Returns undefined if the rule keeps the path, and null if the new path is not safe. */
function rewritten(search: RuleSearch, path: NormalPath, entry: Entry): string | null | undefined {
  if (entry.pathRegex !== null && entry.rule.rewrite_path !== undefined)
    return search.rewrite(entry);
  const prefix = replacementOf(entry.rule);
  return prefix === undefined
    ? entry.rule.replace_path
    : replacePrefix(path, entry.segments, prefix);
}

function fixedResponse(
  rule: Rule,
  { status = 200, headers, body = "" }: FixedResponse,
): RuleResponse {
  const all = { "content-type": body === "" ? null : "text/plain; charset=utf-8", ...headers };
  const own = Object.entries(all).filter(
    (header): header is [string, string] => header[1] !== null,
  );
  return { status, lines: linesOf(rule, own), body: new TextEncoder().encode(body) };
}

function linesOf(rule: Rule, own: readonly (readonly [string, string])[]): string[] {
  const changes = responseChangesOf(rule);
  return (changes === null ? own : changeHeaders(own, changes)).map(
    ([name, value]) => `${name}: ${value}`,
  );
}

export const UNCHANGED: RuleOutcome = {
  kind: "forward",
  rule: -1,
  target: "",
  split: null,
  rewrite: null,
  effects: null,
};
const NO_FORWARDING: Forwarding = { split: null, effects: null };
/** Bounds a cache that could otherwise have an entry for each pair of rules. */
const COMBINED_MAX = 1_000;
const AMBIGUOUS: RuleOutcome = { kind: "ambiguous-path" };
const TOO_COSTLY: RuleOutcome = { kind: "too-costly" };
/** Maximum number of requests that wait for expressions which the API would reject. */
const UNBOUNDED_WAITING_MAX = 256;
const EMPTY = new Uint8Array(0);
