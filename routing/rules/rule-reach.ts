/**
 * Describes which requests a routing rule can win, and where it sends them, without evaluating a request.
 * `opened-rules.ts` compares two lists of rules by these descriptions. In doubt, two entries overlap, and one
 * neither covers nor outranks the other.
 */
import { DEEP_PREFIX, patternsCovering } from "#base/net/hostname-patterns.ts";
import { AppRegexes } from "./app-regexes.ts";
import { foldCase } from "./path-case.ts";
import { isWithin } from "./request-path.ts";
import { type Entry, keyOfMatch, RuleIndex } from "./rule-index.ts";
import type { Rule, RuleMatch, SplitSetting } from "./rule-settings.ts";
import { Split } from "./split.ts";

export interface AppRouting {
  readonly routes?: readonly Rule[] | undefined;
  readonly split?: SplitSetting | undefined;
}

/** One alternative of a rule's `match`. */
export interface Reach {
  readonly entry: Entry;
  /** The path or prefix under which the entry is indexed, or the literal start of its `path_regex`. */
  readonly key: string;
  /** The key with its case folded. */
  readonly foldedKey: string;
  /** The conditions on headers, cookies and the query. */
  readonly conditions: readonly string[];
  /** The apps that receive the requests. It is empty for a block. */
  readonly targets: ReadonlySet<string>;
  /** Is equal for entries that match the same requests with the same precedence, apart from their position. */
  readonly signature: string;
  /** Is equal for entries that also have the same effect on access. */
  readonly identity: string;
}

/** The versions that are compared share one context. */
interface Context {
  readonly appId: string | undefined;
  /** Returns the same number for equal values. It keeps the parts short that each entry of a rule repeats. */
  readonly abbreviate: (value: unknown) => number;
}

/** The target for the app's own machines. Its services, versions and weights make no difference to access. */
export const OWN_MACHINES = "";
/** The rule for the requests that match no other. */
export const FALLBACK: Rule = {};

export function reachesOf({ routes = [], split }: AppRouting, context: Context): Reach[] {
  const rules = [...routes, FALLBACK];
  const { entries } = new RuleIndex(rules, new AppRegexes(rules));
  const ofRules = new Map<Rule, ReturnType<typeof describeRule>>();
  // A redirect of the whole site keeps no client out, and does not apply to requests from other apps.
  const deciding = entries.filter(({ rule, isBlocking }) => isBlocking || !rule.redirect);
  return deciding.map((entry) => {
    const { rule, match, pathRegex, methods } = entry;
    const { targets, effect, scope, skip } = ofRules.getOrInsertComputed(rule, () =>
      describeRule(rule, split, context),
    );
    // The text after an escape or a parameter has several spellings.
    const key = pathRegex?.outline.prefix.replace(/(?:[%;\\]|\/\/).*/, "") ?? keyOfMatch(match);
    const conditions = conditionsOf(match);
    const foldedKey = foldCase(key);
    // The length of a key is a part of its precedence.
    const spelling = entry.ignoresCase ? [foldedKey, key.length] : key;
    const place = [match.path !== undefined, spelling, match.path_regex, match.rank];
    const parts = [scope, maySkip(entry) && skip, place, methods?.toSorted(), conditions];
    const signature = JSON.stringify(parts);
    return {
      entry,
      key,
      foldedKey,
      conditions,
      targets,
      signature,
      identity: `${signature}${entry.isBlocking}${effect}`,
    };
  });
}

/** Returns whether the entry is a redirect that does not apply to some requests, which are at its destination. */
export function maySkip({ rule, mayLoop, match, path }: Entry): boolean {
  const destination = rule.redirect?.path;
  if (!mayLoop || destination === undefined || match.path_regex !== undefined) return mayLoop;
  return match.path === undefined ? isWithin(destination, path) : destination === path;
}

/** Returns whether a request can match both entries. */
export function overlaps(one: Reach, other: Reach): boolean {
  const [methods, otherMethods] = [one.entry.methods, other.entry.methods];
  if (otherMethods && methods?.some((name) => otherMethods.includes(name)) === false) return false;
  if (!pathsOverlap(one, other) && !pathsOverlap(other, one)) return false;
  return hostnamesOverlap(one.entry, other.entry) || hostnamesOverlap(other.entry, one.entry);
}

/** Returns whether `outer` matches every request that matches all of `inner`. */
export function covers(outer: Reach, inner: readonly Reach[]): boolean {
  const { hostnames, methods, rule } = outer.entry;
  const listeners = JSON.stringify(rule.listeners);
  return (
    inner.some((one) => coversPath(outer, one)) &&
    (!methods || inner.some(({ entry }) => entry.methods?.every((one) => methods.includes(one)))) &&
    (!hostnames || inner.some(({ entry }) => entry.hostnames?.isSubsetOf(hostnames))) &&
    (!listeners || inner.some(({ entry }) => JSON.stringify(entry.rule.listeners) === listeners)) &&
    outer.conditions.every((text) => inner.some((one) => one.conditions.includes(text)))
  );
}

/** Returns whether `one` has precedence for every request that matches both entries. */
export function outranks({ entry: one }: Reach, { entry: other }: Reach): boolean {
  const hasHigherScore = one.score > other.score;
  if (one.hostnames === null) return other.hostnames === null && hasHigherScore;
  if (other.hostnames === null) return true;
  // An exact name outranks a wildcard, and the same name has the same rank in both rules.
  if (hasHigherScore && other.hostnames.isSubsetOf(one.hostnames)) return true;
  const isWildcard = (name: string): boolean => name.startsWith("*");
  if (one.hostnames.values().some(isWildcard)) return false;
  return hasHigherScore || other.hostnames.values().every(isWildcard);
}

function describeRule(rule: Rule, split: SplitSetting | undefined, context: Context) {
  const { abbreviate } = context;
  const targets = new Set(targetsOf(rule, split, context).toSorted());
  return {
    targets,
    effect: abbreviate([...targets]),
    scope: abbreviate([rule.hostnames?.toSorted(), rule.listeners, rule === FALLBACK]),
    skip: abbreviate([{ ...rule.redirect, status: 0 }, rewriteOf(rule)]),
  };
}

function targetsOf(
  rule: Rule,
  split: SplitSetting | undefined,
  { appId, abbreviate }: Context,
): string[] {
  if ((rule.respond ?? rule.redirect) !== undefined) return [];
  const isOwn = (app: string): boolean => app === "" || app === appId;
  // The other app's rules see the path and the headers that this rule produces.
  const prefixes = rule.strip_prefix === true || rule.replace_prefix ? rule.match : null;
  const edits = abbreviate([
    rewriteOf(rule),
    prefixes,
    rule.request_headers,
    rule.add_request_headers,
  ]);
  const { destinations } = new Split({ to: rule.to ?? [{}] });
  // Unlike a block, such a rule does not overrule an exception that holds for only one of several values.
  if (destinations.every(({ respond }) => respond !== undefined)) return [FIXED_SHARES];
  return destinations.flatMap(({ app, service, version, excludedVersions, respond }) => {
    if (respond !== undefined) return [];
    if (!isOwn(app)) return JSON.stringify([app, service, edits]);
    if (split === undefined || version !== "" || excludedVersions.length > 0) return OWN_MACHINES;
    return new Split(split).destinations.map((one) =>
      isOwn(one.app) ? OWN_MACHINES : JSON.stringify([one.app, one.service || service, edits]),
    );
  });
}

function rewriteOf(rule: Rule): unknown {
  return [rule.strip_prefix === true, rule.replace_prefix, rule.replace_path, rule.rewrite_path];
}

function conditionsOf(match: RuleMatch): string[] {
  return VALUE_FIELDS.flatMap((field) =>
    Object.entries(match[field] ?? {}).map((pair) => JSON.stringify([field, pair])),
  ).toSorted();
}

/** Returns whether `outer` can match the shortest path of `inner`. Expressions may ignore case. */
function pathsOverlap(outer: Reach, inner: Reach): boolean {
  if ((outer.entry.pathRegex ?? inner.entry.pathRegex) !== null)
    return inner.foldedKey.startsWith(outer.foldedKey);
  const field = outer.entry.ignoresCase || inner.entry.ignoresCase ? "foldedKey" : "key";
  return outer.entry.match.path === undefined
    ? isWithin(inner[field], outer[field])
    : inner[field] === outer[field];
}

function coversPath(outerReach: Reach, innerReach: Reach): boolean {
  const { entry: outer } = outerReach;
  const { entry: inner } = innerReach;
  const field = outer.ignoresCase ? "foldedKey" : "key";
  const key = outerReach[field];
  if (outer.pathRegex === null && key === "") return true;
  if (inner.ignoresCase && !outer.ignoresCase) return false;
  if (outer.pathRegex !== null) return outer.match.path_regex === inner.match.path_regex;
  if (outer.match.path !== undefined)
    return inner.match.path !== undefined && key === innerReach[field];
  return inner.pathRegex === null && isWithin(innerReach[field], key);
}

/** Returns whether a name or pattern of `outer` covers one of `inner`. */
function hostnamesOverlap({ hostnames: outer }: Entry, { hostnames: inner }: Entry): boolean {
  if (outer === null || inner === null) return true;
  const deepFormOf = (name: string): string => name.replace(/^\*\./, DEEP_PREFIX);
  return inner
    .values()
    .some((name) =>
      [name, deepFormOf(name), ...patternsCovering(name)].some((one) => outer.has(one)),
    );
}

const FIXED_SHARES = "respond";
const VALUE_FIELDS = [
  "headers",
  "cookies",
  "query",
  "headers_regex",
  "cookies_regex",
  "query_regex",
] as const;
