/**
 * Fsyncs the WAL before this replica confirms an API write, or sends peers anything that depends on a
 * local commit.
 *
 * With `synchronous = NORMAL`, a power failure can lose the most recent commits. Suppose version 8
 * overwrites all of version 7, we report 7 to a peer as empty, and then lose 8. Version 7's values
 * are current here again, but the peer does not have them.
 *
 * To prevent this, a sync response waits for an fsync if there has been a local commit since the
 * last one. That costs at most one fsync per commit, and none while no peer is syncing. The fsync
 * runs on Node's thread pool, so it does not block writes or merges.
 *
 * After a failed fsync, Linux marks the unwritten pages as clean, so the next one succeeds without
 * writing them. Recovery would stop at that gap in the WAL, and lose all later commits too. Nothing is
 * therefore durable again until the WAL has been copied to the database and truncated.
 */
import { closeSync, fdatasync, openSync } from "node:fs";
import type Database from "better-sqlite3";
import { errorText } from "#base/errors.ts";
import { storeError } from "../errors.ts";

interface WalFsyncOptions {
  /** Disables the extra fsyncs. Set this when SQLite already fsyncs every commit. */
  readonly isOff: boolean;
  /** Copies the WAL to the database, fsyncs that, and empties the WAL. Throws if it cannot. */
  readonly truncate: () => void;
  /** Returns the number of rows that the connection has changed since it was opened. */
  readonly countChanges: () => number;
  /** The fsync function to use. Defaults to `fs.fdatasync`. */
  readonly sync?: (file: number, done: (error: Error | null) => void) => void;
}

/** Fsyncs the WAL of one connection on demand. Call `close` before closing the connection. */
export class WalFsync {
  readonly #path: string;
  readonly #log: number;
  readonly #options: WalFsyncOptions;
  /** Number of fsyncs since startup. */
  syncs = 0;
  /** Number of local commits so far, and how many of them are durable. */
  #commits = 0;
  #synced = 0;
  /** The result of `countChanges` at the last call of `whenAllSynced`. */
  #changes = -1;
  #isSyncing = false;
  #mayHaveGap = false;
  #isClosed = false;
  #waiting: Waiting[] = [];

  /** The WAL of the database at `path` must already exist. `WalCheckpointer` creates it. */
  constructor(path: string, options: WalFsyncOptions) {
    this.#path = `${path}-wal`;
    this.#log = openSync(this.#path, "r");
    this.#options = options;
  }

  committed(): void {
    if (!this.#options.isOff) this.#commits += 1;
  }

  /**
   * Calls `done` once all local commits so far are durable, synchronously if they already are.
   * Passes an error if the fsync fails.
   */
  whenSynced(done: (error: Error | null) => void): void {
    if (this.#synced === this.#commits) return done(null);
    this.#waiting.push({ commits: this.#commits, done });
    this.#sync();
  }

  /**
   * Like `whenSynced`, but also covers merges and local tables. An API write may create no version because it
   * changes only a local table, or because a merge has just stored the same value.
   */
  whenAllSynced(done: (error: Error | null) => void): void {
    const changes = this.#options.countChanges();
    if (changes !== this.#changes) this.committed();
    this.#changes = changes;
    this.whenSynced(done);
  }

  /** Stops syncing and drops pending callbacks without calling them. Idempotent. */
  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#waiting = [];
    if (!this.#isSyncing) closeSync(this.#log);
  }

  #sync(): void {
    if (this.#isSyncing) return;
    this.#isSyncing = true;
    this.syncs += 1;
    const commits = this.#commits;
    const sync = this.#options.sync ?? fdatasync;
    sync(this.#log, (error) => {
      this.#isSyncing = false;
      if (this.#isClosed) return closeSync(this.#log);
      if (error !== null) this.#mayHaveGap = true;
      const failure = error === null ? this.#closeGap() : this.#failureOf(error);
      if (failure === null) this.#synced = commits;
      const answered = this.#waiting.filter((waiting) => waiting.commits <= commits);
      this.#waiting = this.#waiting.filter((waiting) => waiting.commits > commits);
      for (const { done } of answered) done(failure);
      if (this.#waiting.length > 0) this.#sync();
    });
  }

  #closeGap(): Error | null {
    try {
      if (this.#mayHaveGap) this.#options.truncate();
    } catch (thrown) {
      return this.#failureOf(thrown);
    }
    this.#mayHaveGap = false;
    return null;
  }

  #failureOf(cause: unknown): Error {
    const text = `${this.#path} cannot be written to the disk: ${errorText(cause)}`;
    return storeError("STORE_FULL", text, { cause });
  }
}

export function openWalFsync(
  database: Database.Database,
  { path, synchronous }: { readonly path: string; readonly synchronous?: string },
): WalFsync {
  const totalChanges = database.prepare("SELECT total_changes()").pluck();
  return new WalFsync(path, {
    isOff: synchronous === "full",
    truncate: () => truncateWal(database),
    countChanges: () => Number(totalChanges.get()),
  });
}

/** Implements `WalFsyncOptions.truncate`, without waiting for readers. */
export function truncateWal(database: Database.Database): void {
  const timeoutMs = Number(database.pragma("busy_timeout", { simple: true }));
  database.pragma("busy_timeout = 0");
  try {
    const isBusy = Number(database.pragma("wal_checkpoint(TRUNCATE)", { simple: true })) !== 0;
    if (isBusy)
      throw new Error("an earlier fsync has failed, and a running query delays the repair");
  } finally {
    database.pragma(`busy_timeout = ${timeoutMs}`);
  }
}

interface Waiting {
  readonly commits: number;
  readonly done: (error: Error | null) => void;
}
