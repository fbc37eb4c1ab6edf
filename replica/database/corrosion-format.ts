/**
 * Recognizes Corrosion databases, and provides the helpers for converting between Corrosion's
 * format and Patina's.
 *
 * Patina uses cr-sqlite 0.16.3, and Corrosion uses its own fork, 0.17.0. Both store one clock row
 * per column of each row, and both use the same triggers on replicated tables. The differences are:
 * - `TABLE__crsql_clock.db_version` is a local number in Patina, mapped through
 *   `__patina_versions`. In Corrosion it is the originating actor's version number.
 * - `TABLE__crsql_clock.ts` exists only in Corrosion, as an NTP64 timestamp in decimal text. Patina
 *   stores it in `__patina_versions.ts`.
 * - Each actor's highest known version is in `__patina_heads` in Patina and in `crsql_db_versions`
 *   in Corrosion.
 *
 * Based on databases created by Corrosion 0d0dd7a6 and on the checks that it runs at startup.
 */
import type Database from "better-sqlite3";
import { RangeSet } from "#base/range-set.ts";
import { hasTable } from "../store/sql/catalog.ts";
import { actorIdFromBytes } from "../core/wire/actor-id.ts";
import { clockTables } from "../store/maintenance/empty-versions.ts";
import { actorBytes } from "../store/merge/ledger.ts";
import { quoteName } from "../store/sql/sql-text.ts";
import type { ActorId } from "../types.ts";

/** Returns true if the database was created by Corrosion 1.0 or later. */
export function isCorrosionDatabase(database: Database.Database): boolean {
  return hasTable(database, "crsql_db_versions");
}

/** Returns the cluster ID stored in a Corrosion database, or null if it has none. */
export function readCorrosionClusterId(database: Database.Database): number | null {
  if (!hasTable(database, "__corro_state")) return null;
  const statement = database.prepare("SELECT value FROM __corro_state WHERE key = 'cluster_id'");
  const value = statement.pluck().get();
  return value === undefined ? null : Number(value);
}

/**
 * Collects the version ranges listed in several tables, grouped by actor. Each entry gives a table
 * and its columns for the actor, the first version and the last version. Missing tables are
 * skipped.
 */
export function listedVersions(
  database: Database.Database,
  tables: readonly (readonly [table: string, actor: string, start: string, end: string])[],
): Map<ActorId, RangeSet> {
  const versions = new Map<ActorId, RangeSet>();
  for (const [table, actor, start, end] of tables) {
    if (!hasTable(database, table)) continue;
    const sql = `SELECT DISTINCT ${actor} AS actor, ${start} AS start, ${end} AS last FROM ${table}`;
    for (const row of database.prepare<[], RangeRow>(sql).iterate()) {
      const actorId = actorIdFromBytes(row.actor);
      const ranges = versions.get(actorId) ?? new RangeSet();
      versions.set(actorId, ranges);
      ranges.insert({ start: Number(row.start), end: Number(row.last) });
    }
  }
  return versions;
}

/**
 * Writes version ranges to the table of missing versions (gaps), which has the same columns in
 * Patina and Corrosion.
 */
export function writeGaps(
  database: Database.Database,
  missing: ReadonlyMap<ActorId, RangeSet>,
): void {
  const insert = database.prepare("INSERT INTO __corro_bookkeeping_gaps VALUES (?, ?, ?)");
  for (const [actorId, { ranges }] of missing) {
    const actor = actorBytes(actorId);
    for (const { start, end } of ranges) insert.run(actor, BigInt(start), BigInt(end));
  }
}

/**
 * Describes the columns and index that `rewriteClocks` gives to cr-sqlite's clock tables
 * (per-column write metadata).
 */
interface ClockForm {
  /**
   * Definitions of extra columns after the six that both formats share, each preceded by a comma.
   */
  readonly moreColumns: string;
  /** Columns of the index used to look up versions. */
  readonly indexed: string;
  /**
   * SQL expressions for `db_version` and for the extra columns. They can refer to the clock row `c`
   * and the joined row `v`.
   */
  readonly version: string;
  readonly more: string;
  /** The table to join as `v`, with its ON condition. */
  readonly join: string;
}

/**
 * Rebuilds all of cr-sqlite's clock tables (per-column write metadata) with the given columns and
 * index. Triggers are dropped during the rebuild, because they cannot run without the extension.
 */
export function rewriteClocks(database: Database.Database, form: ClockForm): void {
  const triggers = dropTriggers(database);
  for (const name of clockTables(database)) {
    const [clock, former] = [quoteName(name), quoteName(`${name}_former`)];
    database.exec(`ALTER TABLE ${clock} RENAME TO ${former};
CREATE TABLE ${clock} (
  key INTEGER NOT NULL,
  col_name TEXT NOT NULL,
  col_version INTEGER NOT NULL,
  db_version INTEGER NOT NULL,
  site_id INTEGER NOT NULL DEFAULT 0,
  seq INTEGER NOT NULL${form.moreColumns},
  PRIMARY KEY (key, col_name)
) WITHOUT ROWID, STRICT;
INSERT INTO ${clock} SELECT c.key, c.col_name, c.col_version, ${form.version}, c.site_id, c.seq${form.more}
  FROM ${former} c LEFT JOIN ${form.join} ORDER BY c.key, c.col_name;
DROP TABLE ${former};
CREATE INDEX ${quoteName(`${name}_dbv_idx`)} ON ${clock} (${form.indexed});`);
  }
  for (const sql of triggers) database.exec(sql);
}

/**
 * Drops all triggers and returns their SQL. SQLite cannot rename a table while a trigger calls a
 * function that is not loaded.
 */
function dropTriggers(database: Database.Database): string[] {
  const triggers = database
    .prepare<[], { name: string; sql: string }>(
      "SELECT name, sql FROM sqlite_master WHERE type = 'trigger'",
    )
    .all();
  for (const { name } of triggers) database.exec(`DROP TRIGGER ${quoteName(name)}`);
  return triggers.map(({ sql }) => sql);
}

interface RangeRow {
  readonly actor: Uint8Array;
  readonly start: bigint;
  readonly last: bigint;
}
