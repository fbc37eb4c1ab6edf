/**
 * Defines the rows that suspend an app. An app is suspended while it has at least one of them.
 *
 * A suspension is not a setting, so no write, merge or deletion of the app affects it. It is a guard (see
 * `route-guards.ts`) with the ID `settings/@guard/APP/regions/@suspended/HOST`, where `HOST` has received the
 * request. Any member may delete it, and regions publish it to each other.
 *
 * This form makes version 0.8 deny the app's requests too. Its sweep skips the guards of regions, and its
 * writers never delete a guard of the rule in `SUSPENSION_COLUMN`, which no app can have.
 */
import { protect } from "../settings/protected-settings.ts";
import { parseObject } from "../settings/setting-values.ts";
import { type Guard, guardColumn, guardToId } from "./route-guards.ts";

/** The access rule that a suspended app has in the routing table. No edge can apply it. */
export const SUSPENDED_RULE = "@suspended";

/** Replaces the rules that a deleted app lacks, in explanations. It is never stored. */
export const DELETED_RULE = "@deleted";

/** The `settings` column of a suspension's row. */
export const SUSPENSION_COLUMN = guardColumn(["blocking_routes"]);

/** Returns the ID of a suspension's row. With an empty `host`, it returns the prefix of the app's rows. */
export function suspensionRowId(appId: string, host: string): string {
  return guardToId({ appId, kind: "regions", id: SUSPENDED_RULE }, host);
}

export function isSuspension(guard: Guard | null): boolean {
  return guard?.kind === "regions" && guard.id === SUSPENDED_RULE;
}

/** Returns the settings that replace those of a suspended app. Its idle machines are still stopped. */
export function suspendedColumn(column: string): string {
  const { auto_start_machines, auto_stop_after_ms } = parseObject(column || "{}") ?? {};
  return JSON.stringify(protect({ auto_start_machines, auto_stop_after_ms }, [SUSPENDED_RULE]));
}

/** Explains why an edge denies an app's requests, given one of the app's `brokenRules`. */
export function describeBrokenRule(rule: string): string {
  if (rule === DELETED_RULE) return "the app was deleted while it had access rules";
  return rule === SUSPENDED_RULE
    ? "the app is suspended"
    : `this edge cannot apply the access rule ${rule}`;
}
