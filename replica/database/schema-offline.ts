/**
 * Plans or applies a schema change directly on a database file, without going through a running
 * replica.
 */
import { existsSync } from "node:fs";
import Database from "better-sqlite3";
import { unixMsToNtp64 } from "../core/hlc.ts";
import { storeError, toFileError } from "../store/errors.ts";
import { schemaChangeText } from "../store/schema/schema-change.ts";
import { movedTables } from "../store/schema/own-tables.ts";
import { readSchema, type SchemaFile } from "../store/schema/schema-files.ts";
import { Store } from "../store/store.ts";
import { planSchema, type SchemaPlan } from "./schema-plan.ts";
import { trySchema, type ReadRows } from "./schema-trial.ts";
import { enableCorrosionDialect } from "./sql-dialect.ts";

/**
 * A database path and the schema files to apply, including the built-in ones. For planning, the
 * database need not exist.
 */
export interface OfflineSchema {
  readonly path: string;
  readonly files: readonly SchemaFile[];
  readonly extensionPath: string;
  readonly deadlinePath: string;
}

/**
 * Plans a schema change. Safe to call while the replica is running. Throws `STORE_SCHEMA`, or
 * `STORE_CORRUPT` if the file cannot be read.
 */
export function planForFile({
  path,
  files,
  extensionPath,
  deadlinePath,
}: OfflineSchema): SchemaPlan {
  enableCorrosionDialect(deadlinePath);
  const database = existsSync(path) ? openForReading(path) : new Database(":memory:");
  try {
    const schema = readSchema(files, movedTables(database));
    const readRows: ReadRows = (sql) =>
      database.prepare<[], Record<string, unknown>>(sql).safeIntegers(true).all();
    trySchema(readRows, schema, extensionPath);
    return planSchema(database, schema, { extensionPath, nowMs: () => performance.now() });
  } finally {
    database.close();
  }
}

/**
 * Applies the schema files to the database of a stopped replica, and returns a summary of the
 * changes. Throws `STORE_LOCKED` if the replica is running, `STORE_SCHEMA`, or any error from
 * opening the store. Nothing is changed after a failure.
 */
export function applyToFile({ path, files, extensionPath, deadlinePath }: OfflineSchema): string {
  if (!existsSync(path)) {
    const hint = "the replica creates it at its first startup from the files in db.schema_paths";
    throw storeError(
      "STORE_SCHEMA",
      `${path} does not exist: ${hint}; use --db-path to specify another database`,
    );
  }
  const store = new Store(
    { path, extensionPath, deadlinePath, nodeId: "schema", schemaFiles: [] },
    { nowMs: () => performance.now(), wallMs: () => Date.now() },
  );
  try {
    const { change } = store.applySchema(files, unixMsToNtp64(Date.now()));
    const users = files.filter(({ isOwn = false }) => !isOwn);
    return `${path}: ${schemaChangeText(users.length, change)}`;
  } finally {
    store.close();
  }
}

function openForReading(path: string): Database.Database {
  try {
    return new Database(path, { readonly: true, fileMustExist: true, timeout: BUSY_MS });
  } catch (thrown) {
    throw toFileError(thrown, path, "STORE_CORRUPT");
  }
}

/** SQLite busy timeout. A WAL checkpoint by the running replica can lock the file briefly. */
const BUSY_MS = 5_000;
