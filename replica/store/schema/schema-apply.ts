/**
 * Migrates a database to the schema in the schema files by applying the difference, as Corrosion
 * does.
 *
 * It creates tables and makes them CRRs (cr-sqlite's replicated tables), adds columns, and creates
 * and drops indexes. It never loses or reinterprets data: a table or column that is absent from the
 * files is left in place, and a changed column definition is an error. Adding a column publishes no
 * changes, because existing rows show the default on every replica.
 */
import type Database from "better-sqlite3";
import { errorText } from "#base/errors.ts";
import { hasTable } from "../sql/catalog.ts";
import { isStorageFailure, toStoreError } from "../errors.ts";
import type { SchemaChange } from "./schema-change.ts";
import type { ColumnSpec, Schema, TableSpec } from "./schema-files.ts";
import { makeCrr } from "../crsqlite/make-crr.ts";
import { moveTable } from "../crsqlite/move-table.ts";
import { movedTables, reservedName } from "./own-tables.ts";
import { readColumns, readIndexes, schemaError, definitionOf } from "./schema-files.ts";
import { checkTexts, columnTexts, quoteName, tokenize, type SqlToken } from "../sql/sql-text.ts";

/**
 * Recreates a table's triggers after columns were added. The default implementation is
 * `renewTriggers` in `../crsqlite/crr-triggers.ts`.
 */
export type RenewTriggers = (database: Database.Database, table: string) => void;

/**
 * Applies the difference between the database and the schema. Must run inside the caller's
 * transaction, which the caller rolls back if this throws `STORE_SCHEMA`. When an existing table
 * becomes replicated, its rows are recorded as written by this replica.
 */
export function applySchema(
  database: Database.Database,
  schema: Schema,
  renew: RenewTriggers,
): SchemaChange {
  const violations = schemaViolations(database, schema);
  if (violations.length > 0) throw schemaError(violations);
  for (const ownTable of tablesToMove(database, schema)) moveTable(database, ownTable, renew);
  let tablesCreated = 0;
  let tablesAdopted = 0;
  let columnsAdded = 0;
  const indexesBefore = readIndexes(database);
  for (const table of schema.tables) {
    withSourceLocation(`${table.source}: table ${quoteName(table.name)}`, () => {
      const present = readColumns(database, table.name);
      if (present.length === 0) {
        database.exec(table.sql);
        makeCrr(database, table.name);
        tablesCreated += 1;
        return;
      }
      if (!isCrr(database, table.name)) {
        makeCrr(database, table.name);
        tablesAdopted += 1;
      }
      const missing = missingColumns(table, present);
      if (missing.length > 0) addColumns({ database, table, renew }, missing);
      columnsAdded += missing.length;
    });
  }
  return {
    tablesCreated,
    tablesAdopted,
    columnsAdded,
    indexesChanged: applyIndexes(database, schema, indexesBefore),
  };
}

/**
 * Runs `work` and prefixes any SQLite or cr-sqlite error with the declaration's source location.
 */
function withSourceLocation(place: string, work: () => void): void {
  try {
    work();
  } catch (thrown) {
    if (isStorageFailure(toStoreError(thrown, "STORE_SCHEMA"))) throw thrown;
    throw schemaError([`${place}: ${errorText(thrown)}`], thrown);
  }
}

/**
 * Returns the reasons why the schema cannot be applied, each with its file and line. Does not
 * modify the database.
 */
export function schemaViolations(database: Database.Database, schema: Schema): string[] {
  const toMove = tablesToMove(database, schema);
  return schema.tables.flatMap((table) => {
    const name = presentName(table, toMove);
    const present = name === null ? [] : readColumns(database, name);
    if (name === null || present.length === 0) return [];
    return differences(table, present, definitionOf(database, name));
  });
}

/**
 * Returns the built-in tables that still have to be moved to their reserved names because this
 * schema has user tables of the same name.
 */
export function tablesToMove(database: Database.Database, schema: Schema): ReadonlySet<string> {
  const moved = movedTables(database);
  const names = [...schema.moved].filter((name) => {
    const ours = schema.tables.find((table) => table.name === reservedName(name));
    return !moved.has(name) && isCrr(database, name) && hasColumnsOf(ours, database, name);
  });
  return new Set(names);
}

/**
 * Returns true if the named table has the built-in table's columns. Otherwise it is a user table in
 * a database that was created elsewhere.
 */
function hasColumnsOf(
  ours: TableSpec | undefined,
  database: Database.Database,
  name: string,
): boolean {
  const present = readColumns(database, name);
  const needed = ours?.columns.filter((column) => column.isNotNull) ?? [];
  return needed.every((column) => {
    const other = present.find((one) => one.name === column.name);
    return other !== undefined && isSameColumn(column, other);
  });
}

/**
 * Returns the name that a declared table has before the tables in `toMove` are moved, or null if
 * that name still belongs to a built-in table.
 */
export function presentName({ name }: TableSpec, toMove: ReadonlySet<string>): string | null {
  const own = [...toMove].find((one) => reservedName(one) === name);
  return own ?? (toMove.has(name.toLowerCase()) ? null : name);
}

/** Returns the declared columns that the table does not have yet, in declaration order. */
export function missingColumns(table: TableSpec, present: readonly ColumnSpec[]): ColumnSpec[] {
  return table.columns.filter((column) => !present.some((other) => other.name === column.name));
}

/**
 * Returns the ALTER TABLE statements that add the columns. Definitions are copied verbatim, because
 * Corrosion compares them with its schema files. Generated columns come last, since they may depend
 * on the others. Adding only generated columns does not affect the triggers.
 */
export function addColumnStatements(table: TableSpec, columns: readonly ColumnSpec[]): string[] {
  const texts = textByColumn(table.sql);
  const inOrder = columns.toSorted(
    (one, other) => Number(one.isGenerated) - Number(other.isGenerated),
  );
  return inOrder.map(
    ({ name }) => `ALTER TABLE ${quoteName(table.name)} ADD COLUMN ${texts.get(name) ?? ""}`,
  );
}

export function isCrr(database: Database.Database, table: string): boolean {
  return hasTable(database, `${table}__crsql_clock`);
}

function addColumns(
  target: {
    readonly database: Database.Database;
    readonly table: TableSpec;
    readonly renew: RenewTriggers;
  },
  columns: readonly ColumnSpec[],
): void {
  const { database, table, renew } = target;
  // A merged row may violate a CHECK constraint, which would make SQLite reject the new column.
  database.pragma("ignore_check_constraints = ON");
  try {
    for (const statement of addColumnStatements(table, columns)) database.exec(statement);
  } finally {
    database.pragma("ignore_check_constraints = OFF");
  }
  if (columns.some((column) => !column.isGenerated)) renew(database, table.name);
}

/** Maps each column name to its definition as written, without comments. */
function textByColumn(sql: string): Map<string, string> {
  return new Map(
    columnTexts(tokenize(sql)).map(({ name, tokens }) => {
      let text = "";
      let end = tokens[0]?.offset ?? 0;
      for (const token of tokens) {
        if (token.offset > end) text += " ";
        end = endOf(token, sql);
        text += sql.slice(token.offset, end);
      }
      return [name, text];
    }),
  );
}

/**
 * Returns the offset just past a token, accounting for its quotes and for doubled quotes inside it.
 */
function endOf({ kind, text, offset }: SqlToken, sql: string): number {
  if (kind !== "identifier" && kind !== "string") return offset + text.length;
  const quote = sql.charAt(offset);
  const doubled = quote === "[" ? 0 : text.split(quote).length - 1;
  return offset + text.length + doubled + QUOTES;
}

/**
 * Returns the reasons why an existing table, created by `sql`, cannot be migrated to its
 * declaration.
 */
function differences(table: TableSpec, present: readonly ColumnSpec[], sql: string): string[] {
  const found: string[] = [];
  const report = (column: string, text: string): void => {
    const source = table.sourceByColumn.get(column) ?? table.source;
    found.push(`${source}: table ${quoteName(table.name)}: ${text}`);
  };
  const texts = { old: formByColumn(sql), declared: formByColumn(table.sql) };
  for (const old of present) {
    const { name } = old;
    const column = table.columns.find((candidate) => candidate.name === name);
    const key = name.toLowerCase();
    const isSameText = !old.isGenerated || texts.old.get(key) === texts.declared.get(key);
    if (column === undefined) {
      // An undeclared column is left in place, because other replicas may still declare it.
      if (old.keyPosition > 0) report(name, `primary key column ${quoteName(name)} is missing`);
    } else if (!isSameColumn(column, old) || !isSameText) {
      report(name, `the definition of column ${quoteName(name)} cannot be changed`);
    }
  }
  if (checkTexts(plainTokens(sql)).join() !== checkTexts(plainTokens(table.sql)).join()) {
    report("", "the CHECK constraints of an existing table cannot be added, changed or removed");
  }
  for (const { name, keyPosition, isStored } of table.columns) {
    if (present.some((old) => old.name === name)) continue;
    if (keyPosition > 0) report(name, "the primary key cannot be changed");
    if (isStored)
      report(
        name,
        `column ${quoteName(name)} is STORED, but only VIRTUAL generated columns can be added` +
          " to an existing table",
      );
  }
  return found;
}

/** Maps each lowercase column name to its normalized definition. */
function formByColumn(sql: string): Map<string, string> {
  return new Map(columnTexts(plainTokens(sql)).map(({ name, tokens }) => [name, formOf(tokens)]));
}

/**
 * Returns a normalized form for comparing SQL fragments, ignoring quoting style, whitespace and
 * comments.
 */
function formOf(tokens: readonly SqlToken[]): string {
  return tokens.map(({ kind, text }) => (kind === "string" ? `'${text}'` : text)).join(" ");
}

/**
 * Tokenizes SQL and normalizes equivalent spellings. Corrosion stores tables in a reformatted form,
 * and its databases can be imported.
 */
function plainTokens(sql: string): SqlToken[] {
  const written = tokenize(sql);
  const columns = new Set(columnTexts(written).map(({ name }) => name.toLowerCase()));
  const tokens = written.map((token, at): SqlToken => {
    const text = token.text.toLowerCase();
    // SQLite reads a double-quoted name as a string unless it names a column, table or function.
    const isName = columns.has(text) || ["(", "."].includes(written[at + 1]?.text ?? "");
    const isString = token.kind === "string" || (sql[token.offset] === '"' && !isName);
    return isString ? { ...token, kind: "string" } : { ...token, text };
  });
  return tokens.flatMap((token, at) => {
    const [before, after] = [tokens[at - 1]?.text, tokens[at + 1]?.text];
    const isLong =
      (token.text === "generated" && after === "always") ||
      (token.text === "always" && before === "generated");
    if (isLong || (token.text === "=" && before === "=")) return [];
    if (token.text === "!" && after === "=") return [{ ...token, text: "<" }];
    if (token.text === "=" && before === "!") return [{ ...token, text: ">" }];
    if (token.text !== "notnull") return [token];
    return ["not", "null"].map((text) => ({ ...token, text }));
  });
}

function isSameColumn(left: ColumnSpec, right: ColumnSpec): boolean {
  return (
    formOf(plainTokens(left.type)) === formOf(plainTokens(right.type)) &&
    left.isNotNull === right.isNotNull &&
    plainDefault(left) === plainDefault(right) &&
    left.keyPosition === right.keyPosition &&
    left.isGenerated === right.isGenerated
  );
}

/**
 * Returns a column's normalized default, without the parentheses that ADD COLUMN puts around it.
 */
function plainDefault(column: ColumnSpec): string | null {
  const { defaultSql } = column;
  return defaultSql && formOf(plainTokens(defaultSql.replace(/^\((.*)\)$/s, "$1")));
}

const QUOTES = 2;

function applyIndexes(
  database: Database.Database,
  schema: Schema,
  before: ReturnType<typeof readIndexes>,
): number {
  const declared = new Map(schema.indexes.map((index) => [index.name, index]));
  const managed = new Set(schema.tables.map((table) => table.name));
  let changed = 0;
  for (const old of before) {
    if (!managed.has(old.table) || declared.get(old.name)?.sql === old.sql) continue;
    database.exec(`DROP INDEX ${quoteName(old.name)}`);
    changed += 1;
  }
  const kept = new Set(readIndexes(database).map((index) => index.name));
  for (const index of schema.indexes) {
    if (kept.has(index.name)) continue;
    const place = `${index.source}: index ${quoteName(index.name)}`;
    withSourceLocation(place, () => void database.exec(index.sql));
    changed += 1;
  }
  return changed;
}
