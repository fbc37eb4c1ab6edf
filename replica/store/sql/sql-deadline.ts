/**
 * Interrupts SQL on a connection when its deadline passes.
 *
 * better-sqlite3 blocks while SQLite runs, so only another thread can interrupt it. That thread
 * belongs to a SQLite extension built during setup (`scripts/setup/sql-deadline.c`). An interrupt hits
 * whichever statement runs next, so the deadline must be cleared before a statement that has to
 * succeed, such as COMMIT or ROLLBACK.
 */
import { existsSync } from "node:fs";
import type Database from "better-sqlite3";
import { errorText, type PatinaError } from "#base/errors.ts";
import { sqliteCode, storeError } from "../errors.ts";

/** Controls the deadline of one connection. Only one deadline can be active at a time. */
export class SqlDeadline {
  readonly #set: Database.Statement<[bigint]>;

  /** Loads the extension at `path` into the connection. Throws `STORE_EXTENSION`. */
  constructor(database: Database.Database, path: string) {
    loadDeadlineExtension(database, path);
    try {
      this.#set = database.prepare<[bigint]>("SELECT patina_deadline(?)").pluck();
    } catch (thrown) {
      throw extensionError(path, errorText(thrown), thrown);
    }
  }

  /**
   * Starts a deadline of `ms` milliseconds, which must be positive. Once it passes, SQL is
   * interrupted repeatedly until `lift` is called.
   */
  start(ms: number): void {
    this.#set.get(BigInt(Math.max(1, Math.ceil(ms))));
  }

  /**
   * Clears the deadline and returns true if it had passed. No other statement may be active on the
   * connection, because SQLite keeps interrupting all statements until the last one finishes.
   */
  lift(): boolean {
    for (let tries = 1; ; tries += 1) {
      try {
        // The result is a number or a bigint, depending on the connection's settings.
        return Number(this.#set.get(0n)) === 1;
      } catch (thrown) {
        // The deadline interrupted this statement itself. Retry, since the next interrupt is a
        // timer tick away.
        if (!isInterrupt(thrown) || tries === LIFT_TRIES) throw thrown;
      }
    }
  }

  /**
   * Runs `work` with a time limit of `ms` milliseconds, or without one if `ms` is 0. Throws
   * `STORE_TIMEOUT` if the deadline passed, even if `work` succeeded. The caller must then roll
   * back the transaction, unless SQLite already has.
   */
  limit<Value>(what: string, ms: number, work: () => Value): Value {
    if (ms === 0) return work();
    this.start(ms);
    let value: Value;
    try {
      value = work();
    } catch (thrown) {
      if (this.lift()) throw timeoutError(what, ms, thrown);
      throw thrown;
    }
    if (this.lift()) throw timeoutError(what, ms);
    return value;
  }
}

/** Loads the extension at `path` into a connection. Throws `STORE_EXTENSION`. */
export function loadDeadlineExtension(database: Database.Database, path: string): void {
  // SQLite would try other file names, and report those in its error.
  if (!existsSync(path)) throw extensionError(path, "it does not exist");
  try {
    database.loadExtension(path);
  } catch (thrown) {
    throw extensionError(path, errorText(thrown), thrown);
  }
}

/** Returns true if the error is `SQLITE_INTERRUPT`. */
export function isInterrupt(thrown: unknown): boolean {
  return sqliteCode(thrown) === "SQLITE_INTERRUPT";
}

/**
 * Builds a `STORE_TIMEOUT` error. The message starts with SQLite's "interrupted", which Corrosion
 * clients expect.
 */
export function timeoutError(what: string, ms: number, cause?: unknown): PatinaError {
  return storeError("STORE_TIMEOUT", `interrupted: ${what} took longer than ${ms} ms`, { cause });
}

function extensionError(path: string, why: string, cause?: unknown): PatinaError {
  const message = `the SQL deadline extension ${path} cannot be loaded: ${why}`;
  return storeError("STORE_EXTENSION", message, { cause });
}

/**
 * Maximum number of attempts to clear a deadline. An attempt fails only if a 10 ms timer tick falls
 * between the call and its first step.
 */
const LIFT_TRIES = 10;
