/**
 * Defines which tables a snapshot contains. It is an allow list, so that a local table that a later version
 * adds is never sent by accident.
 */
import type Database from "better-sqlite3";
import { readCrrTables } from "../crsqlite/crr-tables.ts";

/** The columns of each replicated table, by the table's name in changes. */
export type ColumnsByTable = Readonly<Record<string, readonly string[]>>;

/** Returns whether a table belongs in a snapshot. `tables` lists all tables of its database. */
export function isSnapshotTable(name: string, tables: ReadonlySet<string>): boolean {
  const base = name.replace(/__crsql_(?:clock|pks)$/, "");
  return BOOKKEEPING_TABLES.has(name) || (tables.has(base) && tables.has(`${base}__crsql_clock`));
}

/** Returns the names of the tables in `schema`, except for SQLite's own. */
export function tableNames(database: Database.Database, schema = "main"): Set<string> {
  const sql = `SELECT name FROM ${schema}.sqlite_master WHERE type = 'table' AND name NOT GLOB 'sqlite_*'`;
  return new Set(database.prepare<[], string>(sql).pluck().all());
}

export function readColumnsByTable(database: Database.Database): ColumnsByTable {
  return Object.fromEntries(
    [...readCrrTables(database)].map(([name, { keys, values }]) => {
      return [name, [...keys, ...values].map((column) => column.name)];
    }),
  );
}

/** Describes the first table or column of `source` that `receiver` lacks. Returns null if there is none. */
export function firstUndeclared(source: ColumnsByTable, receiver: ColumnsByTable): string | null {
  for (const [table, columns] of Object.entries(source)) {
    if (!Object.hasOwn(receiver, table)) return `the table ${table}`;
    const column = columns.find((name) => receiver[table]?.includes(name) !== true);
    if (column !== undefined) return `the column ${table}.${column}`;
  }
  return null;
}

/** The tables that describe the replicated rows, including the versions that are incomplete. */
const BOOKKEEPING_TABLES: ReadonlySet<string> = new Set([
  "crsql_master",
  "crsql_site_id",
  "crsql_tracked_peers",
  "__corro_bookkeeping_gaps",
  "__corro_buffered_changes",
  "__corro_seq_bookkeeping",
  "__patina_collection",
  "__patina_cut_versions",
  "__patina_former_writes",
  "__patina_heads",
  "__patina_kept_changes",
  "__patina_unfit_rows",
  "__patina_versions",
]);
