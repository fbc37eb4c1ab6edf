/**
 * Creates database backups and restores them.
 *
 * A backup is a complete SQLite file without the source replica's identity, member list and local
 * state. The source's versions remain, moved from site ordinal 0 to an ordinary ordinal. A backup
 * can be taken while the replica runs, because it uses one read transaction and does not block
 * writers. It has Corrosion's backup format, so both Patina and Corrosion can restore it
 * (`corrosion-format.ts`).
 *
 * A restore assigns the copy an actor ID and a new database ID, which makes every change stream
 * reader start over. It fails while a store has the database open, and it retains the replaced
 * database as `<path>.before`.
 */
import { createHash, randomUUID } from "node:crypto";
import * as fs from "node:fs";
import { existsSync, realpathSync, rmSync, statSync } from "node:fs";
import Database from "better-sqlite3";
import { fsyncPath } from "#base/atomic-file.ts";
import { assert, errorText, PatinaError } from "#base/errors.ts";
import { copyPermissions } from "#base/file-permissions.ts";
import type { Progress } from "#base/progress.ts";
import { hasTable } from "../store/sql/catalog.ts";
import { writeState } from "../store/sql/state-table.ts";
import { actorIdFromBytes } from "../core/wire/actor-id.ts";
import { adminError } from "../admin/errors.ts";
import { DROP_EARLY_TABLES, saveCompleteness } from "../store/history/history-state.ts";
import { keepDefinitions, storedDefinitions } from "../store/write/check-definitions.ts";
import { keepOrigins, storedOrigins } from "../store/write/origins.ts";
import {
  forgetClusterId,
  lastClusterId,
  readClusterId,
  rememberClusterId,
  saveClusterId,
} from "../store/cluster-id.ts";
import { clockTables } from "../store/maintenance/empty-versions.ts";
import { sqliteCode, storeError } from "../store/errors.ts";
import { actorBytes } from "../store/merge/ledger.ts";
import { markUpToDate } from "../store/merge/run-marks.ts";
import { quoteName } from "../store/sql/sql-text.ts";
import type { ActorId } from "../types.ts";
import { readCorrosionClusterId, isCorrosionDatabase } from "./corrosion-format.ts";
import { initActor, lockStore, type DatabaseOptions } from "../store/database.ts";
import { fromCorrosion } from "./from-corrosion.ts";
import { stagedPath } from "./database-files.ts";
import { clearParts, clearStage, moveDatabase, partsOf, swapInStaged } from "./staged-database.ts";
import { toCorrosion } from "./to-corrosion.ts";

/** Selects the actor ID of the restored replica. */
export type RestoreIdentity =
  /** A new actor ID, which is safe whether or not the source replica is still running. */
  | { readonly kind: "new" }
  /** The actor ID of the database being replaced. */
  | { readonly kind: "self" }
  | { readonly kind: "given"; readonly actorId: ActorId };

/** The data to restore. */
export type RestoreSource =
  /** A plain SQLite file. */
  | { readonly kind: "file"; readonly path: string }
  /**
   * A checkpoint (compressed backup). `unpack` writes it to a SQLite file, and need not clean up
   * after a failure.
   */
  | { readonly kind: "checkpoint"; readonly unpack: (file: string) => Promise<void> };

/** The origin and a summary of the contents of a database copy. */
interface CopyFacts {
  readonly actor: ActorId | null;
  /** The cluster ID stored in the database, or null if the configured ID applies. */
  readonly clusterId: number | null;
  /** Hex SHA-256 of the statements that create the tables and indexes. */
  readonly schemaHash: string;
  /** Highest known version of each actor. */
  readonly heads: Readonly<Record<ActorId, number>>;
}

/**
 * Writes a compacted copy of the committed data at `source` to the new file `target`, and strips
 * the replica's identity from it. Throws `BACKUP_SOURCE` or `BACKUP_TARGET`, in which case the
 * caller must delete the file.
 */
export function copyWithoutIdentity(files: {
  readonly source: string;
  readonly target: string;
  readonly progress?: Progress | undefined;
}): CopyFacts {
  const { source, target, progress } = files;
  try {
    copyInto(source, target, progress);
    progress?.step("removing the replica's identity", null);
    let facts: CopyFacts | null = null;
    edit(target, (database) => {
      facts = readFacts(database);
      stripIdentity(database);
    });
    assert(facts !== null, "the copy's metadata must have been read");
    return facts;
  } catch (error) {
    if (error instanceof PatinaError) throw error;
    throw adminError("BACKUP_TARGET", `${target}: ${errorText(error)}`, error);
  }
}

/**
 * Writes a backup of the database at `source` to the new file `target` and returns its size in
 * bytes. Throws `BACKUP_SOURCE` or `BACKUP_TARGET` without creating `target`.
 */
export function backupDatabase(files: {
  readonly source: string;
  readonly target: string;
  /** The control services' tables. Like the built-in ones, they are omitted if they were never written. */
  readonly serviceTables?: readonly string[];
  readonly progress?: Progress;
}): number {
  const { source, target, serviceTables = [], progress } = files;
  if (existsSync(target)) throw adminError("BACKUP_TARGET", `${target} already exists`);
  const part = `${target}.part-${process.pid}`;
  try {
    copyWithoutIdentity({ source, target: part, progress });
    progress?.step("converting to Corrosion's format", null);
    edit(part, (database) => toCorrosion(database, serviceTables));
    moveDatabase(part, target);
    return statSync(target).size;
  } catch (error) {
    if (error instanceof PatinaError) throw error;
    throw adminError("BACKUP_TARGET", `${target}: ${errorText(error)}`, error);
  } finally {
    rmSync(part, { force: true });
  }
}

/** Whether a backup is from a cluster that collects tombstones, so that Corrosion must not run on it. */
export function hasStartedCollection(path: string): boolean {
  const database = new Database(path, { fileMustExist: true });
  try {
    if (!hasTable(database, "__patina_collection")) return false;
    const sql = "SELECT 1 FROM __patina_collection WHERE name = 'horizons'";
    return database.prepare(sql).get() !== undefined;
  } finally {
    database.close();
  }
}

/**
 * Replaces the database at `target`, which need not exist, with a backup, and returns its new actor
 * ID. If the replaced database was moved to another cluster, that cluster ID is preserved.
 *
 * Rejects with `STORE_LOCKED` while a store has `target` open, `BACKUP_SOURCE` if the backup is
 * unusable, and `BACKUP_TARGET` if the file cannot be written. `target` is unchanged after a
 * failure.
 */
export async function restoreDatabase(options: {
  readonly source: RestoreSource;
  readonly target: string;
  readonly identity: RestoreIdentity;
  /**
   * Path of the database that the restored file will eventually replace, if that is not `target`.
   */
  readonly insteadOf?: string;
  readonly progress?: Progress | undefined;
}): Promise<ActorId> {
  const { source, target, identity, insteadOf = target, progress } = options;
  const lock = lockStore(target);
  const part = `${partsOf(target)}${process.pid}`;
  try {
    clearParts(target);
    assertCorrosionStopped(target);
    const isTakenOver =
      source.kind === "file" &&
      identity.kind === "self" &&
      isTakeover({ source: source.path, target });
    const actorId = identityOf(identity, existsSync(insteadOf) ? insteadOf : source);
    const clusterId = storedClusterId(insteadOf);
    // Preserve this host's check definitions and origins. They are not replicated, so the backup
    // may not have them.
    const definitions = readPresent(insteadOf, storedDefinitions) ?? [];
    const origins = readPresent(insteadOf, storedOrigins) ?? [];
    if (source.kind === "file") copyInto(source.path, part, progress);
    else await source.unpack(part);
    progress?.step("assigning the actor ID", null);
    edit(part, (database) => {
      stripIdentity(database);
      assignIdentity(database, { actorId, clusterId });
      keepDefinitions(database, definitions);
      keepOrigins(database, origins);
      // A database converted in place has all of this replica's latest writes, so it need not
      // recover lost versions from peers.
      if (isTakenOver) markUpToDate(database, part);
      else saveCompleteness(database, { cause: "restored" });
    });
    copyPermissions(fs, part, insteadOf);
    if (existsSync(target)) {
      // If the swap is interrupted, the next startup finds the staged file and finishes it.
      clearStage(target);
      moveDatabase(part, stagedPath(target));
      swapInStaged(target);
    } else moveDatabase(part, target);
    return actorId;
  } catch (error) {
    if (error instanceof PatinaError) throw error;
    throw adminError("BACKUP_TARGET", `${target}: ${errorText(error)}`, error);
  } finally {
    rmSync(part, { force: true });
    lock.close();
  }
}

/**
 * Creates an empty database with a new actor in the given cluster, and returns the actor ID. Throws
 * the same errors as `initActor`.
 */
export function createInCluster(options: DatabaseOptions, clusterId: number): ActorId {
  const actorId = initActor(options);
  edit(options.path, (database) => saveClusterId(database, clusterId));
  return actorId;
}

/**
 * Returns true if the restore converts a Corrosion database in place, meaning that source and
 * target are the same file.
 */
export function isTakeover({ source, target }: Record<"source" | "target", string>): boolean {
  const isSame =
    existsSync(source) && existsSync(target) && realpathSync(source) === realpathSync(target);
  return isSame && readPresent(target, isCorrosionDatabase) === true;
}

/**
 * Resolves the actor ID for a restore. `from` is the database being replaced or, if there is none,
 * the restore source.
 */
function identityOf(identity: RestoreIdentity, from: string | RestoreSource): ActorId {
  if (identity.kind === "new") return randomUUID();
  if (identity.kind === "given") return identity.actorId;
  const target = typeof from === "string" ? from : from.kind === "file" ? from.path : null;
  if (target === null) {
    throw adminError(
      "BACKUP_SOURCE",
      "there is no existing database whose actor ID could be kept; specify an actor ID",
    );
  }
  const database = openSource(target);
  try {
    const bytes = database.prepare(OWN_SITE).pluck().get();
    if (bytes instanceof Uint8Array && bytes.length === 16) return actorIdFromBytes(bytes);
  } finally {
    database.close();
  }
  throw adminError("BACKUP_SOURCE", `${target} has no actor ID to keep; specify an actor ID`);
}

/**
 * Returns the ID of the cluster that the database at `path` was moved to. Returns null if it was
 * never moved or cannot be read.
 */
export function storedClusterId(path: string): number | null {
  return readPresent(path, (database) =>
    isCorrosionDatabase(database) ? readCorrosionClusterId(database) : readClusterId(database),
  );
}

/**
 * Returns the cluster ID that a database or backup was last used with. Returns null if none is
 * stored or the file cannot be read.
 */
export function lastClusterIdAt(path: string): number | null {
  return readPresent(path, (database) =>
    isCorrosionDatabase(database) ? readCorrosionClusterId(database) : lastClusterId(database),
  );
}

/**
 * Opens the database at `path` and returns the result of `read`. Returns null if the database is
 * missing or unreadable.
 */
function readPresent<Value>(
  path: string,
  read: (database: Database.Database) => Value,
): Value | null {
  if (!existsSync(path)) return null;
  let database: Database.Database | null = null;
  try {
    database = openSource(path);
    return read(database);
  } catch (error) {
    // A corrupt database must not prevent a restore.
    if (error instanceof PatinaError || error instanceof Database.SqliteError) return null;
    throw error;
  } finally {
    database?.close();
  }
}

export function readFacts(database: Database.Database): CopyFacts {
  const own = database.prepare(OWN_SITE).pluck().get();
  const isActor = own instanceof Uint8Array && own.length === 16;
  const statements = database.prepare(OWN_STATEMENTS).pluck().all().map(String);
  const heads = database
    .prepare<[], { actor_id: Uint8Array; head: bigint }>(
      "SELECT actor_id, head FROM __patina_heads",
    )
    .all()
    .map(({ actor_id, head }) => [actorIdFromBytes(actor_id), Number(head)] as const);
  return {
    actor: isActor ? actorIdFromBytes(own) : null,
    clusterId: readClusterId(database),
    schemaHash: createHash("sha256").update(statements.join("\n")).digest("hex"),
    heads: Object.fromEntries(heads),
  };
}

/**
 * Writes a compacted copy of the committed data, converting it to Patina's format if it is a
 * Corrosion database.
 */
function copyInto(source: string, target: string, progress?: Progress): void {
  const database = openSource(source);
  const isForeign = isCorrosionDatabase(database);
  try {
    progress?.step("checking", null);
    // A merged row may violate a CHECK constraint, which is not corruption.
    database.pragma("ignore_check_constraints = ON");
    const damage = database.prepare("PRAGMA quick_check(1)").pluck().get();
    if (damage !== "ok") throw adminError("BACKUP_SOURCE", `${source}: ${String(damage)}`);
    const pages = (name: string): number => Number(database.pragma(name, { simple: true }));
    const used = pages("page_count") - pages("freelist_count");
    progress?.step("copying", used * pages("page_size"), target);
    database.prepare("VACUUM INTO ?").run(target);
  } finally {
    database.close();
  }
  if (!isForeign) return;
  progress?.step("converting from Corrosion's format", null);
  edit(target, fromCorrosion);
}

/**
 * Throws `STORE_LOCKED` if a Corrosion agent has the database open. The agent does not use Patina's
 * lock file, so this tries an exclusive SQLite lock.
 */
function assertCorrosionStopped(path: string): void {
  if (readPresent(path, isCorrosionDatabase) !== true) return;
  const database = new Database(path, { timeout: 0 });
  try {
    database.pragma("locking_mode = EXCLUSIVE");
    database.exec("BEGIN EXCLUSIVE; ROLLBACK");
  } catch (error) {
    if (!sqliteCode(error).startsWith("SQLITE_BUSY")) throw error;
    const text = `${path} is open in another process; stop the Corrosion agent first`;
    throw storeError("STORE_LOCKED", text, { cause: error, details: { path } });
  } finally {
    database.close();
  }
}

/** Builds the error for a source database that does not exist. */
export function noDatabase(path: string): PatinaError {
  const text = `there is no database at ${path}; specify its config with --config, or the file with --db-path`;
  return adminError("BACKUP_SOURCE", text);
}

/**
 * Opens a database read-only and checks that it is a Patina or Corrosion database. Throws
 * `BACKUP_SOURCE` otherwise.
 */
export function openSource(path: string): Database.Database {
  if (!existsSync(path)) throw noDatabase(path);
  let database: Database.Database | null = null;
  try {
    database = new Database(path, { readonly: true, fileMustExist: true, timeout: BUSY_MS });
    const ours = database
      .prepare("SELECT count(*) FROM sqlite_master WHERE name IN (?, ?)")
      .pluck()
      .get("crsql_site_id", "__patina_versions");
    if (ours === 2 || (ours === 1 && isCorrosionDatabase(database))) return database;
  } catch (error) {
    database?.close();
    throw adminError("BACKUP_SOURCE", `${path}: ${errorText(error)}`, error);
  }
  database.close();
  throw adminError("BACKUP_SOURCE", `${path} is not a Patina or Corrosion database`);
}

/** Modifies a database copy in one transaction, and fsyncs it as a single file without a WAL. */
function edit(path: string, change: (database: Database.Database) => void): void {
  const database = new Database(path);
  try {
    database.defaultSafeIntegers(true);
    // No journal is needed, because an incomplete copy is discarded.
    database.pragma("journal_mode = OFF");
    database.pragma("synchronous = OFF");
    database.transaction(() => change(database))();
    database.pragma("incremental_vacuum");
  } finally {
    database.close();
  }
  fsyncPath(path);
}

/**
 * Turns the local actor into an ordinary remote actor and deletes the member list and local state.
 * The cluster ID is preserved.
 */
function stripIdentity(database: Database.Database): void {
  releaseOwnOrdinal(database);
  const clusterId = lastClusterId(database);
  database.exec("DELETE FROM __corro_members; DELETE FROM __patina_state;");
  database.exec("DROP TABLE IF EXISTS __patina_removed_rows");
  database.exec(DROP_EARLY_TABLES);
  if (clusterId !== null) rememberClusterId(database, clusterId);
}

/** Turns the local actor, if there is one, into an ordinary remote actor. */
export function releaseOwnOrdinal(database: Database.Database): void {
  if (database.prepare(OWN_SITE).get() === undefined) return;
  const { greatest } = database
    .prepare<[], { greatest: bigint }>("SELECT max(ordinal) AS greatest FROM crsql_site_id")
    .get() ?? { greatest: 0n };
  moveOrdinal(database, 0n, greatest + 1n);
}

/** Gives a copy that has no local actor its identity and a new database ID. */
export function assignIdentity(
  database: Database.Database,
  owner: { readonly actorId: ActorId; readonly clusterId: number | null },
): void {
  const { actorId, clusterId } = owner;
  const bytes = actorBytes(actorId);
  const ordinal = database
    .prepare<[Uint8Array], bigint>("SELECT ordinal FROM crsql_site_id WHERE site_id = ?")
    .pluck()
    .get(bytes);
  if (ordinal !== undefined) moveOrdinal(database, ordinal, 0n);
  else {
    database.prepare("INSERT INTO crsql_site_id (site_id, ordinal) VALUES (?, 0)").run(bytes);
  }
  writeState(database, "database_id", randomUUID());
  // The caller has already accepted the backup's cluster ID, so startup must not check it again.
  forgetClusterId(database);
  if (clusterId !== null) saveClusterId(database, clusterId);
}

function moveOrdinal(database: Database.Database, from: bigint, to: bigint): void {
  database.prepare("UPDATE crsql_site_id SET ordinal = ? WHERE ordinal = ?").run(to, from);
  database.prepare("UPDATE __patina_versions SET actor = ? WHERE actor = ?").run(to, from);
  for (const clock of clockTables(database)) {
    database.prepare(`UPDATE ${quoteName(clock)} SET site_id = ? WHERE site_id = ?`).run(to, from);
  }
}

const OWN_SITE = "SELECT site_id FROM crsql_site_id WHERE ordinal = 0";
/** Selects the CREATE statements of the tables and indexes that come from schema files. */
const OWN_STATEMENTS =
  "SELECT sql FROM sqlite_master WHERE type IN ('table', 'index') AND sql IS NOT NULL" +
  " AND tbl_name NOT GLOB '__*' AND tbl_name NOT GLOB 'crsql*' AND tbl_name NOT GLOB '*__crsql_*'" +
  " ORDER BY type, name";
/** SQLite busy timeout. A WAL checkpoint by the running replica can lock the file briefly. */
const BUSY_MS = 5_000;
