/**
 * Decides which access settings apply to an app that hosts have written concurrently, and which of them a writer
 * may replace. The table thread and the API share these functions, so they reach the same result.
 */
import {
  digestOfVersion,
  generationOf,
  GENERATIONS_KEPT,
  type Survivor,
  type UnsettledAccess,
} from "#model/rows/access-versions.ts";
import { DENY_LISTS, guardColumn, guardedRulesOf } from "#model/rows/route-guards.ts";
import {
  accessNamesOf,
  accessSettingsOf,
  withAccessSettings,
} from "#model/settings/access-settings.ts";
import { compareProtection, type ProtectionContext } from "./protection-changes.ts";
import { APP_SETTINGS } from "./settings.ts";

export interface Resolution {
  /** The `settings` column that edges apply. For a closed app, it names rules without values. */
  readonly settings: string | null;
  /** The reason why edges deny all requests, or null. */
  readonly closed: "conflict" | "deleted" | null;
  /** Whether the access settings of a version replace those of the column. */
  readonly isOverruled: boolean;
  /** The access settings that a writer must not weaken: the winner's, or all that compete in a closed app. */
  readonly binding: readonly string[];
}

/** The protection that a writer without an admin's authority may weaken. */
export type Permission =
  /** A patch or a label, which decides only the settings that it names. */
  | { readonly names: readonly string[] }
  /** An edited file, with the `protectionDigestsOf` its last accepted copy. */
  | { readonly edited: readonly string[] }
  /** The first copy of a file. It may have another password or allow list, but must not lack or relax a rule. */
  | "first";

type Context = Pick<ProtectionContext, "defaults" | "appId">;

export function resolveAccess(
  { column, isDeleted, survivors }: UnsettledAccess,
  context: Context,
): Resolution {
  const own = accessSettingsOf(column);
  const all = [...new Set([own, ...survivors.map(({ settings }) => settings)])];
  const rules = [...new Set(all.flatMap((one) => guardedRulesOf(one)))].toSorted();
  if (isDeleted && rules.length === 0)
    return { settings: null, closed: null, isOverruled: false, binding: [] };
  const winner = isDeleted ? undefined : findWinner(all, survivors, context);
  if (winner === undefined) {
    const names = rules.length > 0 ? rules : [...new Set(all.flatMap(accessNamesOf))].toSorted();
    const closed = isDeleted ? "deleted" : "conflict";
    const settings = withAccessSettings(column, guardColumn(names), APP_SETTINGS.names);
    return { settings, closed, isOverruled: true, binding: all };
  }
  const isOverruled = winner !== own;
  const settings = isOverruled ? withAccessSettings(column, winner, APP_SETTINGS.names) : column;
  return { settings, closed: null, isOverruled, binding: [winner] };
}

/** Returns the names of the settings in which `next` weakens one of `binding` without permission. */
export function findForbidden(
  binding: readonly (string | null | undefined)[],
  next: string | null | undefined,
  permission: Permission,
  context: Context,
): string[] {
  const names = binding.flatMap((before) => {
    if (permission !== "first" && "edited" in permission)
      return compareProtection(before, next, { ...context, ...permission }).weakened;
    const change = compareProtection(before, next, context);
    return change.weakened.filter((name) =>
      permission === "first"
        ? DENY_LISTS.includes(name) || !change.tightened.includes(name)
        : !permission.names.includes(name),
    );
  });
  return [...new Set(names)];
}

/** `all` starts with the column's access settings, which win among equally strict ones. */
function findWinner(
  all: readonly string[],
  survivors: readonly Survivor[],
  context: Context,
): string | undefined {
  if (all.length > CANDIDATES_MAX) return undefined;
  const results = new Map<string, boolean>();
  const covers = (one: string, other: string): boolean =>
    results.getOrInsertComputed(
      `${all.indexOf(one)} ${all.indexOf(other)}`,
      () => compareProtection(other, one, context).weakened.length === 0,
    );
  const strictest = all.find((one) => all.every((other) => covers(one, other)));
  if (strictest !== undefined) return strictest;
  // The column only repeats a version, which either is a survivor or has been replaced.
  return survivors.find((one) =>
    survivors.every((other) => covers(one.settings, other.settings) || isLateCopy(other, one)),
  )?.settings;
}

/**
 * Returns whether `copy` only repeats settings that `newer` has replaced, as a host does that applies a shared file
 * late. A version whose writer may have seen those settings has restored them on purpose.
 */
function isLateCopy(copy: Survivor, newer: Survivor): boolean {
  const digest = digestOfVersion(copy.id);
  if (copy.replaces.some((id) => digestOfVersion(id) === digest)) return false;
  return newer.replaces.some(
    (id) =>
      digestOfVersion(id) === digest && generationOf(id) > generationOf(copy.id) - GENERATIONS_KEPT,
  );
}

/** Bounds the comparisons on the table thread. An app with more different candidates is closed. */
const CANDIDATES_MAX = 8;
