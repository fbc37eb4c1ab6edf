/** Finds the rows that SQL statements address, including those whose values they leave unchanged. */
import type Database from "better-sqlite3";
import type { RowName } from "../../core/collection/storage.ts";
import { columnList, type CrrTable } from "../crsqlite/crr-tables.ts";
import { quoteName, quoteText } from "../sql/sql-text.ts";

/**
 * Runs `work`, and returns the rows of `tables` that it has tried to insert or update. Call this inside a
 * transaction, whose rollback removes the temporary triggers if `work` throws.
 */
export function withTouchedRows<Value>(
  database: Database.Database,
  tables: readonly CrrTable[],
  work: () => Value,
): { readonly value: Value; readonly rows: readonly RowName[] } {
  const triggers = tables.flatMap((table) => EVENTS.map((event) => triggerOf(table, event)));
  database.exec('CREATE TEMP TABLE IF NOT EXISTS __patina_touched ("table", pk)');
  for (const { name, body } of triggers) database.exec(`CREATE TEMP TRIGGER ${name} ${body}`);
  const value = work();
  for (const { name } of triggers) database.exec(`DROP TRIGGER temp.${name}`);
  const rows = database.prepare<[], RowName>("SELECT DISTINCT * FROM __patina_touched").all();
  database.exec("DELETE FROM __patina_touched");
  return { value, rows };
}

function triggerOf(table: CrrTable, event: (typeof EVENTS)[number]) {
  const row = `${quoteText(table.changeName)}, crsql_pack_columns(${columnList(table.keys, "NEW")})`;
  return {
    name: quoteName(`${table.name}__patina_touch_${event}`),
    body:
      `BEFORE ${event} ON main.${quoteName(table.name)}` +
      ` BEGIN INSERT INTO __patina_touched VALUES (${row}); END`,
  };
}

/** An upsert fires the first, even if its `WHERE` clause skips the update. */
const EVENTS = ["INSERT", "UPDATE"] as const;
