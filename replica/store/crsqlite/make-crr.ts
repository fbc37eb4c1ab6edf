/**
 * Turns a table into a CRR (a replicated table) by creating its clock table (per-column write
 * metadata), its lookaside table (which numbers the primary keys) and the triggers that maintain
 * them.
 *
 * cr-sqlite normally does this, but it fails on a table name that needs quoting, because one query
 * in its `backfill.rs` omits the quotes. For such names this module creates exactly what cr-sqlite
 * would. cr-sqlite cannot handle an apostrophe in a table name at all, so
 * `../schema/schema-files.ts` rejects those names.
 *
 * Based on cr-sqlite 0.16.3: `bootstrap.rs`, `triggers.rs` and `backfill.rs`.
 */
import type Database from "better-sqlite3";
import { columnList, columnNames } from "./crr-tables.ts";
import { readColumns, type ColumnSpec } from "../schema/schema-files.ts";
import { quoteName, quoteText } from "../sql/sql-text.ts";
import { SENTINEL } from "../../types.ts";

/**
 * Makes a table replicated. Existing rows are recorded as written by this replica at the current
 * transaction's `db_version`.
 */
export function makeCrr(database: Database.Database, table: string): void {
  if (!needsQuotes(database, table)) {
    // Use the two-argument form, because the one-argument form reads past the end of an
    // unterminated string.
    database.prepare("SELECT crsql_as_crr('main', ?)").get(table);
    return;
  }
  const columns = readColumns(database, table).filter(({ isGenerated }) => !isGenerated);
  const keys = columns.filter(({ keyPosition }) => keyPosition > 0);
  keys.sort((left, right) => left.keyPosition - right.keyPosition);
  const values = columns.filter(({ keyPosition }) => keyPosition === 0);
  database.exec(tablesSql(table, keys));
  database.exec(triggersSql(table, keys, values));
  database.exec(clocksSql(table, keys, values));
}

function needsQuotes(database: Database.Database, table: string): boolean {
  if (!/^[\p{L}_][\p{L}\p{N}_$]*$/u.test(table)) return true;
  try {
    // SQLite accepts some keywords as names, depending on their position, so try the name unquoted.
    database.prepare(`SELECT 1 FROM ${table} AS t1`);
    return false;
  } catch {
    return true;
  }
}

function tablesSql(table: string, keys: readonly ColumnSpec[]): string {
  const clock = quoteName(`${table}__crsql_clock`);
  const lookaside = quoteName(`${table}__crsql_pks`);
  return `
CREATE TABLE ${clock} (
      key INTEGER NOT NULL,
      col_name TEXT NOT NULL,
      col_version INTEGER NOT NULL,
      db_version INTEGER NOT NULL,
      site_id INTEGER NOT NULL DEFAULT 0,
      seq INTEGER NOT NULL,
      PRIMARY KEY (key, col_name)
    ) WITHOUT ROWID, STRICT;
CREATE INDEX ${quoteName(`${table}__crsql_clock_dbv_idx`)} ON ${clock} ("db_version");
CREATE TABLE ${lookaside} (__crsql_key INTEGER PRIMARY KEY, ${columnNames(keys)});
CREATE UNIQUE INDEX ${quoteName(`${table}__crsql_pks_pks`)} ON ${lookaside} (${columnNames(keys)});`;
}

function triggersSql(
  table: string,
  keys: readonly ColumnSpec[],
  values: readonly ColumnSpec[],
): string {
  const [newKeys, oldKeys] = [columnList(keys, "NEW"), columnList(keys, "OLD")];
  const both = values.length === 0 ? [] : [columnList(values, "NEW"), columnList(values, "OLD")];
  const trigger = (suffix: string, event: string, parameters: readonly string[]): string =>
    `CREATE TRIGGER ${quoteName(`${table}__crsql_${suffix}`)} AFTER ${event} ON ${quoteName(table)}` +
    ` WHEN crsql_internal_sync_bit() = 0 BEGIN` +
    ` VALUES (crsql_after_${event.toLowerCase()}('${table}', ${parameters.join(", ")})); END;`;
  return (
    trigger("itrig", "INSERT", [newKeys]) +
    trigger("utrig", "UPDATE", [newKeys, oldKeys, ...both]) +
    trigger("dtrig", "DELETE", [oldKeys])
  );
}

function clocksSql(
  table: string,
  keys: readonly ColumnSpec[],
  values: readonly ColumnSpec[],
): string {
  const lookaside = quoteName(`${table}__crsql_pks`);
  const cids = values.length === 0 ? [SENTINEL] : values.map(({ name }) => name);
  const rows = cids.map((cid) => `(${quoteText(cid)})`);
  return `
INSERT INTO ${lookaside} (${columnNames(keys)}) SELECT ${columnNames(keys)} FROM ${quoteName(table)};
INSERT INTO ${quoteName(`${table}__crsql_clock`)} (key, col_name, col_version, db_version, seq)
  SELECT __crsql_key, column1, 1, crsql_next_db_version(), crsql_increment_and_get_seq()
  FROM ${lookaside} CROSS JOIN (VALUES ${rows.join(", ")});`;
}
