/**
 * Describes each replicated table (CRR): its columns, its primary key, and the values that a peer's
 * change may contain. The descriptions are read from SQLite's catalog after every schema change.
 */
import type Database from "better-sqlite3";
import { unpackKey } from "../../core/wire/packed-key.ts";
import { SENTINEL, type ColumnChange, type SqlValue } from "../../types.ts";
import { movedTables, nameInChanges } from "../schema/own-tables.ts";
import type { ColumnSpec } from "../schema/schema-files.ts";
import { readColumns } from "../schema/schema-files.ts";
import { checkTexts, isInternalName, quoteName, tokenize } from "../sql/sql-text.ts";

export interface CrrTable {
  /** Name of the table in the database file. */
  readonly name: string;
  /**
   * Name of the table in replicated changes. `../schema/own-tables.ts` explains when it differs
   * from `name`.
   */
  readonly changeName: string;
  readonly isStrict: boolean;
  /** True if the table has CHECK constraints, which apply to local writes but not to merges. */
  readonly hasChecks: boolean;
  /** Primary key columns, in key order. */
  readonly keys: readonly ColumnSpec[];
  /** Non-key columns, excluding generated columns. */
  readonly values: readonly ColumnSpec[];
  readonly valueByName: ReadonlyMap<string, ColumnSpec>;
}

/** The replicated tables, keyed by `changeName` and ordered by `name`. */
export type CrrTables = ReadonlyMap<string, CrrTable>;

/** Reads the replicated tables from SQLite's catalog. */
export function readCrrTables(database: Database.Database): CrrTables {
  const names = database
    .prepare<[], { name: string; strict: number; sql: string }>(
      "SELECT l.name, l.strict, t.sql FROM pragma_table_list l" +
        " JOIN sqlite_master t ON t.type = 'table' AND t.name = l.name" +
        " JOIN sqlite_master c ON c.name = l.name || '__crsql_clock'" +
        " WHERE l.schema = 'main' ORDER BY l.name",
    )
    .safeIntegers(false)
    .all();
  const tables = new Map<string, CrrTable>();
  const moved = movedTables(database);
  for (const { name, strict, sql } of names) {
    const columns = readColumns(database, name);
    const keys = columns.filter((column) => column.keyPosition > 0);
    keys.sort((left, right) => left.keyPosition - right.keyPosition);
    const values = columns.filter((column) => column.keyPosition === 0 && !column.isGenerated);
    const valueByName = new Map(values.map((column) => [column.name, column]));
    const hasChecks = checkTexts(tokenize(sql)).length > 0;
    const changeName = nameInChanges(name, moved);
    const isStrict = strict === 1;
    const table = { name, changeName, isStrict, hasChecks, keys, values, valueByName };
    tables.set(changeName, table);
  }
  return tables;
}

/**
 * Returns the tables keyed by their names in the database file, which are the names used in SQL.
 */
export function byNameInFile(tables: CrrTables): ReadonlyMap<string, CrrTable> {
  return new Map([...tables.values()].map((table) => [table.name, table]));
}

/** Formats columns as `"x", "y"`. */
export function columnNames(columns: readonly ColumnSpec[]): string {
  return columns.map((column) => quoteName(column.name)).join(", ");
}

/** Formats columns with a table alias, as `a."x", a."y"`. */
export function columnList(columns: readonly ColumnSpec[], prefix: string): string {
  return columns.map((column) => `${prefix}.${quoteName(column.name)}`).join(", ");
}

/** Returns a join condition on the primary key, as `a."x" = b."x" AND ...`. */
export function keyJoin(table: CrrTable, left: string, right: string): string {
  const parts = table.keys.map((key) => {
    const name = quoteName(key.name);
    return `${left}.${name} = ${right}.${name}`;
  });
  return parts.join(" AND ");
}

/**
 * Returns SQL that selects changed rows in commit order: local `db_version`, cr-sqlite's row
 * number, a deleted flag and the key columns. `clocks` is a subquery that selects `local` and `key`
 * from the clock table.
 */
export function changedRowsSql(table: CrrTable, clocks: string): string {
  // Key columns are never NULL, so a NULL key means that the join found no row.
  const first = `t.${quoteName(table.keys[0]?.name ?? "")}`;
  return (
    `SELECT c.local, c.key, ${first} IS NULL, ${columnList(table.keys, "p")} FROM (${clocks}) c` +
    ` JOIN ${quoteName(`${table.name}__crsql_pks`)} p ON p.__crsql_key = c.key` +
    ` LEFT JOIN ${quoteName(table.name)} t ON ${keyJoin(table, "t", "p")}` +
    " ORDER BY c.local, c.key"
  );
}

/**
 * Returns true if the local schema has the change's table and column. Merging an unknown column
 * would make cr-sqlite leave a partial row behind.
 */
export function isKnownChange(
  tables: CrrTables,
  change: Pick<ColumnChange, "table" | "cid">,
): boolean {
  const table = tables.get(change.table);
  return table !== undefined && (change.cid === SENTINEL || table.valueByName.has(change.cid));
}

/**
 * Validates a peer's change before it reaches cr-sqlite, which aborts the process on a malformed
 * key. Returns the rejection reason, or null if the change is valid. A change to an unknown table
 * or column gets only the checks that need no schema.
 *
 * `previous` is the change that was validated before this one. Columns of the same row share one
 * key object, so the key is decoded only once.
 */
export function checkChange(
  tables: CrrTables,
  change: ColumnChange,
  previous: ColumnChange | null,
): string | null {
  const table = tables.get(change.table);
  if (table === undefined) return numbersReason(change) ?? unknownTableReason(change);
  const isSameKey = previous?.pk === change.pk && previous.table === change.table;
  const keyProblem = isSameKey ? null : keyReason(table, change.pk);
  return keyProblem ?? numbersReason(change) ?? valueReason(table, change);
}

function unknownTableReason(change: ColumnChange): string | null {
  if (isInternalName(change.table)) return `table ${change.table} is internal`;
  const key = unpackKey(change.pk);
  if (!key.ok) return `key of ${change.table}: ${key.error}`;
  return deletedReason(change);
}

function deletedReason({ table, cid, cl }: ColumnChange): string | null {
  return cid !== SENTINEL && cl % 2 === 0
    ? `column ${table}.${cid} has a value, but its row is deleted`
    : null;
}

function keyReason(table: CrrTable, pk: Uint8Array): string | null {
  const key = unpackKey(pk);
  if (!key.ok) return `key of ${table.name}: ${key.error}`;
  if (key.value.length !== table.keys.length)
    return `key of ${table.name}: wrong number of columns`;
  for (const [index, column] of table.keys.entries()) {
    const value = key.value[index] ?? null;
    if (!keyFits(column, value)) return `key of ${table.name}: wrong type for ${column.name}`;
  }
  return null;
}

function numbersReason(change: ColumnChange): string | null {
  if (change.cl < 1) return "the causal length is less than 1";
  if (change.colVersion < 0) return "the column version is negative";
  return change.seq < 0 ? "the seq is negative" : null;
}

function valueReason(table: CrrTable, change: ColumnChange): string | null {
  if (change.cid === SENTINEL) return null;
  const deleted = deletedReason(change);
  if (deleted !== null) return deleted;
  const column = table.valueByName.get(change.cid);
  if (column === undefined) return null;
  if (change.val === null) {
    return column.isNotNull ? `NULL for ${table.name}.${column.name}` : null;
  }
  if (!table.isStrict) return null;
  return strictFits(column.type, change.val) ? null : `wrong type for ${table.name}.${column.name}`;
}

/**
 * Returns true if the column would store this key value without converting it. cr-sqlite stores
 * keys in a table without type affinity, so a converted value would produce two different keys for
 * one row.
 */
function keyFits(column: ColumnSpec, value: SqlValue): boolean {
  if (value === null) return false;
  const type = column.type;
  if (type.includes("INT")) return typeof value === "bigint";
  if (/CHAR|CLOB|TEXT/.test(type)) return typeof value === "string" || value instanceof Uint8Array;
  if (type === "" || type.includes("BLOB")) return true;
  if (/REAL|FLOA|DOUB/.test(type)) return typeof value === "number";
  return typeof value === "bigint" || typeof value === "number";
}

function strictFits(type: string, value: SqlValue): boolean {
  switch (type) {
    case "INT":
    case "INTEGER":
      return typeof value === "bigint";
    case "REAL":
      return typeof value === "number" || typeof value === "bigint";
    case "TEXT":
      return typeof value === "string";
    case "BLOB":
      return value instanceof Uint8Array;
    default:
      return true;
  }
}
