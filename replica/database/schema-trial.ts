/**
 * Applies a schema to an in-memory copy of a database, with the code that startup uses, to find the
 * errors that only SQLite and cr-sqlite can report. The original database is only read.
 *
 * The copy has the first rows of each table, because SQLite rejects some changes only when there are
 * rows: adding a column whose default is not constant, for example. An expression can fail on any row, so
 * the trial is repeated for all rows of a table that gains one, in batches that bound the memory.
 */
import Database from "better-sqlite3";
import { renewTriggers } from "../store/crsqlite/crr-triggers.ts";
import { toStoreError } from "../store/errors.ts";
import { applySchema } from "../store/schema/schema-apply.ts";
import { readColumns, readIndexes, type Schema } from "../store/schema/schema-files.ts";
import { isInternalName, quoteName } from "../store/sql/sql-text.ts";
import { closeDatabase, loadCrsqlite } from "../store/database.ts";

/** Runs a query on the original database. Integers must be returned as `bigint`. */
export type ReadRows = (sql: string) => readonly Readonly<Record<string, unknown>>[];

/** The rows that one trial copies. Without `table`, it copies them from every table. */
interface Sample {
  readonly table?: string;
  readonly offset: number;
  readonly limit: number;
}

/** Throws `STORE_SCHEMA` with the message that startup would give, or `STORE_EXTENSION`. */
export function trySchema(readRows: ReadRows, schema: Schema, extensionPath: string): void {
  const trial = { readRows, schema, extensionPath };
  for (const table of tryOnSample(trial, { offset: 0, limit: SAMPLE_ROWS })) {
    const [{ count } = {}] = readRows(`SELECT count(*) AS count FROM ${quoteName(table)}`);
    for (let offset = SAMPLE_ROWS; offset < Number(count); offset += BATCH_ROWS)
      tryOnSample(trial, { table, offset, limit: BATCH_ROWS });
  }
}

/** Returns the existing tables on whose rows the change evaluates a new expression. */
function tryOnSample(
  trial: { readonly readRows: ReadRows; readonly schema: Schema; readonly extensionPath: string },
  sample: Sample,
): string[] {
  const { readRows, schema, extensionPath } = trial;
  const copy = new Database(":memory:");
  try {
    loadCrsqlite(copy, extensionPath);
    copy.exec("BEGIN");
    const tables = copySample(readRows, copy, sample);
    const before = new Set(tables.flatMap((table) => expressionsOf(copy, table)));
    applySchema(copy, schema, (database, table) => renewTriggers(database, table, extensionPath));
    return tables.filter((table) => expressionsOf(copy, table).some((one) => !before.has(one)));
  } catch (thrown) {
    throw toStoreError(thrown, "STORE_SCHEMA");
  } finally {
    if (copy.inTransaction) copy.exec("ROLLBACK");
    closeDatabase(copy);
  }
}

/** Identifies a table's generated columns, and its indexes that evaluate an expression. */
function expressionsOf(copy: Database.Database, table: string): string[] {
  const generated = readColumns(copy, table).filter(({ isGenerated }) => isGenerated);
  const hasExpression = copy.prepare(HAS_EXPRESSION).pluck();
  const indexes = readIndexes(copy).filter(
    ({ name, table: own }) =>
      own === table && (generated.length > 0 || Number(hasExpression.get({ table, name })) === 1),
  );
  return [...generated.map(({ name }) => `${table}.${name}`), ...indexes.map(({ sql }) => sql)];
}

/**
 * Returns the names of the tables that hold data. It skips triggers: `applySchema` recreates those that it
 * needs, and Corrosion's would not run here.
 */
function copySample(readRows: ReadRows, copy: Database.Database, sample: Sample): string[] {
  const tables: string[] = [];
  // A merged row may violate a CHECK constraint.
  copy.pragma("ignore_check_constraints = ON");
  for (const { type, name, sql } of readRows(CATALOGUE)) {
    const table = String(name);
    copy.exec(String(sql));
    if (type !== "table" || isInternalName(table)) continue;
    tables.push(table);
    if ((sample.table ?? table) === table) copyRows(readRows, copy, { ...sample, table });
  }
  copy.pragma("ignore_check_constraints = OFF");
  return tables;
}

function copyRows(readRows: ReadRows, copy: Database.Database, sample: Required<Sample>): void {
  const { table, offset, limit } = sample;
  const columns = readColumns(copy, table).filter(({ isGenerated }) => !isGenerated);
  const names = columns.map(({ name }) => quoteName(name)).join(", ");
  const marks = columns.map(() => "?").join(", ");
  const insert = copy.prepare(
    `INSERT OR IGNORE INTO ${quoteName(table)} (${names}) VALUES (${marks})`,
  );
  const select = `SELECT ${names} FROM ${quoteName(table)} LIMIT ${limit} OFFSET ${offset}`;
  for (const row of readRows(select)) insert.run(...columns.map(({ name }) => row[name]));
}

/** SQLite gives an expression in an index the column number -2. */
const HAS_EXPRESSION = `SELECT partial OR EXISTS (SELECT 1 FROM pragma_index_xinfo(:name) WHERE cid = -2)
FROM pragma_index_list(:table) WHERE name = :name`;
/** Lists tables before indexes. cr-sqlite has already created its own tables in the copy. */
const CATALOGUE = `
SELECT m.type, m.name, m.sql FROM sqlite_master m JOIN pragma_table_list l ON l.name = m.tbl_name
WHERE m.type IN ('table', 'index') AND m.sql IS NOT NULL AND l.schema = 'main' AND l.type = 'table'
  AND m.tbl_name NOT GLOB 'sqlite_*' AND m.tbl_name NOT GLOB 'crsql_*'
ORDER BY m.type = 'index'`;
/** Rows copied from each table. Keeps the trial of most changes fast whatever the size of the database. */
const SAMPLE_ROWS = 100;
const BATCH_ROWS = 10_000;
