/**
 * Finds changed rows by reading cr-sqlite's clock tables on a read-only connection.
 *
 * Each watched table has its own position, the local `db_version` up to which its changes have been
 * reported. Call these methods in the same read transaction as any queries that must see the same
 * snapshot.
 */
import type Database from "better-sqlite3";
import type { SqlValue } from "../types.ts";
import type { CrrTable } from "../store/crsqlite/crr-tables.ts";
import { byNameInFile, changedRowsSql, readCrrTables } from "../store/crsqlite/crr-tables.ts";
import { quoteName } from "../store/sql/sql-text.ts";

export interface ChangedRow {
  /** Primary key values in key order. */
  readonly key: readonly SqlValue[];
  readonly isDeleted: boolean;
}

interface WatchedTable {
  readonly changed: Database.Statement<[bigint], SqlValue[]>;
  readonly newest: Database.Statement<[], bigint | null>;
  position: bigint;
}

/** Watches the tables of one database. It must be recreated after a schema change. */
export class TableWatch {
  /** The replicated tables, by their names in the database file. */
  readonly tables: ReadonlyMap<string, CrrTable>;
  readonly #database: Database.Database;
  readonly #watchedByName = new Map<string, WatchedTable>();

  constructor(database: Database.Database) {
    this.#database = database;
    this.tables = byNameInFile(readCrrTables(database));
  }

  get isWatching(): boolean {
    return this.#watchedByName.size > 0;
  }

  /** Starts watching a table for future changes, unless it is already watched. */
  add(name: string): void {
    const table = this.tables.get(name);
    if (table === undefined || this.#watchedByName.has(name)) return;
    const watched = watchTable(this.#database, table);
    watched.position = watched.newest.get() ?? 0n;
    this.#watchedByName.set(name, watched);
  }

  /** Stops watching all tables except `names`. */
  keep(names: ReadonlySet<string>): void {
    for (const name of this.#watchedByName.keys()) {
      if (!names.has(name)) this.#watchedByName.delete(name);
    }
  }

  /** Continues from the positions of an earlier watch, so that no change is missed. */
  resume(before: TableWatch): void {
    for (const [name, { position }] of before.#watchedByName) {
      this.add(name);
      const watched = this.#watchedByName.get(name);
      if (watched !== undefined) watched.position = position;
    }
  }

  /**
   * Returns the rows that changed since the last call, each once and in commit order. Unchanged
   * tables are omitted. Costs 1 µs per table and about 10 µs per row.
   */
  changed(): Map<string, ChangedRow[]> {
    const found = new Map<string, ChangedRow[]>();
    for (const [name, watched] of this.#watchedByName) {
      const rows = watched.changed.all(watched.position);
      const last = rows.at(-1);
      if (last === undefined) continue;
      watched.position = last[0] as bigint;
      const changes = rows.map(([, , isDeleted, ...key]) => ({ key, isDeleted: isDeleted === 1n }));
      found.set(name, changes);
    }
    return found;
  }
}

function watchTable(database: Database.Database, table: CrrTable): WatchedTable {
  const clock = quoteName(`${table.name}__crsql_clock`);
  const index = quoteName(`${table.name}__crsql_clock_dbv_idx`);
  const changed = database.prepare<[bigint], SqlValue[]>(
    changedRowsSql(
      table,
      `SELECT key, max(db_version) AS local FROM ${clock} INDEXED BY ${index}` +
        " WHERE db_version > ? GROUP BY key",
    ),
  );
  const newest = database.prepare<[], bigint | null>(`SELECT max(db_version) FROM ${clock}`);
  return { changed: changed.raw(), newest: newest.pluck(), position: 0n };
}
