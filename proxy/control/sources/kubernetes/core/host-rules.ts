/** Ranks the rules that Ingresses contribute to a hostname's app, and merges those that repeat an action. */
import { RANK_MAX } from "./matches.ts";
import { compareText, type Match, type Rule } from "./model.ts";

/** The name of a rule that precedes a path's own, with the same match. */
export const HTTPS_REDIRECT = "https-redirect";
/**
 * The name of a rule that follows a path's own, with the same match. A blocking rule applies if any
 * reading of a request's path matches, and an exception to it only if all do. This rule therefore
 * rejects `/;x/public`, which nginx and most pods do not read as `/public`.
 */
export const AMBIGUOUS_PATH = "ambiguous-path";
/** The limit of a routing rule. */
export const MATCHES_MAX = 64;

/**
 * Replaces each rule's `location` with a rank. ingress-nginx tries longer paths first, and among
 * those of equal length the last in alphabetical order. Positions cannot express that, because a
 * canary's conditions outrank them. The ranks stay close to the lengths, by which the prefixes of
 * HTTPRoutes compete.
 */
export function rankLocations(rules: readonly Rule[]): Rule[] {
  const paths = [...new Set(rules.flatMap(({ location }) => location ?? []))];
  paths.sort((one, other) => one.length - other.length || compareText(one, other));
  const ranks = new Map<string | undefined, number>();
  let previous = "";
  let rank = 0;
  for (const path of paths) {
    const isDisjoint = path.length === previous.length && /^[a-z0-9/_-]*$/.test(previous + path);
    previous = path;
    rank = Math.max(path.length, isDisjoint ? rank : rank + 1);
    ranks.set(path, Math.min(rank, RANK_MAX));
  }
  return rules.map(({ location, ...rule }) => {
    if (location === undefined) return rule;
    const ranked = (one: Match): Match =>
      "rank" in one ? { ...one, rank: ranks.get(location) } : one;
    return { ...rule, match: rule.match?.map(ranked) };
  });
}

/** Returns a key that is equal for the rules that `mergeRules` combines, or null for any other rule. */
export function mergeKeyOf(rule: Rule): string | null {
  if (rule["name"] !== HTTPS_REDIRECT && rule["name"] !== AMBIGUOUS_PATH) return null;
  return JSON.stringify({ ...rule, match: undefined, location: undefined });
}

/**
 * Saves space on a large host. The redirects move to the front, where they also win ties with older
 * routes.
 */
export function mergeRules(rules: readonly Rule[]): Rule[] {
  const groups = Map.groupBy(rules, mergeKeyOf);
  const merged = [...groups].flatMap(([key, group]): Rule[] => {
    const matches = key === null ? [] : group.flatMap(({ match = [] }) => match);
    return chunks(matches, MATCHES_MAX).map((match) => ({ ...group[0], match }));
  });
  const named = (name: string): Rule[] => merged.filter((rule) => rule["name"] === name);
  return [...named(HTTPS_REDIRECT), ...(groups.get(null) ?? []), ...named(AMBIGUOUS_PATH)];
}

export function chunks<Item>(items: readonly Item[], size: number): Item[][] {
  return Array.from({ length: Math.ceil(items.length / size) }, (_, at) =>
    items.slice(at * size, (at + 1) * size),
  );
}
