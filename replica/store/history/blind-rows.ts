/**
 * Withdraws the rows that an empty database or a standalone edge has written before it received anything.
 *
 * Such a write could not be checked against the object's owner, and its values may win the merge against
 * the owner's. As long as no peer has received it, removing the row's clocks lets the older row win.
 * `EarlyObjects` then repeats the write, with all checks.
 */
import type Database from "better-sqlite3";
import { MACHINE_PARTS } from "../../core/change-stream/owner-rule.ts";
import type { RowName } from "../../core/collection/storage.ts";
import { unpackKey } from "../../core/wire/packed-key.ts";
import { keyJoin, type CrrTable, type CrrTables } from "../crsqlite/crr-tables.ts";
import { quoteName } from "../sql/sql-text.ts";

export class BlindRows {
  hasWithdrawn = false;
  readonly #database: Database.Database;
  readonly #tables: () => CrrTables;
  readonly #finds = new WeakMap<CrrTable, Database.Statement>();
  /** The last local `db_version` before the first merge. */
  #lastBlind: number | null = null;

  constructor(database: Database.Database, tables: () => CrrTables) {
    this.#database = database;
    this.#tables = tables;
  }

  mergeStarts(lastLocal: number): void {
    this.#lastBlind ??= lastLocal;
  }

  /** Whether only blind writes have touched a row. */
  isBlind(row: RowName): boolean {
    return this.#find(row) !== null;
  }

  /** Removes the clocks of such a row. An older change must be merged into it next. */
  withdraw(row: RowName): void {
    const found = this.#find(row);
    if (found === null) return;
    this.#database.prepare(`DELETE FROM ${clockOf(found.table)} WHERE key = ?`).run(found.number);
    this.hasWithdrawn = true;
  }

  /** Deletes the blind services and checks of a machine whose write was rejected, in a local transaction. */
  deleteParts(machineId: string): void {
    for (const name of MACHINE_PARTS) {
      const table = this.#tables().get(name);
      if (table === undefined) continue;
      const isBlind = `EXISTS (SELECT 1 ${this.#blind(table)} AND ${keyJoin(table, "t", "p")})`;
      const sql = `DELETE FROM ${quoteName(table.name)} AS t WHERE machine_id = ? AND ${isBlind}`;
      this.#database.prepare(sql).run(machineId);
    }
  }

  #find({ table: name, pk }: RowName): { table: CrrTable; number: unknown } | null {
    const table = this.#tables().get(name);
    const key = unpackKey(pk);
    if (table === undefined || !key.ok || key.value.length !== table.keys.length) return null;
    const statement = this.#finds.getOrInsertComputed(table, () => {
      const isKey = table.keys.map((column) => `p.${quoteName(column.name)} = ?`).join(" AND ");
      return this.#database
        .prepare(`SELECT p.__crsql_key ${this.#blind(table)} AND ${isKey}`)
        .pluck();
    });
    const number: unknown = statement.get(...key.value);
    return number === undefined ? null : { table, number };
  }

  /** Returns SQL that selects the keys `p` of the rows that only blind writes have touched. */
  #blind(table: CrrTable): string {
    return (
      `FROM ${quoteName(`${table.name}__crsql_pks`)} p WHERE` +
      ` (SELECT min(c.site_id = 0 AND c.db_version <= ${this.#lastBlind ?? 0}) FROM ${clockOf(table)} c` +
      " WHERE c.key = p.__crsql_key)"
    );
  }
}

function clockOf(table: CrrTable): string {
  return quoteName(`${table.name}__crsql_clock`);
}
