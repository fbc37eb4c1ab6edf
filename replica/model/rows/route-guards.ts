/**
 * Defines guard rows, which make an edge deny an app's requests while it lacks the app's access rules.
 *
 * Transactions reach an edge in any order, so a hostname can arrive before the rules that protect it,
 * and an app's deletion before that of its hostname. The transaction that publishes such a route, or
 * deletes such an app, therefore also writes a guard for each rule.
 * docs/internals/decisions/0048-route-guards.md has the alternatives.
 *
 * A guard is a row of `apps` with the ID `settings/@guard/APP/KIND/ID/RULE`. Its `settings` column holds
 * only a `needs:` marker of `protected-settings.ts`.
 * Each rule has a separate row, because sync omits a row that a later transaction has changed or deleted.
 * With a shared row, removing one rule would unguard the others on an edge that is catching up. For the same
 * reason, the guard of a machine's later address ends in `RULE@SERVICE`.
 *
 * Two IDs that no machine can have stand for the app itself. Patina 0.8 has stored the record of each rule under
 * `@added`, which is also a guard, and notes under `@removed`. This release only reads and deletes them.
 */
import { LONG_ROW_PREFIX } from "../settings/long-settings.ts";
import { protect, rulesOfColumn } from "../settings/protected-settings.ts";
import { parseObject } from "../settings/setting-values.ts";

/**
 * The route that a guard belongs to, the deletion of the app, whose `id` is empty, or a region that protects
 * the app. Guards of regions exist only in the global cluster, and have one row for all rules.
 */
export interface Guard {
  readonly appId: string;
  readonly kind: "hostnames" | "machines" | "deleted" | "regions";
  readonly id: string;
}

export const GUARD_PREFIX = `${LONG_ROW_PREFIX}@guard/`;
/** Returns the ID of the record that Patina 0.8 has written for a rule. */
export function ruleRecordId(appId: string, rule: string): string {
  return guardToId({ appId, kind: "machines", id: "@added" }, rule);
}

/** Matches the IDs of records and notes. */
export const RULE_ROWS_GLOB = `${GUARD_PREFIX}*/machines/@*`;

/** Returns whether a guard's row is a rule's record or note. These rows have no owner. */
export function isRuleRow(guard: Guard | null): boolean {
  return guard?.kind === "machines" && (guard.id === "@added" || guard.id === "@removed");
}

/** Returns the ID of a guard's row. With an empty `rule`, it returns the prefix of the IDs for all rules. */
export function guardToId({ appId, kind, id }: Guard, rule: string): string {
  return `${GUARD_PREFIX}${appId}/${kind}/${id}/${rule}`;
}

/** Reverses `guardToId`. Returns null for the ID of any other row of `apps`. */
export function idToGuard(rowId: string): Guard | null {
  if (!rowId.startsWith(GUARD_PREFIX)) return null;
  const [appId = "", kind, ...id] = rowId.slice(GUARD_PREFIX.length).split("/");
  const isKnown =
    kind === "hostnames" || kind === "machines" || kind === "deleted" || kind === "regions";
  return isKnown && appId !== "" ? { appId, kind, id: id.slice(0, -1).join("/") } : null;
}

/** Returns the `settings` column that names these rules without defining them, which denies all requests. */
export function guardColumn(rules: readonly string[]): string {
  return JSON.stringify(protect({}, rules));
}

/** Returns the access rules in a `settings` column that keep clients out of an app. */
export function guardedRulesOf(column: unknown): readonly string[] {
  return rulesOfColumn(column).filter((name) => !UNGUARDED.has(name));
}

/** The guarded rules that public apps have too, because they admit every request that they do not name. */
export const DENY_LISTS: readonly string[] = ["ip_deny", "routes"];

/**
 * Stands for the routing rules that keep requests out. No column has this rule, so a record that names it closes
 * an app whose remaining `routes` only choose a backend.
 */
export const BLOCKING_ROUTES = "blocking_routes";

/** Returns those of `rules` that a `settings` column lacks. Rules that SQL wrote have no marker. */
export function missingRules(rules: readonly string[], column: unknown): readonly string[] {
  if (rules.length === 0) return rules;
  const marked = rulesOfColumn(column);
  const unmarked = rules.filter((name) => !marked.includes(name));
  const stored = unmarked.length > 0 && typeof column === "string" ? parseObject(column) : null;
  return unmarked.filter((name) => (stored?.[name] ?? null) === null);
}

/**
 * Access rules that manage load or availability. Operators switch them during deploys, when a guard
 * would deny requests that the app is meant to receive.
 */
export const UNGUARDED: ReadonlySet<string> = new Set(["maintenance", "pause", "rate_limits"]);
