/**
 * Defines the rows that hold the versions of an app's access settings.
 *
 * A merge keeps only one value of `apps.settings`. Each change of the access settings therefore also inserts a
 * version under a new key, which no concurrent write can overwrite. A version is an ownerless row of `apps` with
 * the ID `settings/@access/APP/GENERATION.DIGEST.RANDOM`, and JSON in its `name` column.
 * docs/internals/decisions/0048-route-guards.md has the alternatives.
 */
import { LONG_ROW_PREFIX } from "../settings/long-settings.ts";
import { parseObject } from "../settings/setting-values.ts";

/**
 * The position of a write of `apps.settings` in cr-sqlite's merge order: the row's causal length, which is even
 * if the row is deleted, and the column version. For long settings, the same two numbers of their row follow.
 */
export type ColumnClock = readonly number[];

export interface AccessVersion {
  /** `GENERATION.DIGEST.RANDOM`. */
  readonly id: string;
  /** The result of `accessSettingsOf`. Null if a writer without versions has replaced the listed versions. */
  readonly settings: string | null;
  /** The IDs of the replaced versions, and of their ancestors within `GENERATIONS_KEPT`. */
  readonly replaces: readonly string[];
  /** The clock of the latest write of the app that has carried this version. No other field ever changes. */
  readonly column: ColumnClock;
}

/** A version with settings that nothing has replaced. */
export type Survivor = AccessVersion & { readonly settings: string };

/** The versions of an app that compete with its column, because at least one has other access settings. */
export interface UnsettledAccess {
  /** The app's complete settings, or null. */
  readonly column: string | null;
  /** Whether the app's row has been deleted by a writer that has not replaced these versions. */
  readonly isDeleted: boolean;
  /** The newest version comes first. */
  readonly survivors: readonly Survivor[];
}

export const ACCESS_PREFIX = `${LONG_ROW_PREFIX}@access/`;
/** Number of generations for which a version lists its ancestors, and of rows that an app keeps. */
export const GENERATIONS_KEPT = 16;

export function versionRowId(appId: string, versionId: string): string {
  return `${ACCESS_PREFIX}${appId}/${versionId}`;
}

/** Returns the app that a version's row belongs to, or null for any other row of `apps`. */
export function appOfVersionRow(rowId: string): string | null {
  if (!rowId.startsWith(ACCESS_PREFIX)) return null;
  const [appId = "", id = "", ...rest] = rowId.slice(ACCESS_PREFIX.length).split("/");
  return appId !== "" && isVersionId(id) && rest.length === 0 ? appId : null;
}

export function isVersionId(id: unknown): boolean {
  return typeof id === "string" && /^\d{1,15}\.[\w-]+\.[\w-]+$/.test(id);
}

export function generationOf(versionId: string): number {
  return Number.parseInt(versionId, 10);
}

/** Returns the part of an ID that identifies the version's settings. */
export function digestOfVersion(versionId: string): string {
  return versionId.split(".")[1] ?? "";
}

/** Returns the `name` column of a version's row. */
export function encodeVersion({ settings, replaces, column }: AccessVersion): string {
  return JSON.stringify({ column, replaces, settings });
}

/** Returns null if the row is malformed, or if its `name` has yet to arrive. */
export function parseVersion(rowId: string, name: unknown): AccessVersion | null {
  if (appOfVersionRow(rowId) === null || typeof name !== "string") return null;
  const { settings, replaces, column } = parseObject(name) ?? {};
  if (typeof settings !== "string" && settings !== null) return null;
  if (!Array.isArray(replaces) || !replaces.every(isVersionId)) return null;
  if (!Array.isArray(column) || !column.every((part) => typeof part === "number")) return null;
  return { id: rowId.slice(rowId.lastIndexOf("/") + 1), settings, replaces, column };
}

/** Returns a positive number if `one` wins a merge against `other`, and 0 if the values decide. */
export function compareClocks(one: ColumnClock, other: ColumnClock): number {
  for (let at = 0; at < Math.max(one.length, other.length); at++)
    if ((one[at] ?? 0) !== (other[at] ?? 0)) return (one[at] ?? 0) - (other[at] ?? 0);
  return 0;
}

export function isDeletion([causalLength = 0]: ColumnClock): boolean {
  return causalLength > 0 && causalLength % 2 === 0;
}
