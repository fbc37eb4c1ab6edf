/**
 * Shared helpers for the store's tests: temporary databases, small schemas, and functions that
 * exchange versions between stores without a network.
 */
import { mkdtempSync, rmSync, statfsSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Prng } from "#base/prng.ts";
import { crsqlitePath, sqlDeadlinePath } from "#scripts/setup/paths.js";
import type { ActorId, Changeset, SqlValue, Statement, VersionRange } from "../types.ts";
import type { OutcomeRecord } from "./merge/apply.ts";
import type { SchemaFile } from "./schema/schema-files.ts";
import { quoteName } from "./sql/sql-text.ts";
import type { StoreOptions } from "./store.ts";
import { Store } from "./store.ts";

/** A temporary directory for test databases. `remove` closes its stores and deletes it. */
export class StoreFolder {
  readonly path = mkdtempSync(join(memoryFolder(), "patina-store-"));
  readonly #stores: Store[] = [];

  /** Returns the options for a database in this directory. */
  options(name: string, changes: Partial<StoreOptions> = {}): StoreOptions {
    return {
      path: join(this.path, `${name}.db`),
      extensionPath: crsqlitePath(),
      deadlinePath: sqlDeadlinePath(),
      nodeId: name,
      schemaFiles: SMALL_SCHEMA,
      ...changes,
    };
  }

  /** Opens a store on the calling thread, without a worker. */
  open(name: string, changes: Partial<StoreOptions> = {}): Store {
    let nowMs = 0;
    let wallMs = 1_750_000_000_000;
    const clocks = { nowMs: () => (nowMs += 0.001), wallMs: () => (wallMs += 1000) };
    const store = new Store(this.options(name, changes), clocks);
    this.#stores.push(store);
    return store;
  }

  /** Closes all open stores and deletes the directory. */
  remove(): void {
    for (const store of this.#stores) store.close();
    rmSync(this.path, { recursive: true, force: true });
  }
}

/** Runs one statement as one transaction. */
export function write(store: Store, sql: string, ...params: SqlValue[]): Changeset[] {
  return writeAll(store, [{ sql, params }]);
}

/**
 * Runs the statements as one transaction. Returns the changesets of the resulting version, or an
 * empty array if nothing changed.
 */
export function writeAll(store: Store, statements: readonly Statement[]): Changeset[] {
  return [...(store.transact(statements, TS).commit?.changesets ?? [])];
}

/** Applies all the changesets, in as many batches as the store needs. */
export function apply(store: Store, changesets: readonly Changeset[]): OutcomeRecord[] {
  const job = { changesets, outcomes: [] as OutcomeRecord[] };
  while (job.outcomes.length < changesets.length) store.applySlice(job, 10);
  return job.outcomes;
}

/**
 * Returns the sync response that `store` would send to a peer that requests these versions in full.
 */
export function serve(
  store: Store,
  actorId: ActorId,
  versions: VersionRange,
  chunkBytes = 8192,
): Changeset[] {
  return store.server.read({ actorId, need: { kind: "full", versions }, chunkBytes });
}

/** Applies every version that `source` has to `target`. */
export function copyAll(source: Store, target: Store): void {
  for (const actorId of source.ledger.bookkeeping.actors()) {
    const versions = { start: 1, end: source.ledger.bookkeeping.head(actorId) };
    apply(target, serve(source, actorId, versions));
  }
}

/** Parameters for `pullVersions`. */
export interface Pull {
  readonly reader: Store;
  readonly peers: readonly Store[];
  readonly prng: Prng;
  /** If true, pull every missing version. If false, randomly skip versions and chunks. */
  readonly isThorough: boolean;
}

/**
 * Applies versions that `reader` lacks in random order, splitting some into chunks. Returns the
 * changesets and their outcomes.
 */
export function pullVersions({ reader, peers, prng, isThorough }: Pull): {
  readonly changesets: readonly Changeset[];
  readonly outcomes: readonly OutcomeRecord[];
} {
  const wanted: Changeset[] = [];
  for (const peer of peers) {
    if (peer === reader) continue;
    for (const actorId of peer.ledger.bookkeeping.actors()) {
      if (actorId === reader.actorId) continue;
      for (let version = 1; version <= peer.ledger.bookkeeping.head(actorId); version += 1) {
        const versions = { start: version, end: version };
        if (reader.ledger.bookkeeping.contains(actorId, versions)) continue;
        if (!isThorough && prng.below(4) > 0) continue;
        const chunkBytes = prng.below(3) === 0 ? 40 : 8192;
        const chunks = serve(peer, actorId, versions, chunkBytes);
        wanted.push(...chunks.filter(() => isThorough || prng.below(4) > 0));
      }
    }
  }
  const changesets = prng.shuffle(wanted);
  return { changesets, outcomes: apply(reader, changesets) };
}

/** Returns true if the store has every version that `writers` have written. */
export function isComplete(store: Store, writers: readonly Store[]): boolean {
  return writers.every((writer) => {
    const head = writer.ledger.bookkeeping.head(writer.actorId);
    return head === 0 || store.ledger.bookkeeping.contains(writer.actorId, { start: 1, end: head });
  });
}

/** Returns a random transaction on a tiny key space, so that concurrent writers conflict. */
export function contendedWrites(prng: Prng): Statement[] {
  const id = pick(prng, ["x", "y"]);
  const value = BigInt(prng.below(3));
  const text = pick(prng, ["", "m", "n"]);
  const key = BigInt(prng.below(2));
  const choices = [
    {
      sql: `INSERT INTO t VALUES (?, ?, ?)
        ON CONFLICT DO UPDATE SET a = excluded.a, b = excluded.b`,
      params: [id, value, text],
    },
    { sql: "UPDATE t SET a = ? WHERE id = ?", params: [value, id] },
    { sql: "UPDATE t SET b = ? WHERE id = ?", params: [text, id] },
    { sql: "DELETE FROM t WHERE id = ?", params: [id] },
    { sql: "REPLACE INTO t VALUES (?, ?, ?)", params: [id, value, text] },
    { sql: "INSERT OR IGNORE INTO k VALUES (?)", params: [id] },
    { sql: "DELETE FROM k WHERE id = ?", params: [id] },
    {
      sql: "INSERT INTO p VALUES (?, ?, 1.5) ON CONFLICT DO UPDATE SET v = v + 1",
      params: [key, id],
    },
    { sql: "DELETE FROM p WHERE x = ?", params: [key] },
  ];
  const count = 1 + prng.below(3);
  return Array.from({ length: count }, () => pick(prng, choices));
}

/** Returns a random element of a non-empty array. */
export function pick<Item>(prng: Prng, items: readonly Item[]): Item {
  const item = prng.pick(items);
  if (item === undefined) throw new Error("cannot pick from an empty array");
  return item;
}

/** Returns all rows of the tables in `SMALL_SCHEMA`. */
export function tablesOf(store: Store): unknown[] {
  const orders = ["t ORDER BY id", "k ORDER BY id", "p ORDER BY x, y"];
  return orders.map((order) => rowsOf(store, `SELECT * FROM ${order}`));
}

/** Runs a query on the store's own connection and returns its rows. */
export function rowsOf(store: Store, sql: string): unknown[] {
  return store.databaseForTests.prepare(sql).raw().all();
}

/**
 * Dumps everything that a merge writes: the rows, cr-sqlite's clock and primary key tables, the
 * version map and the version bookkeeping.
 */
export function storedState(store: Store): Record<string, unknown[]> {
  const state: Record<string, unknown[]> = {
    changes: rowsOf(
      store,
      'SELECT "table", hex(pk), cid, val, col_version, db_version, hex(site_id), cl, seq' +
        " FROM crsql_changes ORDER BY db_version, seq, cid",
    ),
    dbVersion: rowsOf(store, "SELECT crsql_db_version(), crsql_next_db_version()"),
  };
  const names = rowsOf(
    store,
    "SELECT name FROM sqlite_master WHERE type = 'table' AND name NOT LIKE 'sqlite\\_%' ESCAPE '\\'" +
      " AND name <> '__patina_state'",
  );
  for (const [name] of names as [string][]) {
    state[name] = rowsOf(store, `SELECT * FROM ${quoteName(name)}`);
  }
  return state;
}

/**
 * Returns a RAM-backed directory if it has enough free space, otherwise the system's temporary
 * directory. Tests that open hundreds of stores are disk-bound without it.
 */
function memoryFolder(): string {
  try {
    const { bavail, bsize } = statfsSync(MEMORY_FOLDER);
    return bavail * bsize > MEMORY_BYTES ? MEMORY_FOLDER : tmpdir();
  } catch {
    // `/dev/shm` exists only on Linux.
    return tmpdir();
  }
}

const MEMORY_FOLDER = "/dev/shm";
/** Minimum free space in `/dev/shm`. Containers default to 64 MiB, which one large WAL can fill. */
const MEMORY_BYTES = 1024 ** 3;

/** NTP64 timestamp of every test transaction (2025-06-15). */
export const TS = 0x684ee18000000000n;

/**
 * One table for each shape that merges handle differently: with value columns, with only a key, and
 * with a composite key.
 */
export const SMALL_SCHEMA: readonly SchemaFile[] = [
  {
    name: "small.sql",
    text: `
CREATE TABLE t (id TEXT NOT NULL PRIMARY KEY, a, b TEXT NOT NULL DEFAULT '');
CREATE TABLE k (id TEXT NOT NULL PRIMARY KEY);
CREATE TABLE p (x INTEGER NOT NULL, y TEXT NOT NULL, v REAL, PRIMARY KEY (x, y));
`,
  },
];

/**
 * Returns a test actor ID. A higher index gives a higher ID in the order that merges use to break
 * ties.
 */
export function actor(index: number): ActorId {
  return `0000000${index}-0000-4000-8000-000000000000`;
}
