/**
 * Describes each replicated table (CRR): its columns and its primary key. The descriptions are read
 * from SQLite's catalog after every schema change.
 */
import type Database from "better-sqlite3";
import { SENTINEL, type ColumnChange } from "../../types.ts";
import { movedTables, nameInChanges } from "../schema/own-tables.ts";
import type { ColumnSpec } from "../schema/schema-files.ts";
import { readColumns } from "../schema/schema-files.ts";
import { checkTexts, columnTexts, quoteName, tokenize } from "../sql/sql-text.ts";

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
  /** True if the primary key is an alias of the rowid, and therefore accepts only integers. */
  readonly hasRowidKey: boolean;
  /** True if keys with different spellings may be equal, as under `COLLATE NOCASE`. */
  readonly hasCollatedKey: boolean;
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
    tables.set(changeName, { ...table, ...readKeyKind(database, { name, sql, keys }) });
  }
  return tables;
}

function readKeyKind(
  database: Database.Database,
  { name, sql, keys }: Pick<CrrTable, "name" | "keys"> & { readonly sql: string },
): Pick<CrrTable, "hasRowidKey" | "hasCollatedKey"> {
  const collations = database
    .prepare<[string], string>(
      "SELECT upper(c.coll) FROM pragma_index_list(?) l, pragma_index_xinfo(l.name) c" +
        " WHERE l.origin = 'pk' AND c.key",
    )
    .pluck()
    .all(name);
  // The PRIMARY KEY clause can override a column's collation, which comparisons still use.
  const hasCollatedColumn = columnTexts(tokenize(sql))
    .filter((column) => keys.some((key) => key.name === column.name))
    .some(({ tokens }) =>
      tokens.some(({ kind, text }) => kind === "word" && /^collate$/i.test(text)),
    );
  return {
    hasRowidKey: collations.length === 0,
    hasCollatedKey: hasCollatedColumn || collations.some((one) => one !== "BINARY"),
  };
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

/**
 * Returns a join condition on the primary key, as `a."x" = b."x" AND ...`. It matches only the same
 * spelling of a collated key, because cr-sqlite keeps separate clocks for each.
 */
export function keyJoin(table: CrrTable, left: string, right: string): string {
  const parts = table.keys.map((key) => {
    const name = quoteName(key.name);
    const isEqual = `${left}.${name} = ${right}.${name}`;
    // Only the comparison with the column's collation can use the index.
    return table.hasCollatedKey ? `${isEqual} AND ${isEqual} COLLATE BINARY` : isEqual;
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
