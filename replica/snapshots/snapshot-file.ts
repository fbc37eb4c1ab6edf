/**
 * Creates the file that a peer sends as a snapshot, and prepares a received one for its new replica. Both
 * take seconds per gigabyte, so they run in a child process.
 */
import { rmSync } from "node:fs";
import Database from "better-sqlite3";
import { packCheckpoint } from "../checkpoints/checkpoint-file.ts";
import type { Manifest } from "../checkpoints/manifest.ts";
import type { Lineage } from "../core/collection/lineage.ts";
import { assignIdentity, openSource, readFacts, releaseOwnOrdinal } from "../database/backup.ts";
import { readCrrTables } from "../store/crsqlite/crr-tables.ts";
import { renewTriggers } from "../store/crsqlite/crr-triggers.ts";
import { closeDatabase, createInternalTables, loadCrsqlite } from "../store/database.ts";
import {
  firstUndeclared,
  isSnapshotTable,
  readColumnsByTable,
  tableNames,
  type ColumnsByTable,
} from "../store/snapshot/snapshot-tables.ts";
import { quoteName } from "../store/sql/sql-text.ts";
import { Store, type StoreOptions } from "../store/store.ts";
import type { ActorId } from "../types.ts";

export interface CreateJob {
  /** The replica's database, which stays in use. */
  readonly source: string;
  readonly target: string;
  readonly clusterId: number;
}

export interface PrepareJob {
  /** The options of the receiver's store, with the path of the received file. */
  readonly store: StoreOptions & { readonly actorId: ActorId };
  readonly tables: ColumnsByTable;
  readonly lineage: Lineage;
}

/**
 * Writes a snapshot in the format of a checkpoint. `onStart` is called once the database has been copied and
 * the file starts to grow. The caller must delete the files after a failure.
 */
export async function createSnapshot(
  { source, target, clusterId }: CreateJob,
  onStart?: (provisional: Manifest) => void,
): Promise<Manifest> {
  const copy = `${target}.db`;
  const taken = new Date().toISOString();
  const original = openSource(source);
  try {
    // The copy is temporary, so it needs no fsync.
    original.pragma("synchronous = OFF");
    // This reads one state of the source without blocking its writer, and omits its free pages.
    original.prepare("VACUUM INTO ?").run(copy);
  } finally {
    original.close();
  }
  const database = new Database(copy);
  let facts: ReturnType<typeof readFacts>;
  try {
    configureScratch(database);
    facts = readFacts(database);
    // Otherwise the pages of a dropped table would keep its rows.
    database.pragma("secure_delete = ON");
    database.transaction(() => {
      for (const { type, name } of unlistedObjects(database))
        database.exec(`DROP ${type} IF EXISTS ${quoteName(name)}`);
      releaseOwnOrdinal(database);
    })();
  } finally {
    database.close();
  }
  const manifest = await packCheckpoint({
    database: copy,
    target,
    facts: { ...facts, clusterId, taken },
    onStart,
  });
  rmSync(copy);
  return manifest;
}

/** Checks a received database, and gives it the receiver's identity and schema. Throws if it is unusable. */
export function prepareSnapshot({ store: options, tables, lineage }: PrepareJob): void {
  const database = new Database(options.path, { fileMustExist: true });
  try {
    configureScratch(database);
    checkContents(database, tables);
    createInternalTables(database);
    database.transaction(() =>
      assignIdentity(database, { actorId: options.actorId, clusterId: null }),
    )();
    loadCrsqlite(database, options.extensionPath);
    for (const { name } of readCrrTables(database).values())
      renewTriggers(database, name, options.extensionPath);
  } finally {
    closeDatabase(database);
  }
  const store = new Store(options, { nowMs: () => performance.now(), wallMs: () => Date.now() });
  try {
    store.collector.addLineage(lineage);
  } finally {
    store.close();
  }
}

function checkContents(database: Database.Database, declared: ColumnsByTable): void {
  const [unlisted] = unlistedObjects(database);
  if (unlisted !== undefined)
    throw new Error(`it contains the ${unlisted.type} ${unlisted.name}, which no snapshot has`);
  const damage = database.pragma("quick_check(1)", { simple: true });
  if (damage !== "ok") throw new Error(`it is damaged: ${String(damage)}`);
  const undeclared = firstUndeclared(readColumnsByTable(database), declared);
  if (undeclared !== null) throw new Error(`this host's schema lacks ${undeclared}`);
}

/** Returns what must not be in a snapshot. A trigger or a view could run the sender's SQL on the receiver. */
function unlistedObjects(database: Database.Database): { type: string; name: string }[] {
  const tables = tableNames(database);
  return database
    .prepare<[], { type: string; name: string; rootpage: bigint }>(
      "SELECT type, name, rootpage FROM sqlite_master WHERE type <> 'index'",
    )
    .all()
    .filter(({ type, name, rootpage }) => {
      const isPlainTable = type === "table" && rootpage > 0n;
      return !isPlainTable || !isSnapshotTable(name, tables);
    });
}

function configureScratch(database: Database.Database): void {
  database.defaultSafeIntegers(true);
  // An incomplete file is discarded.
  database.pragma("journal_mode = OFF");
  database.pragma("synchronous = OFF");
  database.pragma(`mmap_size = ${MAPPED_BYTES}`);
  // A merged row may violate a constraint, which is not damage.
  database.pragma("ignore_check_constraints = ON");
  database.pragma("foreign_keys = OFF");
}

/** Scanning a mapped file needs no system call per page. SQLite maps no more than this. */
const MAPPED_BYTES = 2 ** 31;
