/**
 * Builds the changes of a local write that has only updated a few known rows. `version-rows.ts` searches
 * every clock table and reads each row again. This module reads only the clocks of the known rows, and
 * takes the values from the caller.
 *
 * cr-sqlite counts every change of a transaction. If the known rows do not account for all of them, the
 * write has also done something else, and the caller must use `version-rows.ts`.
 */
import type Database from "better-sqlite3";
import { SENTINEL, type ColumnChange, type SqlValue } from "../../types.ts";
import { hideFromPlanner, quoteName } from "../sql/sql-text.ts";
import type { CrrTable, CrrTables } from "./crr-tables.ts";
import { keyBytes, keySql, type VersionRows } from "./version-rows.ts";

export interface RowUpdate {
  /** Name of the table in replicated changes. */
  readonly table: string;
  readonly key: readonly SqlValue[];
  /** The new values by column. Each must have its column's type, so that SQLite has not converted it. */
  readonly values: ReadonlyMap<string, SqlValue>;
}

/** Must be recreated after a schema change. */
export class UpdatedRows {
  readonly #database: Database.Database;
  readonly #tables: CrrTables;
  readonly #clocksByTable = new Map<CrrTable, Database.Statement<SqlValue[], string>>();

  constructor(database: Database.Database, tables: CrrTables) {
    this.#database = database;
    this.#tables = tables;
  }

  /**
   * Returns the changes at `db_version` `local`, numbered from 0, or null if `updates` does not describe
   * all of them. `firstSeq` is the number that cr-sqlite gave to the write's first change.
   */
  read(updates: readonly RowUpdate[], local: number, firstSeq: number): VersionRows | null {
    if (updates.length === 0 || updates.length > ROWS_MAX) return null;
    const changes: ColumnChange[] = [];
    let count = 0;
    for (const { table, key, values } of updates) {
      const text = this.#clocksOf(table)?.get(local, ...key);
      if (text === undefined) return null;
      const [hex, nextSeq, clocks] = JSON.parse(text) as RowClocks;
      const pk = keyBytes(hex);
      const cl = clocks.find(([cid]) => cid === SENTINEL)?.[1] ?? 1;
      count = nextSeq - firstSeq;
      for (const [cid, colVersion, seq] of clocks) {
        if (cid === SENTINEL) continue;
        const val = values.get(cid);
        if (val === undefined || !isStoredExactly(val)) return null;
        changes.push({ table, pk, cid, val, colVersion, seq: seq - firstSeq, cl });
      }
    }
    changes.sort((left, right) => left.seq - right.seq);
    const isComplete = changes.length === count && changes.every(({ seq }, at) => seq === at);
    return isComplete && count > 0 ? { changes, lastSeq: count - 1 } : null;
  }

  #clocksOf(name: string): Database.Statement<SqlValue[], string> | undefined {
    const table = this.#tables.get(name);
    if (table === undefined) return undefined;
    return this.#clocksByTable.getOrInsertComputed(table, () =>
      this.#database.prepare<SqlValue[], string>(clocksSql(table)).pluck(),
    );
  }
}

/** SQLite stores `-0`, `NaN` and unpaired surrogates as other values. */
function isStoredExactly(value: SqlValue): boolean {
  return typeof value === "string" ? value.isWellFormed() : typeof value !== "number";
}

/** A row's packed key, cr-sqlite's change counter, and the row's sentinel and newly written clocks. */
type RowClocks = readonly [
  hex: string,
  nextSeq: number,
  clocks: readonly (readonly [cid: string, colVersion: number, seq: number])[],
];

function clocksSql(table: CrrTable): string {
  const parameter = hideFromPlanner("?");
  const isRow = table.keys.map(({ name }) => `p.${quoteName(name)} = ${parameter}`).join(" AND ");
  return (
    `SELECT format('["%s",%d,%s]', ${keySql(table)}, crsql_get_seq(),` +
    " (SELECT json_group_array(json_array(col_name, col_version, seq))" +
    ` FROM ${quoteName(`${table.name}__crsql_clock`)} WHERE key = p.__crsql_key` +
    // The unary plus keeps SQLite on the primary key.
    ` AND (+db_version = ${parameter} OR +col_name = '${SENTINEL}')))` +
    ` FROM ${quoteName(`${table.name}__crsql_pks`)} p WHERE ${isRow}`
  );
}

/** Above this number of rows, one search of the clock tables replaces many separate queries. */
const ROWS_MAX = 4;
