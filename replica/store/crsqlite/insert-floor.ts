/**
 * Makes local inserts start above a causal length, the floor, so that they supersede tombstones that
 * this replica has dropped and others still have.
 *
 * A temporary trigger gives each inserted key a tombstone at the floor. SQLite runs temporary
 * triggers first, so cr-sqlite's trigger then records a reinsert. `new-rows.ts` bypasses both
 * triggers and writes the same sentinel itself. No trigger exists until collection has started.
 *
 * Based on cr-sqlite 0.16.3: `after_insert.rs`.
 */
import type Database from "better-sqlite3";
import { quoteName } from "../sql/sql-text.ts";
import { columnList, columnNames, readCrrTables, type CrrTables } from "./crr-tables.ts";
import { SENTINEL } from "../../types.ts";

/** Sets the floor of this connection. Must be called once before the other functions that use it. */
export function setInsertFloor(database: Database.Database, cl: number): void {
  database.exec("CREATE TEMP TABLE IF NOT EXISTS __patina_floor AS SELECT 0 AS cl");
  const hasTriggers = floorOf(database) > 0;
  database.prepare("UPDATE __patina_floor SET cl = ?").run(BigInt(cl));
  if (cl > 0 && !hasTriggers) applyInsertFloor(database, readCrrTables(database));
}

/** Creates the triggers of the tables that lack one. */
export function applyInsertFloor(database: Database.Database, tables: CrrTables): void {
  if (floorOf(database) === 0) return;
  for (const table of tables.values()) {
    const keys = quoteName(`${table.name}__crsql_pks`);
    // The lookaside table has no type affinity. `+` keeps the comparison from adding one, which
    // would prevent the use of its index.
    const isNew = table.keys.map(({ name }) => `p.${quoteName(name)} = +NEW.${quoteName(name)}`);
    const keyRow = `${keys} p WHERE ${isNew.join(" AND ")}`;
    database.exec(
      `CREATE TEMP TRIGGER IF NOT EXISTS ${quoteName(`${table.name}__patina_floor`)}` +
        ` AFTER INSERT ON main.${quoteName(table.name)} WHEN crsql_internal_sync_bit() = 0 BEGIN` +
        ` INSERT INTO ${keys} (${columnNames(table.keys)}) VALUES (${columnList(table.keys, "NEW")})` +
        " ON CONFLICT DO NOTHING;" +
        ` INSERT INTO ${quoteName(`${table.name}__crsql_clock`)}` +
        " (key, col_name, col_version, db_version, seq, site_id)" +
        ` VALUES ((SELECT p.__crsql_key FROM ${keyRow}), '${SENTINEL}',` +
        " (SELECT cl FROM __patina_floor), 0, 0, 0)" +
        " ON CONFLICT DO UPDATE SET col_version = max(col_version, excluded.col_version); END",
    );
  }
}

function floorOf(database: Database.Database): number {
  return Number(database.prepare("SELECT cl FROM __patina_floor").pluck().get());
}
