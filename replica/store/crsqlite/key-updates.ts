/**
 * Turns an update of a primary key into a delete and an insert. Otherwise peers would receive the new key
 * with NULL values, because cr-sqlite moves the old row's clocks without giving them a new version.
 *
 * The triggers are temporary, so the database file is unaffected. They must not call JavaScript
 * functions. When a thread is terminated, its connection is closed after the JavaScript runtime has shut
 * down (`scripts/setup/sql-deadline.c`), and SQLite would free such functions only then.
 */
import type Database from "better-sqlite3";
import { quoteName } from "../sql/sql-text.ts";
import { columnList, columnNames, type CrrTable, type CrrTables } from "./crr-tables.ts";

/** Creates the triggers, which count the moved rows in the temporary table `__patina_moved`. */
export function createKeyUpdateTriggers(database: Database.Database, tables: CrrTables): void {
  database.exec("CREATE TEMP TABLE IF NOT EXISTS __patina_moved AS SELECT 0 AS keys");
  for (const table of tables.values()) database.exec(triggerSql(table));
}

function triggerSql(table: CrrTable): string {
  const name = quoteName(table.name);
  const trigger = quoteName(`${table.name}__patina_key`);
  const keys = table.keys.map((key) => quoteName(key.name));
  // SQLite matches these against the names in the statement, so the aliases must be listed too.
  const watched = table.hasRowidKey ? [...keys, "rowid", "oid", "_rowid_"] : keys;
  // cr-sqlite compares keys without a collation, and distinguishes 1 from 1.0.
  const differs = keys.map(
    (key) =>
      `NEW.${key} IS NOT OLD.${key} COLLATE BINARY OR typeof(NEW.${key}) <> typeof(OLD.${key})`,
  );
  const isOld = keys.map((key) => `${key} = OLD.${key} AND ${key} = OLD.${key} COLLATE BINARY`);
  const columns = [...table.keys, ...table.values];
  const insert = `INSERT INTO ${name} (${columnNames(columns)}) SELECT`;
  return (
    `DROP TRIGGER IF EXISTS temp.${trigger};` +
    `CREATE TEMP TRIGGER ${trigger} BEFORE UPDATE OF ${watched.join(", ")} ON main.${name}` +
    // The fast path of `new-rows.ts` sets the sync bit, and must get to abort the update.
    ` WHEN crsql_internal_sync_bit() = 0 AND (${differs.join(" OR ")}) BEGIN` +
    ` DELETE FROM ${name} WHERE ${isOld.join(" AND ")};` +
    ` ${insert} ${columnList(columns, "NEW")};` +
    " UPDATE __patina_moved SET keys = keys + 1 WHERE changes() > 0;" +
    // OR IGNORE skips the insert if the new key is taken. The row must then keep its old key.
    ` ${insert} ${columnList(columns, "OLD")} WHERE changes() = 0;` +
    // RAISE(IGNORE) skips the original update for this row only.
    " SELECT RAISE(IGNORE); END"
  );
}
