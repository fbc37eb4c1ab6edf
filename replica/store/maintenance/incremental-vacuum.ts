/**
 * Incrementally returns free database pages to the file system.
 *
 * Some free pages are useful, because new rows reuse them. When they exceed a quarter of the file,
 * for example after an app with many machines is deleted, the file is shrunk until they make up an
 * eighth. The work is split into transactions of a few milliseconds, interleaved with other work.
 */
import type Database from "better-sqlite3";
import { isStorageFailure, toStoreError } from "../errors.ts";

/** Vacuums the database of one connection. Call `close` before closing the connection. */
export class IncrementalVacuum {
  readonly #database: Database.Database;
  readonly #free: Database.Statement<[], bigint>;
  readonly #all: Database.Statement<[], bigint>;
  #changes = CHECK_INTERVAL_CHANGES;
  #timer: NodeJS.Timeout | undefined;
  #isClosed = false;

  constructor(database: Database.Database) {
    this.#database = database;
    this.#free = database.prepare<[], bigint>("PRAGMA freelist_count").pluck();
    this.#all = database.prepare<[], bigint>("PRAGMA page_count").pluck();
  }

  get freePages(): number {
    return Number(this.#free.get() ?? 0n);
  }

  /**
   * Records that a transaction changed `changes` columns. Free pages are checked on the first call
   * and then periodically.
   */
  committed(changes: number): void {
    this.#changes += Math.max(1, changes);
    if (this.#changes < CHECK_INTERVAL_CHANGES || this.#timer !== undefined) return;
    this.#changes = 0;
    if (this.#freeShare() > SHARE_MAX) this.#schedule();
  }

  /** Stops vacuuming. Idempotent. */
  close(): void {
    this.#isClosed = true;
    clearTimeout(this.#timer);
  }

  /**
   * Returns the fraction of pages that are free, or 0 if there are too few to be worth reclaiming.
   */
  #freeShare(): number {
    const free = this.freePages;
    return free < PAGES_MIN ? 0 : free / Number(this.#all.get() ?? 1n);
  }

  #schedule(): void {
    this.#timer = setTimeout(() => {
      this.#timer = undefined;
      if (this.#isClosed) return;
      if (!this.#database.inTransaction && !this.#shorten()) return;
      if (this.#freeShare() > SHARE_KEPT) this.#schedule();
    }, PAUSE_MS).unref();
  }

  /**
   * Reclaims one slice of pages. Returns false on a storage failure, which the next commit will
   * report.
   */
  #shorten(): boolean {
    try {
      this.#database.exec(`PRAGMA incremental_vacuum(${SLICE_PAGES})`);
      return true;
    } catch (thrown) {
      if (!isStorageFailure(toStoreError(thrown, "STORE_SQL"))) throw thrown;
      return false;
    }
  }
}

/**
 * Fraction of free pages above which vacuuming starts. Below it, the pages are likely to be reused
 * soon.
 */
const SHARE_MAX = 0.25;
const SHARE_KEPT = 0.125;
/** Minimum number of free pages worth reclaiming (4 MiB). */
const PAGES_MIN = 1_000;
/** Number of pages reclaimed per slice, which takes about 2 ms. */
const SLICE_PAGES = 128;
/**
 * Pause between slices. A million free pages take two minutes, and the thread is free for most of
 * that time.
 */
const PAUSE_MS = 15;
/**
 * Number of changed columns between checks of the free page count. The WAL size is checked at the
 * same interval.
 */
const CHECK_INTERVAL_CHANGES = 1_000;
