/**
 * Opens the store's database: acquires the lock, loads cr-sqlite, applies the pragmas, and sets up
 * the actor ID (this replica's identity) and the internal tables.
 *
 * The lock is an exclusive SQLite transaction on an empty lock file (`<path>.lock`), held for as
 * long as the store is open. The kernel releases it however the process exits, even on SIGKILL, so
 * there are no stale locks to detect by PID. Unlike a plain POSIX file lock, it also excludes other
 * threads of the same process, because SQLite tracks its locks within the process.
 */
import { randomUUID } from "node:crypto";
import { accessSync, chmodSync, chownSync, constants, existsSync } from "node:fs";
import { realpathSync, statSync } from "node:fs";
import Database from "better-sqlite3";
import { errorText, PatinaError } from "#base/errors.ts";
import { readBootId } from "#base/system-facts.ts";
import { hasTable } from "./sql/catalog.ts";
import { readState, writeState } from "./sql/state-table.ts";
import { unixMsToNtp64 } from "../core/hlc.ts";
import { actorIdFromBytes, actorIdToBytes } from "../core/wire/actor-id.ts";
import { checkClusterId } from "./cluster-id.ts";
import { sqliteCode, storeError, toFileError } from "./errors.ts";
import { renewIfRequested } from "./crsqlite/renew-identity.ts";
import { Run, type Synchronous } from "./merge/run-marks.ts";
import { SqlDeadline } from "./sql/sql-deadline.ts";
import { addSqlFunctions } from "./sql/sql-functions.ts";
import type { ActorId } from "../types.ts";
import { isCorrosionDatabase } from "../database/corrosion-format.ts";
import { collectIfRequested, type Collected } from "../database/tombstone-collection.ts";

/** Location, identity and durability settings of a database. */
export interface DatabaseOptions {
  /** Path of the database file. Its directory must already exist. */
  readonly path: string;
  /**
   * Unix group that is given read access to the database files. By default their permissions are
   * left unchanged.
   */
  readonly groupId?: number | undefined;
  /** Path of the cr-sqlite extension. */
  readonly extensionPath: string;
  /** Path of the SQLite extension that enforces SQL deadlines. */
  readonly deadlinePath: string;
  /**
   * Actor ID (replica identity) for a new database (random by default). For an existing database it
   * must match the stored ID.
   */
  readonly actorId?: ActorId;
  /** Cluster ID from the config. If omitted, the database's cluster ID is not checked. */
  readonly clusterId?: number;
  /**
   * Defaults to `normal`, with which commits survive a process crash but not necessarily a power
   * failure.
   */
  readonly synchronous?: Synchronous;
  /**
   * ID that changes on every reboot of the host, or null if unavailable. Defaults to the kernel's
   * boot ID.
   */
  readonly bootId?: string | null;
}

/** An open database and its identity. */
export interface OpenDatabase {
  readonly database: Database.Database;
  readonly actorId: ActorId;
  /** Unique ID of this database file. A restored copy must be assigned a new ID. */
  readonly databaseId: string;
  /**
   * Result of the purge of deleted rows (tombstone collection) that ran while the database was
   * being opened, or null if none ran.
   */
  readonly collected: Collected | null;
  /** Run marker, which detects whether this replica may have lost its own commits. */
  readonly run: Run;
  readonly deadline: SqlDeadline;
  /** Closes the database and releases the lock. */
  close(): void;
}

/**
 * Opens the database, creating it if necessary. Throws `STORE_LOCKED`, `STORE_EXTENSION`,
 * `STORE_IDENTITY`, `STORE_HORIZON`, `STORE_SCHEMA` (for a Corrosion database), `STORE_CORRUPT` or
 * `STORE_FULL`. Nothing is left open after a failure.
 */
export function openDatabase(options: DatabaseOptions): OpenDatabase {
  const lock = lockStore(options.path);
  let database: Database.Database | null = null;
  try {
    database = connect(options.path);
    rejectCorrosionDatabase(database, options.path);
    const renewedId = renewIfRequested(database, unixMsToNtp64(Date.now()));
    const actorId = ensureActorId(database, renewedId === null ? options.actorId : undefined);
    loadCrsqlite(database, options.extensionPath);
    const deadline = new SqlDeadline(database, options.deadlinePath);
    addSqlFunctions(database);
    configure(database);
    if (options.groupId !== undefined) grantGroupAccess(options.path, options.groupId);
    const { path, synchronous = "normal", bootId = readBootId() } = options;
    const had = hasOwnVersions(database, actorId) ? "some" : "none";
    const own = renewedId === null ? had : "renewed";
    const { clusterId = null } = options;
    const collected = collectIfRequested(database, options.path, clusterId ?? 0);
    if (clusterId !== null) checkClusterId(database, clusterId);
    const run = new Run(database, { path, synchronous, bootId }, own);
    const databaseId = ensureDatabaseId(database, run.needsVersionRecovery);
    const opened = database;
    const close = (): void => {
      if (opened.open) closeRun(run);
      closeAll(opened, lock);
    };
    return { database: opened, actorId, databaseId, collected, run, deadline, close };
  } catch (thrown) {
    if (database !== null) closeDatabase(database);
    lock.close();
    throw toFileError(thrown, options.path, "STORE_CORRUPT");
  }
}

/**
 * Returns the database's actor ID (replica identity), creating the database if it does not exist.
 * This lets credentials be issued to an actor before its first startup. It is safe to call while
 * the replica is running. Throws the same errors as `openDatabase`, except `STORE_LOCKED`.
 */
export function initActor(options: DatabaseOptions): ActorId {
  const present = existsSync(options.path) ? storedActor(options.path) : null;
  if (present !== null) return present;
  const opened = openDatabase(options);
  opened.close();
  return opened.actorId;
}

/**
 * Returns the actor ID (replica identity) stored in the existing database at `path`, or null if it
 * has none. Throws the same errors as `openDatabase`.
 */
export function storedActor(path: string): ActorId | null {
  let database: Database.Database | null = null;
  try {
    database = new Database(path, { readonly: true, timeout: BUSY_TIMEOUT_MS });
    return readActorId(database);
  } catch (thrown) {
    throw toFileError(thrown, path, "STORE_CORRUPT");
  } finally {
    database?.close();
  }
}

/**
 * Closes a connection that may have cr-sqlite loaded. SQLite does not close a connection that has
 * unfinalized statements, and better-sqlite3 does not report that failure, so the file would stay
 * open and its WAL would never be truncated.
 */
export function closeDatabase(database: Database.Database): void {
  // Redefining this function makes cr-sqlite finalize all its statements. `crsql_finalize()` leaks
  // the ones that compare equal values from two actors.
  database.function("crsql_db_version", () => null);
  database.close();
}

/**
 * Interrupts all SQLite work on this process's write connections to the database until they are
 * closed. A terminated thread only exits once it returns from native code.
 */
export function interruptWriters({ path, deadlinePath }: DatabaseOptions): void {
  const database = new Database(":memory:");
  try {
    database.loadExtension(deadlinePath);
    database.prepare("SELECT patina_interrupt(?)").get(realpathSync(path));
  } finally {
    database.close();
  }
}

/**
 * Acquires the exclusive database lock, creating the lock file if necessary. Close the returned
 * connection to release it. Throws `STORE_LOCKED` without waiting.
 */
export function lockStore(path: string): Database.Database {
  const lockPath = `${path}.lock`;
  let lock: Database.Database | null = null;
  try {
    lock = new Database(lockPath, { timeout: 0 });
    lock.exec("BEGIN EXCLUSIVE");
    return lock;
  } catch (thrown) {
    lock?.close();
    if (!sqliteCode(thrown).startsWith("SQLITE_BUSY"))
      throw toFileError(thrown, lockPath, "STORE_FULL");
    const message = `the database ${path} is in use by another running process (lock file: ${lockPath})`;
    throw storeError("STORE_LOCKED", message, { cause: thrown, details: { path } });
  }
}

function connect(path: string): Database.Database {
  const database = new Database(path, { timeout: BUSY_TIMEOUT_MS });
  try {
    database.defaultSafeIntegers(true);
    database.pragma("auto_vacuum = INCREMENTAL");
    database.pragma("journal_mode = WAL");
    database.pragma("synchronous = NORMAL");
    database.pragma(`journal_size_limit = ${WAL_BYTES_MAX}`);
    database.pragma("recursive_triggers = ON");
    database.pragma(`cache_size = -${CACHE_KIB}`);
    // SQLite scans an in-memory statement journal after every row that a trigger writes, which
    // makes an UPDATE of 100,000 rows take a minute. Use a file instead.
    // `scripts/setup/statement-journal.c` keeps the start of that file in memory.
    database.pragma(`temp_store = ${hasTemporaryFolder() ? "FILE" : "MEMORY"}`);
    return database;
  } catch (thrown) {
    database.close();
    throw thrown;
  }
}

/**
 * Returns true if one of the directories that SQLite tries for temporary files (see `os_unix.c`) is
 * writable.
 */
function hasTemporaryFolder(): boolean {
  const { SQLITE_TMPDIR, TMPDIR } = process.env;
  const candidates = [SQLITE_TMPDIR, TMPDIR, "/var/tmp", "/usr/tmp", "/tmp", "."];
  return candidates.some((folder) => {
    if (folder === undefined) return false;
    try {
      accessSync(folder, constants.W_OK | constants.X_OK);
      return statSync(folder).isDirectory();
    } catch {
      return false;
    }
  });
}

/**
 * Throws `STORE_SCHEMA` if the database belongs to Corrosion, before anything is written to it. A
 * reused Corrosion config points at such a database, whose clock tables look like Patina's but are
 * incompatible.
 */
export function rejectCorrosionDatabase(database: Database.Database, path: string): void {
  if (!isCorrosionDatabase(database)) return;
  throw storeError(
    "STORE_SCHEMA",
    `${path} is a Corrosion database; stop the Corrosion agent, then run \`patina restore` +
      ` ${path} --db-path ${path} --self-actor-id\` to convert it and keep its actor ID`,
  );
}

/**
 * Returns the stored actor ID (cr-sqlite's site ID), creating it for a new database. Must run
 * before cr-sqlite is loaded, because the extension reads the site ID only once, at load time, and
 * generates a random ID if there is none.
 */
function ensureActorId(database: Database.Database, configured: ActorId | undefined): ActorId {
  const present = readActorId(database);
  if (present !== null) {
    if (configured === undefined || configured === present) return present;
    throw storeError(
      "STORE_IDENTITY",
      `this database belongs to actor ${present}, but the configured actor is ${configured}`,
      {
        details: { present, configured },
      },
    );
  }
  const actorId = configured ?? randomUUID();
  const bytes = actorIdToBytes(actorId);
  if (bytes === null) throw storeError("STORE_IDENTITY", `${actorId} is not a UUID`);
  database.transaction(() => {
    database.exec(
      "CREATE TABLE crsql_site_id (site_id BLOB NOT NULL, ordinal INTEGER PRIMARY KEY);" +
        "CREATE UNIQUE INDEX crsql_site_id_site_id ON crsql_site_id (site_id);",
    );
    database.prepare("INSERT INTO crsql_site_id (site_id, ordinal) VALUES (?, 0)").run(bytes);
  })();
  return actorIdFromBytes(bytes);
}

/**
 * Returns the stored actor ID (replica identity), or null if the database does not have one yet.
 */
export function readActorId(database: Database.Database): ActorId | null {
  if (!hasTable(database, "crsql_site_id")) return null;
  const statement = database.prepare("SELECT site_id FROM crsql_site_id WHERE ordinal = 0").pluck();
  const bytes = statement.get();
  return bytes instanceof Uint8Array && bytes.length === 16 ? actorIdFromBytes(bytes) : null;
}

/** Loads cr-sqlite into a writable connection. Throws `STORE_EXTENSION`. */
export function loadCrsqlite(database: Database.Database, path: string): void {
  if (!existsSync(path)) {
    throw storeError("STORE_EXTENSION", `the cr-sqlite extension ${path} does not exist`);
  }
  try {
    database.loadExtension(path);
  } catch (thrown) {
    // cr-sqlite creates tables when it loads, and reports a full disk like any other failure.
    assertDiskSpace(database);
    const message = `the cr-sqlite extension ${path} cannot be loaded: ${errorText(thrown)}`;
    throw storeError("STORE_EXTENSION", message, { cause: thrown });
  }
}

/**
 * Checks for free disk space by writing a few pages and rolling back. Throws SQLite's error if the
 * disk is full.
 */
export function assertDiskSpace(database: Database.Database): void {
  // A tiny cache forces the pages to spill to the WAL even though the transaction never commits.
  database.pragma("cache_size = 8");
  database.exec("BEGIN");
  try {
    database.exec("CREATE TABLE __patina_room (filler)");
    database.exec(`INSERT INTO __patina_room VALUES (zeroblob(${SPACE_PROBE_BYTES}))`);
  } finally {
    if (database.inTransaction) database.exec("ROLLBACK");
    database.pragma(`cache_size = -${CACHE_KIB}`);
  }
}

function configure(database: Database.Database): void {
  // This setting persists in the database. Without it, some replicas miss a value when two replicas
  // write the same value concurrently.
  database.prepare("SELECT crsql_config_set('merge-equal-values', 1)").get();
  createInternalTables(database);
}

/** Creates the store's internal tables if they do not exist. */
export function createInternalTables(database: Database.Database): void {
  database.exec(INTERNAL_TABLES);
}

/**
 * Returns the database ID, generating a new ID if commits may have been lost. New commits would
 * reuse the lost `db_version` numbers, so every change stream reader has to start over.
 */
function ensureDatabaseId(database: Database.Database, needsVersionRecovery: boolean): string {
  if (needsVersionRecovery || readState(database, "database_id") === undefined)
    writeState(database, "database_id", randomUUID());
  return String(readState(database, "database_id"));
}

function hasOwnVersions(database: Database.Database, actorId: ActorId): boolean {
  const bytes = actorIdToBytes(actorId);
  const statement = database.prepare("SELECT 1 FROM __patina_heads WHERE actor_id = ?");
  return statement.get(bytes) !== undefined;
}

/**
 * Records a clean shutdown. Errors are ignored so that a full disk cannot prevent closing. Without
 * the record, the next startup treats this run as killed.
 */
function closeRun(run: Run): void {
  try {
    run.close();
  } catch (error) {
    if (!(error instanceof Error)) throw error;
  }
}

function closeAll(database: Database.Database, lock: Database.Database): void {
  if (database.open) closeDatabase(database);
  if (lock.open) lock.close();
}

/**
 * Grants the group read access to the database, the WAL and the WAL index, which all exist while
 * the database is open. SQLite copies the database's mode to the other two files, but copies its
 * group only when running as root. The files are changed by path, because closing any file
 * descriptor for them would release SQLite's POSIX locks.
 */
function grantGroupAccess(path: string, groupId: number): void {
  for (const file of [path, `${path}-wal`, `${path}-shm`]) {
    const { uid, gid, mode } = statSync(file);
    try {
      if (gid !== groupId) chownSync(file, uid, groupId);
      if ((mode & GROUP_READ) === 0) chmodSync(file, (mode & 0o777) | GROUP_READ);
    } catch (thrown) {
      const text = `db.group: cannot grant group ${groupId} read access to ${file}: ${errorText(thrown)}`;
      throw new PatinaError("CONFIG_INVALID", text, { cause: thrown });
    }
  }
}

const GROUP_READ = 0o040;
/** Maximum time to wait for an external process that is writing to the database file. */
const BUSY_TIMEOUT_MS = 5000;
/**
 * Size of SQLite's page cache. Merges into small databases were as fast with 16 MiB as with 64 MiB,
 * but larger databases may benefit from more.
 */
const CACHE_KIB = 24_576;
/**
 * Size to which the WAL is truncated when it is reset, after a slow reader such as a backup has
 * made it grow. Bulk writes produce about 40 MB between WAL checkpoints, which stays below this
 * limit and so avoids repeated truncation.
 */
const WAL_BYTES_MAX = 64 * 1024 * 1024;
/**
 * Size of the test write that checks for free disk space. Arbitrary, but larger than cr-sqlite's
 * initial tables.
 */
const SPACE_PROBE_BYTES = 262_144;

/**
 * Schema of the store's internal tables.
 *
 * `__patina_versions` is the version map, with one row for each version (one replica's transaction)
 * that has stored changes. `local` is cr-sqlite's `db_version` in this database, `actor` is the
 * ordinal in `crsql_site_id`, and `ts` is an NTP64 timestamp stored as a signed 64-bit integer.
 */
const INTERNAL_TABLES = `
CREATE TABLE IF NOT EXISTS __patina_state (key TEXT NOT NULL PRIMARY KEY, value) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS __patina_versions (
  local INTEGER PRIMARY KEY,
  actor INTEGER NOT NULL,
  version INTEGER NOT NULL,
  last_seq INTEGER NOT NULL,
  ts INTEGER NOT NULL
);
CREATE UNIQUE INDEX IF NOT EXISTS __patina_versions_actor ON __patina_versions (actor, version);
CREATE TABLE IF NOT EXISTS __patina_heads (
  actor_id BLOB NOT NULL PRIMARY KEY,
  head INTEGER NOT NULL
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS __corro_bookkeeping_gaps (
  actor_id BLOB NOT NULL,
  start INTEGER NOT NULL,
  "end" INTEGER NOT NULL,
  PRIMARY KEY (actor_id, start)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS __corro_seq_bookkeeping (
  site_id BLOB NOT NULL,
  db_version INTEGER NOT NULL,
  start_seq INTEGER NOT NULL,
  end_seq INTEGER NOT NULL,
  last_seq INTEGER NOT NULL,
  ts INTEGER NOT NULL,
  PRIMARY KEY (site_id, db_version, start_seq)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS __corro_buffered_changes (
  "table" TEXT NOT NULL,
  pk BLOB NOT NULL,
  cid TEXT NOT NULL,
  val ANY,
  col_version INTEGER NOT NULL,
  db_version INTEGER NOT NULL,
  site_id BLOB NOT NULL,
  seq INTEGER NOT NULL,
  cl INTEGER NOT NULL,
  PRIMARY KEY (site_id, db_version, seq, "table", pk, cid)
) WITHOUT ROWID, STRICT;
CREATE TABLE IF NOT EXISTS __corro_members (
  actor_id BLOB NOT NULL PRIMARY KEY,
  address TEXT NOT NULL,
  foca_state TEXT NOT NULL,
  rtt_min INTEGER,
  updated_at INTEGER NOT NULL DEFAULT 0
) WITHOUT ROWID;
`;
