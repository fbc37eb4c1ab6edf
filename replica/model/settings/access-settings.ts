/** Separates an app's access settings, which decide who may reach it, from the rest of its `settings` column. */
import { UNGUARDED } from "../rows/route-guards.ts";
import { protect, unprotect } from "./protected-settings.ts";
import { parseObject } from "./setting-values.ts";
import { EMPTY_SETTINGS, lettersOf } from "./settings-schema.ts";

export const ACCESS_SETTINGS = [
  "basic_auth",
  "forward_auth",
  "auth_paths",
  "auth_public_paths",
  "auth_skip_networks",
  "client_certificates",
  "ip_allow",
  "ip_deny",
  "route_from",
  "replay_from",
  "auth_from",
  "routes",
  "split",
] as const;

/**
 * Returns a column with only the access settings and their markers, in a fixed order. A marker also selects a
 * rule of a later release. The result is `EMPTY_SETTINGS` if there are none.
 */
export function accessSettingsOf(column: string | null | undefined): string {
  if (!column) return EMPTY_SETTINGS;
  const { access, rules } = split(column);
  const sorted = access.toSorted(([one], [other]) => (one < other ? -1 : 1));
  return JSON.stringify(protect(Object.fromEntries(sorted), rules.toSorted()));
}

/** Returns `column` with the access settings of `source` instead of its own. `order` has the names of all settings. */
export function withAccessSettings(
  column: string | null,
  source: string,
  order: readonly string[],
): string {
  const { others, otherRules } = split(column || EMPTY_SETTINGS);
  const { access, rules } = split(source);
  const entries = [...others, ...access].toSorted(
    ([one], [other]) => order.indexOf(one) - order.indexOf(other),
  );
  return JSON.stringify(protect(Object.fromEntries(entries), [...otherRules, ...rules].toSorted()));
}

/** Returns the names of the access settings in a column, including the rules that only a marker names. */
export function accessNamesOf(column: string): string[] {
  const { access, rules } = split(column);
  return [...new Set([...rules, ...access.map(([name]) => name)])];
}

function split(column: string) {
  const parsed = parseObject(column);
  // Only SQL can store a column that is not an object. Edges deny each rule that it mentions.
  const { stored, rules: marked } =
    parsed === null ? { stored: {}, rules: mentionedIn(column) } : unprotect(parsed);
  const rules = marked.filter((name) => !UNGUARDED.has(name));
  const access: [string, unknown][] = [];
  const others: [string, unknown][] = [];
  for (const [typed, value] of Object.entries(stored)) {
    const name = NAME_BY_LETTERS.get(lettersOf(typed)) ?? rules.find((rule) => rule === typed);
    if (name === undefined) others.push([typed, value]);
    else if (value !== null) access.push([name, value]);
  }
  return { access, rules, others, otherRules: marked.filter((name) => UNGUARDED.has(name)) };
}

function mentionedIn(column: string): string[] {
  const letters = lettersOf(column);
  return ACCESS_SETTINGS.filter((name) => letters.includes(lettersOf(name)));
}

const NAME_BY_LETTERS = new Map(ACCESS_SETTINGS.map((name) => [lettersOf(name), name]));
