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
 * position in one read transaction. Yields them in batches, of which the last may be empty, and yields
 * nothing if the database does not exist yet. Throws `STORE_CORRUPT` if the file is corrupt or not a
 * Patina database, and `STORE_BUSY` or `STORE_FULL` if it cannot be read.
 */
export function* readTableBatches(
  path: string,
  tables: readonly string[],
  { hasOwnerRule = false } = {},
): Generator<TableSnapshot, void> {
  if (!existsSync(path)) return;
  let database: Database.Database | null = null;
  try {
    database = new Database(path, { readonly: true, timeout: BUSY_TIMEOUT_MS });
    database.defaultSafeIntegers(true);
    database.prepare("BEGIN").run();
    const watermark = readWatermark(database);
    if (watermark === null) return;
    const replicated = readCrrTables(database);
    let owners: RowOwners | undefined;
    let rows: RowChange[] = [];
    const takeBatch = (from: Database.Database): TableSnapshot => {
      const batch = rows;
      rows = [];
      if (!hasOwnerRule || batch.length === 0) return { rows: batch, watermark };
      return {
        rows: (owners ??= new RowOwners(from, replicated)).checkOwnership(batch),
        watermark,
      };
    };
    for (const table of tables.flatMap((name) => replicated.get(name) ?? [])) {
      for (const row of readRows(database, table)) {
        if (rows.push(row) === BATCH_ROWS) yield takeBatch(database);
      }
    }
    yield takeBatch(database);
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

function* readRows(database: Database.Database, table: CrrTable): Generator<RowChange> {
  const select = database.prepare<[], Record<string, SqlValue>>(
    `SELECT * FROM ${quoteName(table.name)}`,
  );
  for (const row of select.iterate()) {
    const key = table.keys.map(({ name }) => row[name] ?? null);
    yield { table: table.changeName, key, row, actorId: "", version: 0 };
  }
}

/** Rows per batch. A batch takes milliseconds, and is garbage before it leaves the young generation. */
const BATCH_ROWS = 1_000;
/** SQLite busy timeout. At startup, another process may still be closing the file. */
const BUSY_TIMEOUT_MS = 1000;
