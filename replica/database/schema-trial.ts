/**
 * Applies a schema to an in-memory copy of a database, with the code that startup uses, to find the
 * errors that only SQLite and cr-sqlite can report. The original database is only read.
 *
 * The copy has the first rows of each table, because SQLite rejects some changes only when there are
 * rows: adding a column whose default is not constant, for example.
 */
import Database from "better-sqlite3";
import { renewTriggers } from "../store/crsqlite/crr-triggers.ts";
import { toStoreError } from "../store/errors.ts";
import { applySchema } from "../store/schema/schema-apply.ts";
import { readColumns, type Schema } from "../store/schema/schema-files.ts";
import { isInternalName, quoteName } from "../store/sql/sql-text.ts";
import { closeDatabase, loadCrsqlite } from "../store/database.ts";

/** Runs a query on the original database. Integers must be returned as `bigint`. */
export type ReadRows = (sql: string) => readonly Readonly<Record<string, unknown>>[];

/** Throws `STORE_SCHEMA` with the message that startup would give, or `STORE_EXTENSION`. */
export function trySchema(readRows: ReadRows, schema: Schema, extensionPath: string): void {
  const copy = new Database(":memory:");
  try {
    loadCrsqlite(copy, extensionPath);
    copy.exec("BEGIN");
    copySample(readRows, copy);
    applySchema(copy, schema, (database, table) => renewTriggers(database, table, extensionPath));
  } catch (thrown) {
    throw toStoreError(thrown, "STORE_SCHEMA");
  } finally {
    if (copy.inTransaction) copy.exec("ROLLBACK");
    closeDatabase(copy);
  }
}

/** Skips triggers: `applySchema` recreates those that it needs, and Corrosion's would not run here. */
function copySample(readRows: ReadRows, copy: Database.Database): void {
  // A merged row may violate a CHECK constraint.
  copy.pragma("ignore_check_constraints = ON");
  for (const { type, name, sql } of readRows(CATALOGUE)) {
    copy.exec(String(sql));
    if (type === "table" && !isInternalName(String(name))) copyRows(readRows, copy, String(name));
  }
  copy.pragma("ignore_check_constraints = OFF");
}

function copyRows(readRows: ReadRows, copy: Database.Database, table: string): void {
  const columns = readColumns(copy, table).filter(({ isGenerated }) => !isGenerated);
  const names = columns.map(({ name }) => quoteName(name)).join(", ");
  const marks = columns.map(() => "?").join(", ");
  const insert = copy.prepare(
    `INSERT OR IGNORE INTO ${quoteName(table)} (${names}) VALUES (${marks})`,
  );
  for (const row of readRows(`SELECT ${names} FROM ${quoteName(table)} LIMIT ${SAMPLE_ROWS}`)) {
    insert.run(...columns.map(({ name }) => row[name]));
  }
}

/** Lists tables before indexes. cr-sqlite has already created its own tables in the copy. */
const CATALOGUE = `
SELECT m.type, m.name, m.sql FROM sqlite_master m JOIN pragma_table_list l ON l.name = m.tbl_name
WHERE m.type IN ('table', 'index') AND m.sql IS NOT NULL AND l.schema = 'main' AND l.type = 'table'
  AND m.tbl_name NOT GLOB 'sqlite_*' AND m.tbl_name NOT GLOB 'crsql_*'
ORDER BY m.type = 'index'`;
/** Rows copied from each table. Keeps the trial fast whatever the size of the database. */
const SAMPLE_ROWS = 100;
