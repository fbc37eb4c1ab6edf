/**
 * Purges the tombstones of long-deleted rows when a replica moves to the next generation of its
 * cluster (docs/operations/tombstones.md#collect-tombstones-manually). A database stores its cluster ID,
 * so an old copy cannot join the new generation through a config change alone.
 *
 * A collection file, called a horizon in the code, lists the tombstones that one replica had when
 * the file was created. Each replica that moves applies those deletes and then removes all records
 * of the rows up to the delete. Replicas of different generations exchange no state, so the old
 * rows cannot reappear, and a row created again with the same key restarts at causal length 1.
 *
 * The purge runs while the database is being opened, in the same transaction that stores the new
 * cluster ID. No changes from the old generation are in flight at that point, and a crash partway
 * through changes nothing.
 */
import * as fs from "node:fs";
import { copyFileSync, existsSync, renameSync, rmSync } from "node:fs";
import Database from "better-sqlite3";
import { assert } from "#base/errors.ts";
import { copyPermissions } from "#base/file-permissions.ts";
import { deleteState } from "../store/sql/state-table.ts";
import { hasTable } from "../store/sql/catalog.ts";
import { packKey, unpackKey } from "../core/wire/packed-key.ts";
import { lastClusterId, saveClusterId } from "../store/cluster-id.ts";
import type { CrrTable } from "../store/crsqlite/crr-tables.ts";
import { columnList, readCrrTables } from "../store/crsqlite/crr-tables.ts";
import { clearEmptyVersions } from "../store/maintenance/empty-versions.ts";
import { storeError, toFileError } from "../store/errors.ts";
import { quoteName } from "../store/sql/sql-text.ts";
import { SENTINEL, type SqlValue } from "../types.ts";

/** Header of a tombstone collection file. */
export interface Horizon {
  /** The generation (cluster ID) that replicas move from. */
  readonly from: number;
  /** The generation (cluster ID) that replicas move to. */
  readonly generation: number;
  readonly tombstones: number;
}

/** Result of purging tombstones on one replica. */
export interface Collected {
  /** Number of deleted rows whose records were purged. */
  readonly tombstones: number;
  /** Number of those rows that still existed, because their delete had not arrived yet. */
  readonly rows: number;
}

/**
 * Creates a collection file at `file` with the tombstones older than `before` in the database at
 * `path`. Safe to call while the replica is running. Runs in O(clock rows).
 */
export function drawHorizon(
  path: string,
  file: string,
  draft: { readonly from: number; readonly generation: number; readonly before: Date },
): Horizon {
  const part = `${file}.part`;
  rmSync(part, { force: true });
  const source = openFile(path, { readonly: true });
  const horizon = openFile(part, {});
  try {
    horizon.exec(`PRAGMA journal_mode = OFF; ${HORIZON_TABLES}`);
    const { from, generation, before } = draft;
    // Timestamps are stored as signed 64-bit integers whose upper 32 bits are Unix seconds.
    const beforeSeconds = BigInt(Math.ceil(before.getTime() / 1000));
    const insert = horizon.prepare("INSERT INTO tombstones VALUES (?, ?, ?)");
    horizon.transaction(() => {
      for (const table of readCrrTables(source).values()) {
        const rows = source.prepare<[bigint], SqlValue[]>(tombstonesSql(table)).raw();
        for (const [cl, ...key] of rows.iterate(beforeSeconds)) {
          insert.run(table.changeName, packKey(key), cl);
        }
      }
      horizon.prepare("INSERT INTO horizon VALUES (?, ?, ?)").run(FORMAT, from, generation);
    })();
  } finally {
    horizon.close();
    source.close();
  }
  renameSync(part, file);
  return readHorizon(file);
}

/**
 * Reads the header of a collection file. Throws `STORE_HORIZON` if it is not a valid collection
 * file.
 */
export function readHorizon(file: string): Horizon {
  const horizon = openFile(file, { readonly: true });
  try {
    return headOf(horizon);
  } catch (error) {
    throw storeError(
      "STORE_HORIZON",
      `${file} is not a collection file that this version of Patina can read`,
      {
        cause: error,
      },
    );
  } finally {
    horizon.close();
  }
}

/**
 * Throws `STORE_HORIZON` unless the tombstone collection file was created for the cluster ID
 * `present`.
 */
export function assertSameGeneration({ from }: Horizon, present: number): void {
  if (present === from) return;
  throw storeError(
    "STORE_HORIZON",
    `the replica is in generation ${present}, but the collection file is for generation` +
      ` ${from}; apply the collection files in between in order, or start over with \`patina` +
      " rebuild`",
  );
}

/** Schedules a collection for the next time the database at `path` is opened. */
export function requestCollection(path: string, file: string): void {
  copyFileSync(file, `${requestOf(path)}.part`);
  // Copy the database's permissions, because the replica may run as a different user than this
  // command.
  copyPermissions(fs, `${requestOf(path)}.part`, path);
  renameSync(`${requestOf(path)}.part`, requestOf(path));
}

/** Returns true if a scheduled collection has not run yet. */
export function isCollectionRequested(path: string): boolean {
  return existsSync(requestOf(path));
}

/** Cancels a scheduled collection. */
export function cancelCollection(path: string): void {
  rmSync(requestOf(path), { force: true });
}

/**
 * Runs a scheduled collection if the database is in the generation that the file applies to, and
 * otherwise returns null. `configured` is the cluster ID from the config. Takes about 0.1 ms per
 * tombstone. A corrupt collection file throws `STORE_HORIZON`, so that it is not mistaken for a
 * corrupt database.
 */
export function collectIfRequested(
  database: Database.Database,
  path: string,
  configured: number,
): Collected | null {
  if (!isCollectionRequested(path)) return null;
  const { from, generation } = readHorizon(requestOf(path));
  let collected: Collected | null = null;
  if ((lastClusterId(database) ?? configured) === from) {
    const horizon = openFile(requestOf(path), { readonly: true });
    const work = (): Collected => collect(database, horizon, generation);
    try {
      collected = database.transaction(work).immediate();
    } finally {
      horizon.close();
    }
  }
  cancelCollection(path);
  return collected;
}

function collect(
  database: Database.Database,
  horizon: Database.Database,
  generation: number,
): Collected {
  const tables = readCrrTables(database);
  const setSyncBit = database.prepare("SELECT crsql_internal_sync_bit(?)");
  // Set cr-sqlite's sync bit, which marks writes as merges, so that the tables' triggers do not
  // record these deletes as local changes.
  setSyncBit.get(1n);
  purgeUnmergedChanges(database, horizon);
  const forgetters = new Map<string, RowPurger>();
  const count = { tombstones: 0, rows: 0 };
  const all = horizon.prepare<[], Tombstone>("SELECT * FROM tombstones");
  for (const { table: name, pk, cl } of all.iterate()) {
    const table = tables.get(name);
    if (table === undefined) continue;
    const forget = forgetters.get(name) ?? createRowPurger(database, table);
    forgetters.set(name, forget);
    const forgotten = forget(pk, cl);
    if (forgotten === "unknown") continue;
    count.tombstones += 1;
    if (forgotten === "lived") count.rows += 1;
  }
  setSyncBit.get(0n);
  clearEmptyVersions(database, { from: 0, end: Number.MAX_SAFE_INTEGER });
  // Reset change stream readers, which may not have seen the purged deletes.
  deleteState(database, "database_id");
  saveClusterId(database, generation);
  return count;
}

/** Deletes the buffered and deferred changes that the purged tombstones supersede. */
function purgeUnmergedChanges(database: Database.Database, horizon: Database.Database): void {
  const isEnded = horizon.prepare(
    'SELECT 1 FROM tombstones WHERE "table" = ? AND pk = ? AND cl >= ?',
  );
  for (const [name, version] of WAITING) {
    if (!hasTable(database, name)) continue;
    const place = `site_id, ${version}, seq, "table", pk, cid`;
    const changes = database.prepare<[], SqlValue[]>(`SELECT cl, ${place} FROM ${name}`).raw();
    const remove = database.prepare(`DELETE FROM ${name} WHERE (${place}) = (?, ?, ?, ?, ?, ?)`);
    for (const [cl, ...at] of changes.all()) {
      const [, , , table, pk] = at;
      if (isEnded.get(table, pk, cl) !== undefined) remove.run(...at);
    }
  }
}

/**
 * Purges one row, unless it was reinserted after the tombstone. Returns `unknown` if nothing was
 * purged, `deleted` if the row was already deleted, and `lived` if it still existed.
 */
type RowPurger = (pk: Uint8Array, cl: bigint) => "unknown" | "deleted" | "lived";

function createRowPurger(database: Database.Database, table: CrrTable): RowPurger {
  const clock = quoteName(`${table.name}__crsql_clock`);
  const keys = quoteName(`${table.name}__crsql_pks`);
  const match = table.keys.map((key) => `${quoteName(key.name)} = ?`).join(" AND ");
  const find = database.prepare<SqlValue[], { key: bigint; cl: bigint | null }>(
    "SELECT __crsql_key AS key, (SELECT col_version FROM" +
      ` ${clock} WHERE key = __crsql_key AND col_name = '${SENTINEL}') AS cl FROM ${keys} WHERE ${match}`,
  );
  const removeClocks = database.prepare(`DELETE FROM ${clock} WHERE key = ?`);
  const removeKey = database.prepare(`DELETE FROM ${keys} WHERE __crsql_key = ?`);
  const removeRow = database.prepare(`DELETE FROM ${quoteName(table.name)} WHERE ${match}`);
  return (pk, cl) => {
    const values = unpackKey(pk);
    assert(values.ok, "keys in a collection file must be decodable");
    const found = find.get(...values.value);
    // A row that has never been deleted has no sentinel (cr-sqlite's record of whether it exists),
    // and its causal length (count of inserts and deletes) is 1.
    if (found === undefined || (found.cl ?? 1n) > cl) return "unknown";
    removeClocks.run(found.key);
    removeKey.run(found.key);
    return removeRow.run(...values.value).changes > 0 ? "lived" : "deleted";
  };
}

/**
 * Returns SQL that selects the causal length and key of each row deleted before a given Unix
 * second.
 */
function tombstonesSql(table: CrrTable): string {
  return (
    `SELECT c.col_version, ${columnList(table.keys, "p")}` +
    ` FROM ${quoteName(`${table.name}__crsql_clock`)} c` +
    ` JOIN ${quoteName(`${table.name}__crsql_pks`)} p ON p.__crsql_key = c.key` +
    " JOIN __patina_versions v ON v.local = c.db_version" +
    ` WHERE c.col_name = '${SENTINEL}' AND c.col_version % 2 = 0` +
    " AND ((v.ts >> 32) & 4294967295) < ?"
  );
}

function headOf(horizon: Database.Database): Horizon {
  const head = horizon
    .prepare<[number], Record<"from" | "generation" | "tombstones", bigint>>(
      'SELECT "from", generation, (SELECT count(*) FROM tombstones) AS tombstones' +
        " FROM horizon WHERE format = ?",
    )
    .get(FORMAT);
  assert(head !== undefined, "a collection file must have a header row");
  const { from, generation, tombstones } = head;
  return { from: Number(from), generation: Number(generation), tombstones: Number(tombstones) };
}

function requestOf(path: string): string {
  return `${path}.collect`;
}

function openFile(path: string, options: Database.Options): Database.Database {
  try {
    const database = new Database(path, { ...options, timeout: BUSY_MS });
    database.defaultSafeIntegers(true);
    return database;
  } catch (thrown) {
    throw toFileError(thrown, path, "STORE_HORIZON");
  }
}

interface Tombstone {
  readonly table: string;
  readonly pk: Uint8Array;
  readonly cl: bigint;
}

/** The tables that hold unmerged changes, each with the name of its version column. */
const WAITING = [
  ["__corro_buffered_changes", "db_version"],
  ["__patina_kept_changes", "version"],
] as const;
/**
 * Format version of collection files. Format 1 lists every tombstone with its packed key and causal
 * length.
 */
const FORMAT = 1;
const HORIZON_TABLES = `
CREATE TABLE horizon (format INTEGER NOT NULL, "from" INTEGER NOT NULL, generation INTEGER NOT NULL);
CREATE TABLE tombstones (
  "table" TEXT NOT NULL,
  pk BLOB NOT NULL,
  cl INTEGER NOT NULL,
  PRIMARY KEY ("table", pk)
) WITHOUT ROWID;
`;
/** SQLite busy timeout. A WAL checkpoint by the running replica can lock the file briefly. */
const BUSY_MS = 5_000;
