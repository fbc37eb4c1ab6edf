/**
 * Schedules WAL checkpoints so that they do not stall commits.
 *
 * By default SQLite checkpoints inside the commit that pushes the WAL over its threshold, and
 * blocks on fsync there: 30 ms for a 4 MB WAL and 250 ms for 40 MB. Replicas that receive the same
 * changes all stall at the same moment. This module first fsyncs the WAL on Node's thread pool
 * while commits continue, so the WAL checkpoint that follows has little left to wait for. A small
 * WAL is normally best, because its pages are reused while still cached. Bulk writes, which rewrite
 * the same pages repeatedly, are faster with a large WAL.
 *
 * A dedicated checkpoint thread with its own connection does not work. Under steady writes it never
 * catches up completely, so the WAL is never reset and keeps growing. In that design the p99
 * latency of update notifications was 487 ms instead of 46 ms.
 */
import { closeSync, fdatasync, openSync } from "node:fs";
import type Database from "better-sqlite3";
import { isStorageFailure, toStoreError } from "../errors.ts";

/** WAL checkpoint counters since startup. */
export interface WalCheckpointStats {
  /**
   * Completed WAL checkpoints, including those that an active reader prevented from copying every
   * page.
   */
  readonly done: number;
  /**
   * WAL checkpoints that failed with a storage error. The pages stay in the WAL until the next
   * attempt.
   */
  readonly failed: number;
}

/** Schedules the WAL checkpoints of one connection. Call `close` before closing the connection. */
export class WalCheckpointer {
  readonly #read: Database.Statement<[], WalState>;
  readonly #checkpoint: Database.Statement<[], WalState>;
  readonly #log: number;
  readonly stats: { done: number; failed: number } = { done: 0, failed: 0 };
  /** Number of commits and changed columns since the WAL size was last checked. */
  #commits = 0;
  #changes = 0;
  #isFlushing = false;
  #isClosed = false;

  constructor(database: Database.Database, path: string) {
    // The first read creates the WAL file, which then exists for as long as the connection is open.
    database.prepare("SELECT count(*) FROM sqlite_schema").get();
    this.#log = openSync(`${path}-wal`, "r");
    this.#read = database.prepare<[], WalState>("PRAGMA wal_checkpoint(NOOP)");
    this.#checkpoint = database.prepare<[], WalState>("PRAGMA wal_checkpoint(PASSIVE)");
    // Fallback for a caller that never yields to the event loop.
    database.pragma(`wal_autocheckpoint = ${PAGES_MAX}`);
  }

  /**
   * Records that a transaction changed `changes` columns, and starts a WAL checkpoint if one is
   * due.
   */
  committed(changes: number): void {
    this.#commits += 1;
    this.#changes += changes;
    if (this.#commits < CHECK_INTERVAL_COMMITS && this.#changes < CHECK_INTERVAL_CHANGES) return;
    const isBulk = this.#changes / this.#commits >= BULK_CHANGES;
    this.#commits = 0;
    this.#changes = 0;
    if (this.#isFlushing || pagesOf(this.#read.get()) < (isBulk ? BULK_PAGES : PAGES)) return;
    this.#isFlushing = true;
    // An fsync error is ignored here, because the WAL checkpoint will hit the same error.
    fdatasync(this.#log, () => this.#flushed());
  }

  /** Stops checkpointing and releases the WAL file descriptor. Idempotent. */
  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    if (!this.#isFlushing) closeSync(this.#log);
  }

  #flushed(): void {
    this.#isFlushing = false;
    if (this.#isClosed) return closeSync(this.#log);
    try {
      this.#checkpoint.get();
      this.stats.done += 1;
    } catch (thrown) {
      if (!isStorageFailure(toStoreError(thrown, "STORE_SQL"))) throw thrown;
      this.stats.failed += 1;
    }
  }
}

/** Result row of `PRAGMA wal_checkpoint`. */
interface WalState {
  readonly busy: bigint;
  /** Number of pages in the WAL, or -1 if there is no WAL. */
  readonly log: bigint;
  readonly checkpointed: bigint;
}

/** Returns the number of WAL pages that have not been copied to the database file yet. */
function pagesOf(state: WalState | undefined): number {
  return state === undefined ? 0 : Number(state.log - state.checkpointed);
}

/**
 * WAL size that triggers a checkpoint (about 16 MB). With SQLite's default of 1,000 pages,
 * checkpoints were a tenth of all work at 100 versions/s.
 */
const PAGES = 4_000;
/**
 * WAL size that triggers a checkpoint during bulk writes (about 40 MB). Bulk merges measured 10 to
 * 20% faster than with `PAGES`.
 */
const BULK_PAGES = 10_000;
/** Threshold for SQLite's automatic WAL checkpoint, set to twice the bulk threshold. */
const PAGES_MAX = 20_000;
/**
 * Average number of changed columns per transaction at which writes are treated as bulk. It is more
 * than a machine with all its services and checks has.
 */
const BULK_CHANGES = 500;
/**
 * Number of commits between checks of the WAL size. A check costs about 5 us, and this many
 * single-row commits write about 300 pages.
 */
const CHECK_INTERVAL_COMMITS = 32;
const CHECK_INTERVAL_CHANGES = 1_000;
