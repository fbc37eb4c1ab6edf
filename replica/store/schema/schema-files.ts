/**
 * Parses schema files and validates them against the rules for replicated tables, without touching
 * the real database.
 *
 * The statements are executed in a scratch in-memory database, whose catalog is then inspected.
 * SQLite's own parser therefore decides what each statement means.
 */
import Database from "better-sqlite3";
import type { PatinaError } from "#base/errors.ts";
import { errorText } from "#base/errors.ts";
import { storeError } from "../errors.ts";
import { creationOf, OwnSchema } from "./own-schema.ts";
import { isReservedName } from "./own-tables.ts";
import type { SqlStatement, SqlToken } from "../sql/sql-text.ts";
import {
  columnTexts,
  firstKeyword,
  isInternalName,
  lineAt,
  quoteName,
  quoteText,
  splitStatements,
  tokenize,
} from "../sql/sql-text.ts";

/** A schema file. `name` is used only in messages. */
export interface SchemaFile {
  readonly name: string;
  readonly text: string;
  /** True for one of Patina's built-in schema files. Defaults to false. */
  readonly isOwn?: boolean;
}

export interface ColumnSpec {
  readonly name: string;
  /** The declared type, converted to uppercase. */
  readonly type: string;
  readonly isNotNull: boolean;
  /** The default value as a SQL expression, or null if there is none. */
  readonly defaultSql: string | null;
  /** 1-based position in the primary key, or 0 if the column is not part of it. */
  readonly keyPosition: number;
  readonly isGenerated: boolean;
  /** True for a STORED generated column, false for a VIRTUAL or ordinary one. */
  readonly isStored: boolean;
}

export interface TableSpec {
  readonly name: string;
  /** True for one of Patina's built-in tables. */
  readonly isOwn: boolean;
  readonly sql: string;
  readonly isStrict: boolean;
  readonly columns: readonly ColumnSpec[];
  /** Location of the declaration for use in messages, such as `machines.sql:3`. */
  readonly source: string;
  /** Location of each column's declaration, by column name. */
  readonly sourceByColumn: ReadonlyMap<string, string>;
}

/** A non-unique index. */
export interface IndexSpec {
  readonly name: string;
  readonly table: string;
  readonly sql: string;
  /** Location of the declaration. Empty for an index that was read from a database. */
  readonly source: string;
}

/** The combined schema of all schema files. */
export interface Schema {
  /**
   * Unprefixed names of the built-in tables that are declared under reserved names because user
   * tables have the plain names.
   */
  readonly moved: ReadonlySet<string>;
  readonly tables: readonly TableSpec[];
  readonly indexes: readonly IndexSpec[];
  /** Declarations that were accepted but are probably mistakes, each with its file and line. */
  readonly warnings: readonly string[];
}

/**
 * Parses and validates the files in the given order. `moved` lists the built-in tables that already
 * use reserved names in the database. Throws `STORE_SCHEMA` with all violations, each naming the
 * file, line and rule. They are also listed in `details.violations`.
 */
export function readSchema(files: readonly SchemaFile[], moved = NONE_MOVED): Schema {
  const own = new OwnSchema(files, moved);
  const scratch = new Database(":memory:");
  const violations: string[] = [];
  const warnings: string[] = [];
  const declared = new Map<string, Declaration>();
  try {
    for (const file of files) {
      for (const written of splitStatements(file.text)) {
        if (file.isOwn !== true && own.isCopy(written)) continue;
        const statement = file.isOwn === true ? own.renamed(written) : written;
        const violation = runStatement({ scratch, file, statement, declared });
        if (violation === null) continue;
        const { rule, at = statement.tokens[0], isHarmless = false } = violation;
        const text = `${file.name}:${lineAt(file.text, at?.offset ?? 0)}: ${rule}`;
        (isHarmless ? warnings : violations).push(text);
      }
    }
    const tables = readTables(scratch, declared);
    for (const table of tables) violations.push(...tableViolations(scratch, table));
    if (violations.length > 0) throw schemaError(violations);
    const indexes = readIndexes(scratch).map((index) => {
      return { ...index, source: sourceOf(declared.get(index.name)) };
    });
    return { moved: own.moved, tables, indexes, warnings };
  } finally {
    scratch.close();
  }
}

/** Returns a table's CREATE statement, or an empty string if the table does not exist. */
export function definitionOf(database: Database.Database, table: string): string {
  const statement = database.prepare<[string], string>(
    "SELECT sql FROM sqlite_master WHERE type = 'table' AND name = ?",
  );
  return statement.pluck().get(table) ?? "";
}

/** Returns a table's columns from SQLite's catalog, including generated columns. */
export function readColumns(database: Database.Database, table: string): ColumnSpec[] {
  const rows = database
    .prepare<[string], ColumnRow>(
      'SELECT name, type, "notnull", dflt_value, pk, hidden FROM pragma_table_xinfo(?)',
    )
    .safeIntegers(false)
    .all(table);
  return rows.map((row) => ({
    name: row.name,
    type: row.type.toUpperCase(),
    isNotNull: row.notnull === 1,
    defaultSql: row.dflt_value === null ? null : defaultExpression(row.dflt_value),
    keyPosition: row.pk,
    isGenerated: row.hidden > 1,
    isStored: row.hidden === STORED,
  }));
}

/**
 * Converts a default that is written as a name, such as `DEFAULT "new"`, to a string literal. SQLite always
 * stores it as text, but in any other expression it would refer to a column of that name.
 */
function defaultExpression(written: string): string {
  const [token, next] = tokenize(written);
  if (token === undefined || next !== undefined) return written;
  const isName =
    token.kind === "identifier" || (token.kind === "word" && !VALUE_KEYWORD.test(token.text));
  return isName ? quoteText(token.text) : written;
}

/** Builds the `STORE_SCHEMA` error for a list of violations. */
export function schemaError(violations: readonly string[], cause?: unknown): PatinaError {
  return storeError("STORE_SCHEMA", violations.join("\n"), { details: { violations }, cause });
}

/** The file and statement that declare a table or index. */
interface Declaration {
  readonly file: SchemaFile;
  readonly statement: SqlStatement;
}

/** A broken rule. `at` is the offending token, if that is not the start of the statement. */
interface Violation {
  readonly rule: string;
  readonly at?: SqlToken;
  /**
   * True if the statement is skipped because of IF NOT EXISTS, which is reported as a warning
   * instead of an error.
   */
  readonly isHarmless?: boolean;
}

interface StatementContext {
  readonly scratch: Database.Database;
  readonly file: SchemaFile;
  readonly statement: SqlStatement;
  readonly declared: Map<string, Declaration>;
}

/**
 * Executes one statement in the scratch database if it is allowed. Returns the violation, or null
 * on success.
 */
function runStatement(context: StatementContext): Violation | null {
  const { scratch, file, statement, declared } = context;
  const refusal = statementKindViolation(statement);
  if (refusal !== null) return refusal;
  const taken = nameConflict(context);
  if (taken !== null) return taken;
  const before = new Set(tableNames(scratch));
  const indexes = new Set(readIndexes(scratch).map(({ name }) => name));
  try {
    scratch.exec(statement.sql);
  } catch (thrown) {
    return { rule: errorText(thrown) };
  }
  const indexesAfter = readIndexes(scratch);
  if (indexesAfter.length < indexes.size) {
    return { rule: "an index cannot be dropped by the files that create it" };
  }
  for (const { name } of indexesAfter)
    if (!indexes.has(name)) declared.set(name, { file, statement });
  for (const name of tableNames(scratch)) {
    if (before.has(name)) continue;
    if (isInternalName(name)) return { rule: `the name ${quoteName(name)} is reserved` };
    if (name === "" || name.includes("'")) {
      return {
        rule: `cr-sqlite cannot replicate a table named ${quoteName(name)}; use another name`,
      };
    }
    declared.set(name, { file, statement });
  }
  return null;
}

/**
 * Returns a violation if the name of a table or index is reserved or already declared, otherwise
 * null.
 */
function nameConflict({ file, statement, declared }: StatementContext): Violation | null {
  const creation = creationOf(statement);
  if (creation === null) return null;
  const { kind, isConditional } = creation;
  const name = creation.name.text;
  if (file.isOwn !== true && isReservedName(name)) {
    return { rule: `the name ${quoteName(name)} is reserved for a built-in Patina table` };
  }
  const same = [...declared].find(([other]) => other.toLowerCase() === name.toLowerCase());
  if (same === undefined) return null;
  const [, place] = same;
  const what = `${kind} ${name}`;
  if (file.isOwn === true || place.file.isOwn !== true) {
    return isConditional ? null : { rule: `${what} is already declared at ${sourceOf(place)}` };
  }
  const rule = `${what}: the name is used by Patina's built-in schema; choose another name`;
  return isConditional
    ? { rule: `${rule}. This statement is ignored`, isHarmless: true }
    : { rule };
}

function statementKindViolation(statement: SqlStatement): Violation | null {
  const words = statement.tokens
    .filter((token) => token.kind === "word")
    .map((token) => token.text.toUpperCase());
  const [first, second, third] = words;
  if (first === "DROP" && second === "INDEX") {
    const isConditional = third === "IF" && words[3] === "EXISTS";
    return isConditional ? null : { rule: "DROP INDEX is only allowed with IF EXISTS" };
  }
  if (first !== "CREATE") {
    const found = firstKeyword(statement.tokens) || "this";
    const rule = `${found} is not allowed: only CREATE TABLE, CREATE INDEX, DROP INDEX IF EXISTS`;
    return { rule };
  }
  if (second === "TEMP" || second === "TEMPORARY") return TEMPORARY;
  if (second === "UNIQUE") {
    return {
      rule:
        "unique indexes are not allowed, because two replicas could insert the same value" +
        " concurrently",
    };
  }
  if (second === "INDEX") return null;
  if (second === "TABLE") return createTableViolation(statement.tokens);
  return { rule: `CREATE ${second ?? ""} is not allowed: only CREATE TABLE and CREATE INDEX` };
}

function createTableViolation(tokens: readonly SqlToken[]): Violation | null {
  const open = tokens.findIndex((token) => token.text === "(");
  const as = tokens.findIndex((token) => isWord(token, "AS"));
  if (as >= 0 && (open < 0 || as < open)) {
    return { rule: "CREATE TABLE ... AS SELECT is not allowed" };
  }
  const head = tokens.slice(0, Math.max(0, open));
  const dot = head.findIndex((token) => token.text === ".");
  if (/^temp$/i.test(head[dot - 1]?.text ?? "")) return TEMPORARY;
  for (const [word, rule] of FORBIDDEN_WORDS) {
    const at = tokens.find((token) => isWord(token, word));
    if (at !== undefined) return { rule, at };
  }
  return null;
}

function isWord(token: { kind: string; text: string }, word: string): boolean {
  return token.kind === "word" && token.text.toUpperCase() === word;
}

function tableViolations(scratch: Database.Database, table: TableSpec): string[] {
  const found: string[] = [];
  const report = (text: string, source = table.source): number =>
    found.push(`${source}: table ${quoteName(table.name)}: ${text}`);
  const keys = table.columns.filter((column) => column.keyPosition > 0);
  if (keys.length === 0) report("a primary key is required");
  for (const column of table.columns) {
    const label = `column ${quoteName(column.name)}`;
    const source = table.sourceByColumn.get(column.name);
    if (column.name === "-1") report(`${label}: the name is reserved`, source);
    if (column.keyPosition > 0 && !column.isNotNull) {
      report(`primary key ${label} must be NOT NULL`, source);
    }
    if (column.keyPosition > 0 || !column.isNotNull || column.isGenerated) continue;
    if (column.defaultSql === null || column.defaultSql.toUpperCase() === "NULL") {
      report(
        `${label}: NOT NULL needs a DEFAULT, because rows are replicated one column at a time`,
        source,
      );
    }
  }
  const uniques = scratch
    .prepare<[string], string>(
      "SELECT (SELECT name FROM pragma_index_info(l.name) LIMIT 1)" +
        " FROM pragma_index_list(?) l WHERE \"unique\" = 1 AND origin <> 'pk'",
    )
    .pluck()
    .all(table.name);
  for (const column of uniques) {
    const text =
      `UNIQUE is not allowed (${quoteName(column)}), because two replicas could insert the` +
      " same value concurrently";
    report(text, table.sourceByColumn.get(column));
  }
  return found;
}

function readTables(
  scratch: Database.Database,
  declared: ReadonlyMap<string, Declaration>,
): TableSpec[] {
  const statement = scratch.prepare<[string], { sql: string; strict: number }>(
    "SELECT m.sql, l.strict FROM sqlite_master m JOIN pragma_table_list(m.name) l" +
      " WHERE m.name = ? AND l.schema = 'main'",
  );
  return tableNames(scratch).map((name) => {
    const row = statement.get(name);
    const place = declared.get(name);
    return {
      name,
      isOwn: place?.file.isOwn ?? false,
      sql: row?.sql ?? "",
      isStrict: row?.strict === 1,
      columns: readColumns(scratch, name),
      source: sourceOf(place),
      sourceByColumn: place === undefined ? new Map() : sourcesOf(place),
    };
  });
}

function sourceOf(place: Declaration | undefined): string {
  return place === undefined ? "" : `${place.file.name}:${place.statement.line}`;
}

function sourcesOf({ file, statement }: Declaration): Map<string, string> {
  return new Map(
    columnTexts(statement.tokens).map(({ name, tokens }) => [
      name,
      `${file.name}:${lineAt(file.text, tokens[0]?.offset ?? 0)}`,
    ]),
  );
}

/**
 * Returns the explicitly created indexes of a database, excluding the internal ones of cr-sqlite
 * and the store.
 */
export function readIndexes(database: Database.Database): IndexSpec[] {
  return database
    .prepare<[], IndexSpec>(
      "SELECT name, tbl_name AS \"table\", sql, '' AS source FROM sqlite_master" +
        " WHERE type = 'index' AND sql IS NOT NULL ORDER BY name",
    )
    .all()
    .filter((index) => !isInternalName(index.table) && !isInternalName(index.name));
}

function tableNames(database: Database.Database): string[] {
  return database
    .prepare<[], { name: string }>(
      "SELECT name FROM sqlite_master WHERE type = 'table'" +
        " AND name NOT LIKE 'sqlite\\_%' ESCAPE '\\' ORDER BY name",
    )
    .all()
    .map((row) => row.name);
}

interface ColumnRow {
  readonly name: string;
  readonly type: string;
  readonly notnull: number;
  readonly dflt_value: string | null;
  readonly pk: number;
  readonly hidden: number;
}

const VALUE_KEYWORD = /^(?:null|true|false|current_(?:time|date|timestamp))$/i;
const NONE_MOVED: ReadonlySet<string> = new Set();
const TEMPORARY: Violation = { rule: "temporary tables are not allowed" };
const FOREIGN_KEYS =
  "foreign keys are not allowed, because replicated rows can arrive in any order";
/** Keywords that are not allowed in CREATE TABLE, each with its error message. */
const FORBIDDEN_WORDS: readonly (readonly [string, string])[] = [
  [
    "AUTOINCREMENT",
    "AUTOINCREMENT is not allowed, because different replicas would generate the same values",
  ],
  ["REFERENCES", FOREIGN_KEYS],
  ["FOREIGN", FOREIGN_KEYS],
];
/**
 * Value of `hidden` in `pragma_table_xinfo` for a STORED generated column. A VIRTUAL column has 2.
 */
const STORED = 3;
