/**
 * Incrementally prunes fully overwritten versions (transactions) from the version map
 * (`__patina_versions`).
 *
 * Every version that is written or merged gets a row in the map, which locates its changes when a
 * peer requests it. Once all those changes are overwritten, the sync response is an Empty changeset
 * (one without changes) with or without that row, because the separate record of received versions
 * still lists the version. Without pruning, the map would grow with every write ever made.
 *
 * A full pass starts whenever the map may have doubled in size since the previous pass. The
 * amortized cost per version is therefore constant, and the map is at most twice its minimum size.
 */
import type Database from "better-sqlite3";
import { readState, writeState } from "../sql/state-table.ts";
import { isStorageFailure, toStoreError } from "../errors.ts";
import { quoteName, hideFromPlanner } from "../sql/sql-text.ts";

/**
 * Prunes fully overwritten versions from `__patina_versions` on one connection. Call `close` before
 * closing the connection.
 */
export class EmptyVersions {
  readonly #database: Database.Database;
  /** Returns the highest local `db_version`. */
  readonly #position: () => number;
  readonly #nextSlice: Database.Statement<[number], { end: bigint | null; versions: bigint }>;
  readonly #schemaVersion: Database.Statement<[], bigint>;
  /**
   * The cached DELETE statement, which takes longer to prepare than to run. It is prepared again
   * when the schema changes, so that it covers new tables.
   */
  #clear: { readonly schemaVersion: bigint | undefined; readonly run: ClearSpan } | null = null;
  /** Local `db_version` at which the next pruning pass starts. */
  #dueAt: number;
  /**
   * Progress of the current pass: the last `db_version` scanned and the number of versions
   * retained.
   */
  #passed = 0;
  #kept = 0;
  #timer: NodeJS.Timeout | undefined;
  #isClosed = false;
  /** Number of versions pruned since startup. */
  cleared = 0;

  constructor(database: Database.Database, position: () => number) {
    this.#database = database;
    this.#position = position;
    this.#nextSlice = database.prepare(
      "SELECT max(local) AS end, count(*) AS versions FROM (SELECT local FROM __patina_versions" +
        ` WHERE local > ${hideFromPlanner("?")} ORDER BY local LIMIT ${SLICE_VERSIONS})`,
    );
    this.#schemaVersion = database.prepare<[], bigint>("PRAGMA schema_version").pluck();
    this.#dueAt = Number(readState(database, DUE) ?? VERSIONS_MIN);
  }

  /** Starts a pruning pass if one is due. Call this after every commit. */
  committed(): void {
    if (this.#timer === undefined && this.#position() >= this.#dueAt) this.#schedule();
  }

  /** Stops pruning. Idempotent. */
  close(): void {
    this.#isClosed = true;
    clearTimeout(this.#timer);
  }

  #schedule(): void {
    this.#timer = setTimeout(() => {
      this.#timer = undefined;
      if (this.#isClosed) return;
      if (this.#database.inTransaction || this.#clearSome()) this.#schedule();
    }, PAUSE_MS).unref();
  }

  /**
   * Prunes one slice and returns true if more remain. Storage failures are ignored, because the
   * next commit reports them.
   */
  #clearSome(): boolean {
    try {
      return this.#database.transaction(() => this.#clearSlice()).immediate();
    } catch (thrown) {
      if (!isStorageFailure(toStoreError(thrown, "STORE_SQL"))) throw thrown;
      return false;
    }
  }

  #clearSlice(): boolean {
    const from = this.#passed;
    const { end, versions } = this.#nextSlice.get(from) ?? { end: null, versions: 0n };
    if (end === null) return this.#endPass();
    const schemaVersion = this.#schemaVersion.get();
    if (this.#clear === null || this.#clear.schemaVersion !== schemaVersion) {
      this.#clear = { schemaVersion, run: prepareClearing(this.#database) };
    }
    const cleared = this.#clear.run({ from, end: Number(end) });
    this.cleared += cleared;
    this.#kept += Number(versions) - cleared;
    this.#passed = Number(end);
    return true;
  }

  #endPass(): false {
    this.#dueAt = this.#position() + Math.max(VERSIONS_MIN, this.#kept);
    writeState(this.#database, DUE, BigInt(this.#dueAt));
    this.#passed = 0;
    this.#kept = 0;
    return false;
  }
}

/**
 * Deletes the fully overwritten versions whose local `db_version` is above `from` and at most
 * `end`, and returns their count. The newest row is always retained, because the next local
 * `db_version` is derived from it.
 */
export function clearEmptyVersions(database: Database.Database, span: Span): number {
  return prepareClearing(database)(span);
}

interface Span {
  readonly from: number;
  readonly end: number;
}

type ClearSpan = (span: Span) => number;

/** Prepares the DELETE statement for the clock tables that currently exist. */
function prepareClearing(database: Database.Database): ClearSpan {
  const inSpan = (column: string): string =>
    `${column} > ${hideFromPlanner(":from")} AND ${column} <= ${hideFromPlanner(":end")}`;
  const isEmpty = clockTables(database).map((clock) => {
    const hasNone = (where: string): string =>
      `NOT EXISTS (SELECT 1 FROM ${quoteName(clock)} c WHERE ${where})`;
    // SQLite evaluates the first subquery once, which skips the tables that the span has not changed.
    return ` AND (${hasNone(inSpan("c.db_version"))} OR ${hasNone("c.db_version = v.local")})`;
  });
  const statement = database.prepare(
    `DELETE FROM __patina_versions AS v WHERE ${inSpan("v.local")}` +
      ` AND v.local < (SELECT max(local) FROM __patina_versions)${isEmpty.join("")}`,
  );
  return ({ from, end }) => statement.run({ from, end }).changes;
}

/** Returns the names of cr-sqlite's clock tables. */
export function clockTables(database: Database.Database): string[] {
  return database
    .prepare<[], string>(
      "SELECT name FROM sqlite_master WHERE type = 'table' AND name GLOB '*__crsql_clock'",
    )
    .pluck()
    .all();
}

/** Key in `__patina_state` that stores when the next pruning pass is due. */
const DUE = "versions_cleared_next_at";
/**
 * Minimum number of versions between pruning passes. Arbitrary: this many rows use only half a
 * megabyte.
 */
const VERSIONS_MIN = 10_000;
/** Number of versions per slice, which takes a few milliseconds with the seven built-in tables. */
const SLICE_VERSIONS = 500;
/**
 * Pause between slices. A million versions take about a minute, and the thread is free for most of
 * that time.
 */
const PAUSE_MS = 20;
