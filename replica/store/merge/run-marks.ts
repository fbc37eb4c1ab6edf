/**
 * Detects at startup whether this replica may have lost its own versions (commits) after peers
 * received them.
 *
 * With `synchronous = NORMAL`, a commit survives a process crash but not a power failure. A
 * database restored from a copy is also older than what peers have seen. If the replica simply
 * continued numbering, it would reuse a version number, and peers that have the first version would
 * never request the second. To detect this, every run fsyncs two markers before it writes anything
 * else: one in the database, and one in a side file (`<path>.run`) that is not part of a database
 * copy.
 *
 * State found at the next startup, and whether recovering those versions from peers is needed:
 * - No marker and no local versions: no, this is a new database.
 * - A new actor ID was just assigned: no, the ID has not published anything.
 * - A marker is missing, or the two are from different runs: yes, this is another file or an old
 *   copy.
 * - The side file is marked closed but the database is marked open: yes, this copy was made during
 *   that run.
 * - Both markers are from the same run, which closed cleanly: no.
 * - Marked open, with `synchronous = FULL`: no, every commit was fsynced.
 * - Marked open, and the host has not rebooted: no, only the process was killed.
 * - Marked open, and the host has rebooted or its boot ID is unavailable: yes.
 *
 * Having no local versions is not enough to skip recovery, because the first versions may be the
 * lost ones.
 *
 * One case is not detected: the database and its side file are copied during a run, that same run
 * is killed, and both files are restored before the host reboots.
 */
import { randomUUID } from "node:crypto";
import { readFileSync } from "node:fs";
import type Database from "better-sqlite3";
import { writeAtomicallySync } from "#base/atomic-file.ts";
import { tryParseJson } from "#base/text/json.ts";
import { deleteState, readState, writeState } from "../sql/state-table.ts";
import { toFileError } from "../errors.ts";

/**
 * Durability of a commit. `normal` survives a process crash, and `full` also survives a power
 * failure.
 */
export type Synchronous = "normal" | "full";

interface RunOptions {
  /** Path of the database. */
  readonly path: string;
  readonly synchronous: Synchronous;
  /** ID that changes on every reboot of the host, or null if unavailable. */
  readonly bootId: string | null;
}

/**
 * Whether the database has no commits written under its own actor ID (replica identity), has some,
 * or has just been given a new actor ID.
 */
type OwnHistory = "none" | "some" | "renewed";

/** The marker of a process run, which detects lost commits, stored in the database. */
interface Mark {
  readonly run: string;
  readonly bootId: string | null;
  readonly synchronous: Synchronous;
  readonly isClosed: boolean;
}

interface SidecarMark {
  readonly isClosed: boolean;
  /** ID of the current run. During startup the previous run's ID is also listed. */
  readonly runs: readonly string[];
}

/**
 * Writes the markers for one run of the replica, from which the next startup detects lost commits.
 * Call `close` before closing the database to record a clean shutdown.
 */
export class Run {
  /**
   * True if this replica may have lost its own versions. Persists across restarts until `finishRecovery` is
   * called.
   */
  readonly needsVersionRecovery: boolean;
  /** True if the previous run did not shut down cleanly. */
  readonly hadUncleanShutdown: boolean;
  readonly #database: Database.Database;
  readonly #options: RunOptions;
  readonly #mark: Mark;

  /** Throws `STORE_FULL` if the markers cannot be written. */
  constructor(database: Database.Database, options: RunOptions, own: OwnHistory) {
    const { path, bootId, synchronous } = options;
    this.#database = database;
    this.#options = options;
    const before = readMark(database);
    const sidecar = readSidecar(path);
    this.hadUncleanShutdown = before !== null && !before.isClosed;
    const isNew = own === "renewed" || (own === "none" && before === null);
    this.needsVersionRecovery =
      !isNew &&
      (readState(database, RECOVERY_PENDING) !== undefined ||
        mayHaveLostCommits({ before, sidecar, bootId }));
    this.#mark = { run: randomUUID(), bootId, synchronous, isClosed: false };
    const { run } = this.#mark;
    writeSidecar(path, { isClosed: false, runs: before === null ? [run] : [run, before.run] });
    this.#save(this.#mark, () => {
      if (this.needsVersionRecovery) writeState(database, RECOVERY_PENDING, "yes");
    });
    writeSidecar(path, { isClosed: false, runs: [run] });
  }

  /**
   * Records that the recovery of lost commits from peers has finished. Must run inside a
   * transaction.
   */
  finishRecovery(): void {
    deleteState(this.#database, RECOVERY_PENDING);
  }

  close(): void {
    const { path } = this.#options;
    this.#save({ ...this.#mark, isClosed: true }, () => undefined);
    writeSidecar(path, { isClosed: true, runs: [this.#mark.run] });
  }

  /** Writes the marker and fsyncs the commit, regardless of the `synchronous` setting. */
  #save(mark: Mark, also: () => void): void {
    const database = this.#database;
    database.pragma("synchronous = FULL");
    try {
      database.transaction(() => {
        writeState(database, RUN, JSON.stringify(mark));
        also();
      })();
    } finally {
      database.pragma(`synchronous = ${this.#options.synchronous.toUpperCase()}`);
    }
  }
}

/**
 * Marks a database that another program closed as up to date, so that opening it does not start the
 * recovery of lost commits from peers. Call this inside a transaction, before moving the file to
 * `path`.
 */
export function markUpToDate(database: Database.Database, path: string): void {
  const run = randomUUID();
  const mark: Mark = { run, bootId: null, synchronous: "normal", isClosed: true };
  writeState(database, RUN, JSON.stringify(mark));
  writeSidecar(path, { isClosed: true, runs: [run] });
}

/** Returns whether the last run closed the database at `path`, and the file has not been replaced since. */
export function wasClosedCleanly(database: Database.Database, path: string): boolean {
  const before = readMark(database);
  if (before?.isClosed !== true || readState(database, RECOVERY_PENDING) !== undefined)
    return false;
  return !mayHaveLostCommits({ before, sidecar: readSidecar(path), bootId: null });
}

function mayHaveLostCommits(found: {
  readonly before: Mark | null;
  readonly sidecar: SidecarMark | null;
  readonly bootId: string | null;
}): boolean {
  const { before, sidecar, bootId } = found;
  if (before === null || sidecar === null || !sidecar.runs.includes(before.run)) return true;
  if (before.isClosed) return false;
  if (sidecar.isClosed) return true;
  if (before.synchronous === "full") return false;
  return bootId === null || before.bootId !== bootId;
}

function readMark(database: Database.Database): Mark | null {
  const text = readState(database, RUN);
  if (typeof text !== "string") return null;
  // A marker that was modified externally is treated as missing.
  return (tryParseJson(text) as Mark | undefined) ?? null;
}

function sidecarPath(path: string): string {
  return `${path}.run`;
}

function readSidecar(path: string): SidecarMark | null {
  let text: string;
  try {
    text = readFileSync(sidecarPath(path), "utf8");
  } catch (error) {
    // A missing or unreadable `.run` file cannot confirm that the database is up to date.
    if (error instanceof Error) return null;
    throw error;
  }
  const [state, ...runs] = text.trim().split(" ");
  return { isClosed: state === "closed", runs };
}

/** Atomically replaces and fsyncs the `.run` file next to the database. Throws `STORE_FULL`. */
function writeSidecar(path: string, mark: SidecarMark): void {
  const target = sidecarPath(path);
  const text = `${mark.isClosed ? "closed" : "open"} ${mark.runs.join(" ")}\n`;
  try {
    writeAtomicallySync(target, text, { durable: true });
  } catch (error) {
    throw toFileError(error, target, "STORE_FULL");
  }
}

/** Keys in `__patina_state`. */
const RUN = "run";
const RECOVERY_PENDING = "own_versions_in_doubt";
