/**
 * Derives from one app's rows which versions of its access settings still count, without I/O. It does not compare
 * rules, which needs the proxy's settings: see `proxy/filters/access-resolution.ts`.
 */
import { hash } from "node:crypto";
import {
  type AccessVersion,
  type ColumnClock,
  compareClocks,
  digestOfVersion,
  generationOf,
  GENERATIONS_KEPT,
  isDeletion,
  type Survivor,
  type UnsettledAccess,
} from "#model/rows/access-versions.ts";
import { accessSettingsOf } from "#model/settings/access-settings.ts";
import { EMPTY_SETTINGS } from "#model/settings/settings-schema.ts";

/**
 * The kind of writer that has set an app's column, or has deleted its row.
 * - `versioned`: a writer of versions.
 * - `republished`: unknown, because a new replica ID or a repair has replaced the write's timestamp.
 * - `api`: the object API of Patina 0.8.
 * - `sql`: Corrosion, or any other write of an older release.
 */
export type ColumnWriter = "versioned" | "republished" | "api" | "sql";

export interface AppRows {
  readonly hasRow: boolean;
  /** The app's complete settings, or null. */
  readonly column: string | null;
  /** Empty if this replica does not know the app's row. */
  readonly clock: ColumnClock;
  readonly writer: ColumnWriter;
  readonly versions: readonly AccessVersion[];
}

export class AccessHistory {
  readonly rows: AppRows;
  /** The access settings in the column. */
  readonly access: string;
  /** The highest generation, or 0. */
  readonly generation: number;
  /** The versions that no other version lists, the newest first. */
  readonly heads: readonly AccessVersion[];
  /** Whether a writer without versions has written the app after all of its versions. */
  readonly isOverridden: boolean;
  /** The versions that decide about access together with the column, the newest first. */
  readonly survivors: readonly Survivor[];
  /** Stands for a column that no version describes, if it has access settings or competes with a version. */
  readonly unversioned: Survivor | null;
  readonly #known: ReadonlySet<string>;

  constructor(rows: AppRows) {
    const { hasRow, clock, writer } = rows;
    this.rows = rows;
    this.access = accessSettingsOf(rows.column);
    // A version without settings defers to a column, so it takes effect only when that column has arrived.
    const versions = rows.versions
      .filter((one) => one.settings !== null || compareClocks(clock, one.column) >= 0)
      .toSorted(newestFirst);
    const listed = new Set(versions.flatMap(({ replaces }) => replaces));
    this.#known = listed.union(new Set(versions.map(({ id }) => id)));
    this.generation = generationOf(versions[0]?.id ?? "0");
    this.heads = versions.filter(({ id }) => !listed.has(id));
    const live = this.heads.filter(
      (one): one is Survivor => one.settings !== null && (hasRow || !isDeletion(one.column)),
    );
    // Only the API guards a deleted app, so the versions must outlast a deletion by SQL.
    const isUnversioned = hasRow
      ? this.#isColumnUnversioned()
      : writer === "api" && isDeletion(clock);
    const lead = Math.min(...live.map((one) => compareClocks(clock, one.column)));
    this.isOverridden = isUnversioned && live.length > 0 && lead > 0;
    const counting = this.isOverridden ? [] : live;
    const isUndescribed =
      counting.length === 0
        ? this.access !== EMPTY_SETTINGS
        : isUnversioned && lead === 0 && !counting.some((one) => one.settings === this.access);
    const id = versionIdOf(this.generation + 1, this.access, UNVERSIONED);
    this.unversioned = isUndescribed
      ? { id, settings: this.access, replaces: [], column: clock }
      : null;
    this.survivors =
      this.unversioned !== null && counting.length > 0 ? [this.unversioned, ...counting] : counting;
  }

  /** A writer of versions leaves the digest of any access settings in an ID, but a public app needs no version. */
  #isColumnUnversioned(): boolean {
    const { writer } = this.rows;
    if (writer !== "republished") return writer !== "versioned";
    const digest = digestOf(this.access);
    return (
      this.access !== EMPTY_SETTINGS &&
      !this.#known.values().some((id) => digestOfVersion(id) === digest)
    );
  }

  /** Null if the app is settled, which means that its column applies. */
  get unsettled(): UnsettledAccess | null {
    const { survivors, access } = this;
    if (survivors.every(({ settings }) => settings === access)) return null;
    const { column, clock } = this.rows;
    const isDeleted =
      isDeletion(clock) && survivors.every((one) => compareClocks(clock, one.column) > 0);
    return { column, isDeleted, survivors };
  }

  /** Changes with the access settings that a writer has to consider. It ignores the app's other settings. */
  get fingerprint(): string {
    return [digestOf(this.access), ...this.survivors.map(({ id }) => id)].join();
  }

  /** Returns whether this replica has received a version, or one that follows it. */
  isKnown(versionId: string): boolean {
    return (
      this.#known.has(versionId) || generationOf(versionId) <= this.generation - GENERATIONS_KEPT
    );
  }

  /** Returns whether a version after `generation` has had these access settings, and all such have been replaced. */
  hasReplaced(access: string, generation = 0): boolean {
    const digest = digestOf(access);
    const current = this.survivors.length > 0 ? this.survivors : [{ settings: this.access }];
    if (current.some(({ settings }) => settings === access)) return false;
    return this.#known
      .values()
      .some((id) => digestOfVersion(id) === digest && generationOf(id) > generation);
  }
}

export function versionIdOf(generation: number, access: string, suffix: string): string {
  return `${generation}.${digestOf(access)}.${suffix}`;
}

export function digestOf(access: string): string {
  return hash("sha256", access, "base64url").slice(0, DIGEST_LENGTH);
}

export function newestFirst(one: { id: string }, other: { id: string }): number {
  return generationOf(other.id) - generationOf(one.id) || (one.id < other.id ? 1 : -1);
}

/** Ends the ID that stands for a column without a version. No row has such an ID. */
export const UNVERSIONED = "column";
const DIGEST_LENGTH = 16;
