/**
 * Derives the guards by which a region makes the other regions protect an app too.
 *
 * The global cluster has one region's row of an app, and a region's own row takes priority over it. Without
 * these guards, authentication that is added in one region would leave the app open in those that have their
 * own row. With them, such a region denies the app's requests until it has the same kinds of rule.
 *
 * Each edge derives one guard from the global row itself. A region publishes its own guard only while the
 * global row lacks one of its rules, so an app that one region defines needs no further replicated row.
 *
 * Deny lists are exempt, because a public app would be down while one is rolled out region by region.
 */
import {
  DENY_LISTS,
  guardColumn,
  guardedRulesOf,
  guardToId,
  idToGuard,
  missingRules,
} from "#model/rows/route-guards.ts";
import type { RowChange, TableRow } from "../types.ts";

type Key = Pick<RowChange, "table" | "key">;

/** Returns the key of a region's guard for the app with this key, or null if the key is not an app's. */
export function regionGuardKey({ table, key }: Key, region: string): TableRow["key"] | null {
  const appId = String(key[0]);
  if (table !== "apps" || appId.includes("/")) return null;
  return [guardToId({ appId, kind: "regions", id: region.toLowerCase() }, "")];
}

/** Reverses `regionGuardKey`. Returns null for any other row, including another region's guard. */
export function appOfRegionGuard(rowId: string, region: string): string | null {
  const guard = idToGuard(rowId);
  return guard?.kind === "regions" && guard.id === region.toLowerCase() ? guard.appId : null;
}

/** Returns the guard's row for a row of an app, or null if that has no rule beyond those of `known`. */
export function regionGuardRow(
  key: Key["key"],
  app: RowChange["row"],
  known: RowChange["row"] = null,
): TableRow["row"] | null {
  const rules = guardedRulesOf(app?.["settings"]).filter((name) => !DENY_LISTS.includes(name));
  if (missingRules(rules, known?.["settings"]).length === 0) return null;
  return { id: String(key[0]), default_service: null, settings: guardColumn(rules.toSorted()) };
}

/** Stands for the region in the guard that an edge derives from a global row. No region has this name. */
export const OWNING_REGION = "@owner";
