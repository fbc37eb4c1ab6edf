/**
 * Replaces a new host's database with the snapshot that it has staged, just before the store opens.
 *
 * The host's own writes and local tables are added to the snapshot, which then takes the database's place in
 * one rename. Until then the database is complete, so a kill at any step loses nothing. See
 * docs/internals/decisions/0062-join-from-a-snapshot.md.
 */
import { randomUUID } from "node:crypto";
import * as fs from "node:fs";
import Database from "better-sqlite3";
import { errorText } from "#base/errors.ts";
import { readState } from "../sql/state-table.ts";
import { joinPaths } from "../../database/join-files.ts";
import { enableCorrosionDialect } from "../../database/sql-dialect.ts";
import { moveDatabase } from "../../database/staged-database.ts";
import { isRenewalRequested } from "../crsqlite/renew-identity.ts";
import { lockStore, readActorId } from "../database.ts";
import {
  readCompleteness,
  readHistory,
  saveCompleteness,
  writeHistory,
} from "../history/history-state.ts";
import type { ApplyHooks } from "../merge/apply.ts";
import { markUpToDate, wasClosedCleanly } from "../merge/run-marks.ts";
import { quoteName } from "../sql/sql-text.ts";
import { Store, type StoreOptions } from "../store.ts";
import { mergeIntoSnapshot } from "./own-writes.ts";
import { INSTALLS_MAX } from "./snapshot-facts.ts";
import { isSnapshotTable, tableNames } from "./snapshot-tables.ts";

/** The outcome of an installation. `problem` is null if the snapshot has replaced the database. */
export interface SnapshotInstall {
  readonly problem: string | null;
}

/**
 * Installs the staged snapshot, and removes all other files of a join. Returns null if none was staged.
 * Throws `STORE_LOCKED` while another process has the database open.
 */
export function installSnapshot(options: StoreOptions, hooks: ApplyHooks): SnapshotInstall | null {
  const paths = joinPaths(options.path);
  if (!fs.existsSync(paths.folder)) return null;
  const lock = lockStore(options.path);
  try {
    if (!fs.existsSync(options.path)) return null;
    edit(options.path, keepWithholding);
    if (!fs.existsSync(paths.staged)) return null;
    fs.renameSync(paths.staged, paths.merged);
    enableCorrosionDialect(options.deadlinePath);
    replaceDatabase(options, hooks);
    return { problem: null };
  } catch (error) {
    return { problem: errorText(error) };
  } finally {
    fs.rmSync(paths.folder, { recursive: true, force: true });
    lock.close();
  }
}

/** Makes the next run continue to withhold the host's versions, even if the join was interrupted. */
function keepWithholding(database: Database.Database): void {
  if (readHistory(database, "is_blind") === undefined) return;
  database.transaction(() => {
    // No version has been sent, although a handshake has allowed it.
    writeHistory(database, "shared_head", 0);
    writeHistory(database, "early_shared_at", undefined);
    writeHistory(database, "early_resumes", 1);
  })();
}

function replaceDatabase(options: StoreOptions, hooks: ApplyHooks): void {
  const { path } = options;
  const paths = joinPaths(path);
  const run = edit(path, (database) => {
    // Only after a clean close is the database known not to be an old copy that has lost writes.
    if (!wasClosedCleanly(database, path) || isRenewalRequested(database))
      throw new Error("the replica was interrupted before it could install the snapshot");
    const actorId = readHistory(database, "joining_actor");
    if (actorId !== readActorId(database) || actorId !== edit(paths.merged, readActorId))
      throw new Error("the database has changed since the snapshot was fetched");
    const installs = readHistory(database, "snapshot_installs") ?? 0;
    writeHistory(database, "snapshot_installs", installs + 1);
    database.prepare("VACUUM INTO ?").run(paths.own);
    return readState(database, "run");
  });
  try {
    mergeOwnWrites(options, hooks);
    edit(paths.merged, (database) => copyLocalTables(database, { source: paths.own, run }));
    // The WAL is deleted below, so the database must be complete without it.
    const busy = edit(path, (one) => one.pragma("wal_checkpoint(TRUNCATE)", { simple: true }));
    if (Number(busy) !== 0) throw new Error("another program is reading the database");
  } catch (error) {
    edit(path, (database) => writeHistory(database, "snapshot_installs", INSTALLS_MAX));
    throw error;
  }
  // The snapshot now has the marker that the host's `.run` file expects.
  fs.rmSync(`${paths.merged}.run`, { force: true });
  moveDatabase(paths.merged, path);
}

function mergeOwnWrites(options: StoreOptions, hooks: ApplyHooks): void {
  const paths = joinPaths(options.path);
  edit(paths.own, (database) => {
    markUpToDate(database, paths.own);
    writeHistory(database, "early_resumes", 1);
  });
  using stack = new DisposableStack();
  const clocks = { nowMs: () => performance.now(), wallMs: () => Date.now() };
  const open = (path: string): Store =>
    stack.adopt(new Store({ ...options, path }, clocks, hooks), (store) => store.close());
  const [own, snapshot] = [open(paths.own), open(paths.merged)];
  const sharedHead = own.early.start(false);
  // The next run records its own handshake.
  writeHistory(own.connection, "early_resumes", 1);
  mergeIntoSnapshot({ own, snapshot, sharedHead, progressed: () => hooks.progressed?.() });
}

/** Replaces the snapshot's local tables with the host's. `run` is the marker that the `.run` file expects. */
function copyLocalTables(
  database: Database.Database,
  { source, run }: { readonly source: string; readonly run: unknown },
): void {
  database.prepare("ATTACH ? AS source").run(source);
  database.pragma("foreign_keys = OFF");
  database.transaction(() => {
    const tables = tableNames(database, "source");
    for (const name of tables) {
      if (isSnapshotTable(name, tables)) continue;
      database.exec(`DROP TABLE IF EXISTS main.${quoteName(name)}`);
      copyTable(database, name);
    }
    database.exec(RENUMBER_EARLY_VERSIONS);
    const save = database.prepare("INSERT OR REPLACE INTO main.__patina_state VALUES (?, ?)");
    save.run("run", run);
    // A new ID makes the readers of the change stream start over.
    save.run("database_id", randomUUID());
    writeHistory(database, "joining_actor", undefined);
    saveCompleteness(database, { ...readCompleteness(database).incomplete, cause: "restored" });
  })();
}

/** Creates a table of the attached database `source` with its indexes, and copies its rows. */
function copyTable(database: Database.Database, name: string): void {
  const statements = database
    .prepare<[string], string>(
      "SELECT sql FROM source.sqlite_master WHERE tbl_name = ? AND type IN ('table', 'index')" +
        " AND sql NOT NULL ORDER BY type = 'index'",
    )
    .pluck()
    .all(name);
  for (const sql of statements) database.exec(sql);
  database.exec(`INSERT INTO main.${quoteName(name)} SELECT * FROM source.${quoteName(name)}`);
}

function edit<Result>(path: string, work: (database: Database.Database) => Result): Result {
  const database = new Database(path, { fileMustExist: true, timeout: BUSY_MS });
  try {
    return work(database);
  } finally {
    database.close();
  }
}

/** Early SQL transactions are recorded by their local `db_version`, which differs in the snapshot. */
const RENUMBER_EARLY_VERSIONS = `
DELETE FROM main.__patina_early_versions;
INSERT INTO main.__patina_early_versions
  SELECT merged.local, e.shared_at, e.is_upsert FROM source.__patina_early_versions e
  CROSS JOIN source.__patina_versions own ON own.local = e.local AND own.actor = 0
  CROSS JOIN main.__patina_versions merged ON merged.actor = 0 AND merged.version = own.version`;
/** Time for which another program may block the WAL checkpoint. It is below the watchdog's budget. */
const BUSY_MS = 1_000;
