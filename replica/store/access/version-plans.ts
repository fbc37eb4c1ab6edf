/** Decides, without I/O, which versions a write or a sweep of an app stores and deletes. */
import {
  type AccessVersion,
  type ColumnClock,
  compareClocks,
  generationOf,
  GENERATIONS_KEPT,
  isDeletion,
} from "#model/rows/access-versions.ts";
import { guardedRulesOf, missingRules } from "#model/rows/route-guards.ts";
import { EMPTY_SETTINGS } from "#model/settings/settings-schema.ts";
import { type AccessHistory, newestFirst, versionIdOf } from "./access-history.ts";

/**
 * The effect of a write on the app's survivors.
 * - `replace`: the writer has checked its settings against all of them, or may weaken anything.
 * - `keep`: the write is not meant to change access, so they all stay.
 * - `repeat`: an admin's write is repeated after a host has caught up. It replaces those whose kinds of rule it has.
 */
export type AccessMode = "replace" | "keep" | "repeat";

export interface VersionPlan {
  /** New versions, and stored ones with a new `column`. */
  readonly put: readonly AccessVersion[];
  /** The IDs of the versions to delete. */
  readonly remove: readonly string[];
}

interface AppWrite {
  /** The access settings in the written column. */
  readonly access: string;
  /** The column's clock after the write. */
  readonly clock: ColumnClock;
  readonly mode: AccessMode;
  /** Returns the random part of a new version's ID. */
  readonly random: () => string;
}

/**
 * Plans the versions for a write of an app's row. Each survivor that stays gets the new clock, which puts it into
 * this transaction. An edge could otherwise receive the column without the version that describes it.
 */
export function planWrite(before: AccessHistory, write: AppWrite): VersionPlan {
  const { access, clock, mode, random } = write;
  const { heads, survivors, unversioned, generation } = before;
  const create = (settings: string, replaced: readonly AccessVersion[]): AccessVersion =>
    successorOf(before, replaced, { settings, column: clock, suffix: random() });
  const rivals = [...new Set([...(unversioned ? [unversioned] : []), ...survivors])];
  const replaced = rivals.filter(
    ({ settings }) => settings !== access && replaces(write, settings),
  );
  const isDescribed = survivors.some((one) => one !== unversioned && one.settings === access);
  const isChange = mode === "replace" ? !isDescribed : access !== before.access && !isDescribed;
  const isNew = replaced.length > 0 || (isChange && access !== EMPTY_SETTINGS);
  const staying = rivals.filter((one) => (isNew ? !replaces(write, one.settings) : true));
  // Heads that are not survivors have been overridden, and would count again now that the column is versioned.
  const ended = heads.filter((one) => !survivors.some((survivor) => survivor === one));
  const put = staying.flatMap((one) => {
    if (one === unversioned) return create(one.settings, ended);
    return compareClocks(clock, one.column) === 0 ? [] : { ...one, column: clock };
  });
  // A version that lists its own digest counts as a deliberate return to those settings.
  const listed = rivals.filter(
    (one) => !staying.includes(one) && (one !== unversioned || one.settings !== access),
  );
  const isEnding = ended.some(({ settings }) => settings !== null);
  if (isNew) put.push(create(access, [...listed, ...ended]));
  else if (isEnding && !staying.some((one) => one === unversioned))
    put.push(create(survivors.length > 0 ? (survivors[0]?.settings ?? access) : access, ended));
  const isGrowing = put.some(({ id }) => generationOf(id) > generation);
  return { put, remove: isGrowing ? replacedVersions(before, GENERATIONS_KEPT) : [] };
}

function replaces({ mode, access }: AppWrite, settings: string): boolean {
  if (mode !== "repeat") return mode === "replace";
  return missingRules(guardedRulesOf(settings), access).length === 0;
}

/**
 * Plans the versions for the deletion of an app's row. Each survivor gets a successor with the same settings and
 * the deletion's clock, which counts only while the app has a row. Guards close the deleted app.
 */
export function planDeletion(
  before: AccessHistory,
  { clock, random }: Pick<AppWrite, "clock" | "random">,
): VersionPlan {
  const { heads, survivors, access } = before;
  const put = [
    ...Map.groupBy(heads, (one) => survivors.find((it) => it === one)?.settings ?? access),
  ];
  return {
    put: put.map(([settings, replaced]) =>
      successorOf(before, replaced, { settings, column: clock, suffix: random() }),
    ),
    remove: replacedVersions(before, GENERATIONS_KEPT),
  };
}

interface SweepFacts {
  /** Whether the app's newest row of a version is older than `REPLACED_RETENTION_MS`. */
  readonly isOld: boolean;
  readonly hasRoutes: () => boolean;
  readonly hasDeletionGuard: () => boolean;
}

export function planSweep(history: AccessHistory, facts: SweepFacts): VersionPlan {
  const { heads, survivors, rows } = history;
  // A row that is merely absent may be on its way.
  const isDeleted =
    !rows.hasRow &&
    heads.length > 0 &&
    heads.every(
      ({ column }) =>
        compareClocks(rows.clock, column) >= 0 || (rows.clock.length === 0 && isDeletion(column)),
    );
  if (isDeleted && !facts.hasDeletionGuard() && (survivors.length === 0 || !facts.hasRoutes()))
    return { put: [], remove: rows.versions.map(({ id }) => id) };
  // A restore erases the timestamp that identifies a writer without versions, so store its effect. The version
  // has no settings, because this host may lag behind that writer. Every host derives the same ID.
  if (history.isOverridden && heads.some(({ settings }) => settings !== history.access)) {
    const fields = { settings: null, column: rows.clock, suffix: rows.clock.join("-") };
    return { put: [successorOf(history, heads, fields)], remove: [] };
  }
  return { put: [], remove: facts.isOld ? replacedVersions(history, 0) : [] };
}

function successorOf(
  history: AccessHistory,
  replaced: readonly AccessVersion[],
  { settings, column, suffix }: Pick<AccessVersion, "settings" | "column"> & { suffix: string },
): AccessVersion {
  const generation = history.generation + 1;
  const ancestors = replaced
    .flatMap((one) => one.replaces)
    .filter((id) => generationOf(id) > generation - GENERATIONS_KEPT);
  return {
    id: versionIdOf(generation, settings ?? "", suffix),
    settings,
    replaces: [...new Set([...replaced.map(({ id }) => id), ...ancestors])],
    column,
  };
}

/**
 * Returns the replaced versions beyond the newest `kept` rows. A write never deletes the version that it
 * replaces, because sync can deliver that delete without the successor.
 */
function replacedVersions({ rows, heads }: AccessHistory, kept: number): string[] {
  const listed = new Set(rows.versions.flatMap((one) => one.replaces));
  const older = rows.versions.toSorted(newestFirst).slice(kept);
  return older.filter((one) => listed.has(one.id) && !heads.includes(one)).map(({ id }) => id);
}

/** Time for which replaced versions stay, so that a lagging edge receives their successor first. */
export const REPLACED_RETENTION_MS = 7 * 86_400_000;
