/**
 * The local state that protects a database that is empty or an old copy. It is stored in
 * `__patina_state`, which backups omit, and in the tables below.
 */
import type Database from "better-sqlite3";
import { deleteState, writeState } from "../sql/state-table.ts";
import type { Incomplete, StoredCompleteness } from "../../core/recovery/completeness.ts";

/**
 * Determines what happens to early writes, which a replica accepts before it has caught up with a peer.
 * - `replay`: the database was empty, restored or an old copy, so they are repeated after catching up.
 * - `tentative`: they are recorded, but repeated only if a peer shows that the database is an old copy.
 * - `standalone`: the replica has run without gossip, and has not met a peer since.
 * - `none`: they are not recorded.
 */
type EarlyMode = "replay" | "tentative" | "standalone" | "none";

interface HistoryValues {
  /** An `Incomplete` record as JSON. It is absent if the database is complete. */
  readonly incomplete: string;
  /** `ReusedVersions` as JSON. Present until they have been republished. */
  readonly reused_versions: string;
  /** The timestamp, in decimal, at which the current run has started. */
  readonly early_started_at: string;
  /** Present while later local versions are withheld from peers. */
  readonly shared_head: number;
  readonly early_writes: EarlyMode;
  /** The timestamp, in decimal, since which peers may have seen the early writes of the current run. */
  readonly early_shared_at: string;
  /** The actor ID that this database had when it turned out to be an old copy. */
  readonly former_actor: string;
  /** The actor ID with which the database has started empty. Present until it has caught up. */
  readonly joining_actor: string;
  /** Present while the current run withholds its versions because they are blind. See `BlindRows`. */
  readonly is_blind: 1;
  /** Present if the next run continues the previous one, which has ended during a join from a snapshot. */
  readonly early_resumes: 1;
  /** Number of attempts to install a snapshot. */
  readonly snapshot_installs: number;
}

export function readHistory<Key extends keyof HistoryValues>(
  database: Database.Database,
  key: Key,
): HistoryValues[Key] | undefined {
  const statement = database.prepare("SELECT value FROM __patina_state WHERE key = ?");
  return statement.pluck().safeIntegers(false).get(key) as HistoryValues[Key] | undefined;
}

/** Writes a value, or removes it if it is undefined. */
export function writeHistory<Key extends keyof HistoryValues>(
  database: Database.Database,
  key: Key,
  value: HistoryValues[Key] | undefined,
): void {
  if (value === undefined) deleteState(database, key);
  else writeState(database, key, value);
}

export function readCompleteness(database: Database.Database): StoredCompleteness {
  return {
    incomplete: JSON.parse(readHistory(database, "incomplete") ?? "null"),
    reused: JSON.parse(readHistory(database, "reused_versions") ?? "null"),
  };
}

export function saveCompleteness(database: Database.Database, record: Incomplete | null): void {
  writeHistory(database, "incomplete", record === null ? undefined : JSON.stringify(record));
}

/**
 * `__patina_early_objects` lists the objects of early API writes, and `__patina_early_versions` the local
 * `db_version` of each early SQL transaction. Their values are saved only when an older change is about to
 * be merged into them: in the column `saved`, and in `__patina_early_values`. `shared_at` is set for the
 * writes of earlier runs: to the time since which peers can have seen them, or, if this database has not sent
 * them, to the negated start time of their run.
 */
const EARLY_TABLES = `
CREATE TABLE IF NOT EXISTS __patina_early_objects (
  kind TEXT NOT NULL,
  id TEXT NOT NULL,
  write TEXT NOT NULL,
  saved TEXT,
  shared_at TEXT,
  UNIQUE (kind, id)
);
CREATE INDEX IF NOT EXISTS __patina_early_saved ON __patina_early_objects (kind)
  WHERE saved IS NOT NULL;
CREATE TABLE IF NOT EXISTS __patina_early_versions (local INTEGER PRIMARY KEY, shared_at TEXT);
CREATE TABLE IF NOT EXISTS __patina_early_values (
  "table" TEXT NOT NULL,
  pk BLOB NOT NULL,
  cid TEXT NOT NULL,
  val ANY,
  PRIMARY KEY ("table", pk, cid)
) WITHOUT ROWID, STRICT;
`;

/** Creates the tables of early writes, and adds the column that Patina 0.3 does not have. */
export function createEarlyTables(database: Database.Database): void {
  database.exec(EARLY_TABLES);
  const find =
    "SELECT 1 FROM pragma_table_info('__patina_early_versions') WHERE name = 'is_upsert'";
  if (database.prepare(find).get() === undefined)
    database.exec("ALTER TABLE __patina_early_versions ADD COLUMN is_upsert INTEGER");
}

/** Returns whether the change that is being applied supersedes an early write with this `shared_at`. */
export type Supersedes = (sharedAt: string | null) => boolean;

/** Sets `shared_at` for the writes of the run that has ended. */
export function markEarlierWrites(database: Database.Database): void {
  const sharedAt = readHistory(database, "early_shared_at");
  const unsent = `-${readHistory(database, "early_started_at") ?? 1}`;
  const where = `shared_at IS NULL${sharedAt === undefined ? "" : ` OR ${IS_UNSENT}`}`;
  for (const table of JOURNALS)
    database.prepare(`UPDATE ${table} SET shared_at = ? WHERE ${where}`).run(sharedAt ?? unsent);
  writeHistory(database, "early_shared_at", undefined);
}

/**
 * Keeps the list of early writes, but not their saved values. This database may be copied from now on, so
 * every change that was made since the start of a write's run must supersede that write.
 */
export function makeTentative(database: Database.Database): void {
  writeHistory(database, "early_writes", "tentative");
  writeHistory(database, "joining_actor", undefined);
  writeHistory(database, "early_shared_at", readHistory(database, "early_started_at"));
  markCopiedWrites(database);
  database.exec(
    "UPDATE __patina_early_objects SET saved = NULL WHERE saved IS NOT NULL;" +
      " DELETE FROM __patina_early_values",
  );
}

/** Treats the unsent writes of earlier runs as sent, because another copy may have sent them. */
export function markCopiedWrites(database: Database.Database): void {
  for (const table of JOURNALS)
    database.exec(`UPDATE ${table} SET shared_at = substr(shared_at, 2) WHERE ${IS_UNSENT}`);
}

const JOURNALS = ["__patina_early_objects", "__patina_early_versions"];
const IS_UNSENT = "shared_at LIKE '-%'";
const NAMES = ["objects", "versions", "values"].map((name) => `__patina_early_${name}`);
export const CLEAR_EARLY_TABLES = NAMES.map((name) => `DELETE FROM ${name};`).join("");
/** A new write would be added to these records, and would make their old changes count as new ones. */
export const CLEAR_CUMULATIVE_WRITES =
  "DELETE FROM __patina_early_objects WHERE kind IN ('patch', 'blockList')";
/** Backups omit the tables, because they describe one host's writes. */
export const DROP_EARLY_TABLES = NAMES.map((name) => `DROP TABLE IF EXISTS ${name};`).join("");
