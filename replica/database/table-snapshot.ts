/**
 * Reads tables directly from the database file, without cr-sqlite or the store worker. The data
 * plane uses this to build its first routing table before the replica has started.
 */
import { existsSync } from "node:fs";
import Database from "better-sqlite3";
import { openAccessReader } from "../store/access/access-reader.ts";
import { AccessRows } from "../store/access/access-rows.ts";
import { hasTable } from "../store/sql/catalog.ts";
import { readState } from "../store/sql/state-table.ts";
import { readCrrTables, type CrrTable } from "../store/crsqlite/crr-tables.ts";
import { sqliteCode, toFileError } from "../store/errors.ts";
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

export interface ReadOptions {
  readonly hasOwnerRule?: boolean;
  /**
   * The columns to read besides the key, for tables that are read faster that way. Their integers may be
   * numbers instead of bigints. The owner rule needs complete rows, so it overrides this option.
   */
  readonly columns?: Readonly<Record<string, readonly string[]>>;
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
  { hasOwnerRule = false, columns = {} }: ReadOptions = {},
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
    const reader = tables.includes("apps") ? openAccessReader(database, replicated) : null;
    const access = reader && new AccessRows(reader, { isBulk: true });
    const toBatch = (batch: RowChange[]) => ({ rows: access?.prepare(batch) ?? batch, watermark });
    let owners: RowOwners | undefined;
    let rows: RowChange[] = [];
    const takeBatch = (from: Database.Database): TableSnapshot => {
      const batch = rows;
      rows = [];
      if (!hasOwnerRule || batch.length === 0) return toBatch(batch);
      return toBatch((owners ??= new RowOwners(from, replicated)).checkOwnership(batch));
    };
    for (const table of tables.flatMap((name) => replicated.get(name) ?? [])) {
      const wanted = hasOwnerRule ? undefined : columns[table.changeName];
      if (wanted !== undefined) {
        if (rows.length > 0) yield takeBatch(database);
        for (const page of readPages(database, table, wanted)) yield toBatch(page);
        continue;
      }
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
  if (!hasTable(database, "__patina_state")) return null;
  const databaseId = readState(database, "database_id");
  if (typeof databaseId !== "string") return null;
  const last = database.prepare("SELECT max(local) FROM __patina_versions").pluck().get();
  return { databaseId, dbVersion: Number(last ?? 0) };
}

/**
 * Reads a table that has row IDs, with one JSON array per column and page. Parsing those is faster than
 * letting the SQLite binding create each value. A page that JSON cannot represent is read row by row.
 */
function* readPages(
  database: Database.Database,
  table: CrrTable,
  wanted: readonly string[],
): Generator<RowChange[]> {
  const present = wanted.filter((name) => table.valueByName.has(name));
  const names = [...table.keys.map(({ name }) => name), ...present];
  const from = `FROM ${quoteName(table.name)} WHERE rowid >= ?`;
  const bounds = database
    .prepare<[bigint], [bigint | null, bigint]>(
      `SELECT max(rowid), count(*) FROM (SELECT rowid ${from} ORDER BY rowid LIMIT ${PAGE_ROWS})`,
    )
    .raw();
  const quoted = names.map(quoteName);
  // JSON cannot represent a blob, which sorts after every other value.
  const hasNoBlob = `(${quoted.map((name) => `${name} >= x''`).join(" OR ")}) IS NOT TRUE`;
  const arrays = database
    .prepare<[bigint, bigint], string[]>(
      `SELECT ${quoted.map((name) => `json_group_array(${name})`).join()} ${from}` +
        ` AND rowid <= ? AND ${hasNoBlob}`,
    )
    .raw();
  const readArrays = (first: bigint, last: bigint): string[] => {
    try {
      return arrays.get(first, last) ?? [];
    } catch (thrown) {
      if (sqliteCode(thrown) === "SQLITE_TOOBIG") return [];
      throw thrown;
    }
  };
  for (let first = -ROWID_MAX - 1n; first <= ROWID_MAX;) {
    const [last = null, count = 0n] = bounds.get(first) ?? [];
    if (last === null) return;
    const values = readArrays(first, last).map((text) => JSON.parse(text) as SqlValue[]);
    yield values[0]?.length === Number(count)
      ? rowsOfColumns(table, names, values)
      : [...readRows(database, table, `WHERE rowid BETWEEN ${first} AND ${last}`)];
    first = last + 1n;
  }
}

function rowsOfColumns(
  { changeName: table, keys }: CrrTable,
  names: readonly string[],
  columns: readonly (readonly SqlValue[])[],
): RowChange[] {
  const keyColumns = columns.slice(0, keys.length);
  const blank: Record<string, SqlValue> = Object.fromEntries(names.map((name) => [name, null]));
  const rows = (columns[0] ?? []).map(() => ({ ...blank }));
  for (const [column, name] of names.entries()) {
    const values = columns[column] ?? [];
    for (let at = 0; at < rows.length; at += 1)
      (rows[at] as typeof blank)[name] = values[at] as SqlValue;
  }
  return rows.map((row, at) => {
    const key = keyColumns.map((values) => values[at] as SqlValue);
    return { table, key, row, actorId: "", version: 0 };
  });
}

function* readRows(database: Database.Database, table: CrrTable, where = ""): Generator<RowChange> {
  const select = database.prepare<[], Record<string, SqlValue>>(
    `SELECT * FROM ${quoteName(table.name)} ${where}`,
  );
  for (const row of select.iterate()) {
    const key = table.keys.map(({ name }) => row[name] ?? null);
    yield { table: table.changeName, key, row, actorId: "", version: 0 };
  }
}

/** Rows per batch. A batch takes milliseconds, and is garbage before it leaves the young generation. */
const BATCH_ROWS = 1_000;
/** Few rows of a page this small survive a minor garbage collection. */
const PAGE_ROWS = 250;
const ROWID_MAX = 2n ** 63n - 1n;
/** SQLite busy timeout. At startup, another process may still be closing the file. */
const BUSY_TIMEOUT_MS = 1000;
