/**
 * Reads tables directly from the database file, without cr-sqlite or the store worker. The data
 * plane uses this to build its first routing table before the replica has started.
 */
import { existsSync } from "node:fs";
import Database from "better-sqlite3";
import { readCrrTables, type CrrTable } from "../store/crsqlite/crr-tables.ts";
import { toFileError } from "../store/errors.ts";
import { RowOwners } from "../store/change-stream/row-owners.ts";
import { quoteName } from "../store/sql/sql-text.ts";
import type { RowChange, SqlValue, Watermark } from "../types.ts";

export interface TableSnapshot {
  /**
   * The rows in change stream format, but without actor and version. A missing table contributes no
   * rows.
   */
  readonly rows: readonly RowChange[];
  /** Position from which to resume the change stream. */
  readonly watermark: Watermark;
}

/**
 * Reads all rows of `tables`, identified by their names in changes, and the matching change stream
 * position in one read transaction. Returns null if the database does not exist yet, or has too
 * many rows to check their ownership in one go. Throws `STORE_CORRUPT` if the file is corrupt or
 * not a Patina database, and `STORE_BUSY` or `STORE_FULL` if it cannot be read.
 */
export function readTableSnapshot(
  path: string,
  tables: readonly string[],
  { hasOwnerRule = false } = {},
): TableSnapshot | null {
  if (!existsSync(path)) return null;
  let database: Database.Database | null = null;
  try {
    database = new Database(path, { readonly: true, timeout: BUSY_TIMEOUT_MS });
    database.defaultSafeIntegers(true);
    database.prepare("BEGIN").run();
    const watermark = readWatermark(database);
    if (watermark === null) return null;
    const replicated = readCrrTables(database);
    const rows = tables.flatMap((table) => readRows(database, replicated.get(table)));
    if (!hasOwnerRule || rows.length === 0) return { rows, watermark };
    if (rows.length > OWNER_CHECKED_ROWS_MAX) return null;
    return { rows: new RowOwners(database, replicated).checkOwnership(rows), watermark };
  } catch (thrown) {
    throw toFileError(thrown, path, "STORE_CORRUPT");
  } finally {
    database?.close();
  }
}

/**
 * Returns the database's current change stream position, or null if the store never finished
 * initializing.
 */
function readWatermark(database: Database.Database): Watermark | null {
  const state = database.prepare("SELECT 1 FROM sqlite_master WHERE name = '__patina_state'").get();
  if (state === undefined) return null;
  const databaseId = database
    .prepare("SELECT value FROM __patina_state WHERE key = 'database_id'")
    .pluck()
    .get();
  if (typeof databaseId !== "string") return null;
  const last = database.prepare("SELECT max(local) FROM __patina_versions").pluck().get();
  return { databaseId, dbVersion: Number(last ?? 0) };
}

function readRows(database: Database.Database | null, table: CrrTable | undefined): RowChange[] {
  if (database === null || table === undefined) return [];
  const select = database.prepare<[], Record<string, SqlValue>>(
    `SELECT * FROM ${quoteName(table.name)}`,
  );
  return select.all().map((row) => {
    const key = table.keys.map(({ name }) => row[name] ?? null);
    return { table: table.changeName, key, row, actorId: "", version: 0 };
  });
}

/**
 * Maximum number of rows whose ownership is checked synchronously, which takes a few seconds. Any
 * longer would look like a stall, so larger tables are loaded in pages from the change stream.
 */
const OWNER_CHECKED_ROWS_MAX = 200_000;
/** SQLite busy timeout. At startup, another process may still be closing the file. */
const BUSY_TIMEOUT_MS = 1000;
