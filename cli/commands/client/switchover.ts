/**
 * Switches a host to a different database, whether or not a replica is running.
 *
 * For a running replica, the staged database is tied to one upgrade, and only the process started
 * by that upgrade may open it. If the upgrade is rejected, rolled back or interrupted, the staged
 * files are removed.
 */
import { randomUUID } from "node:crypto";
import { constants } from "node:os";
import { PatinaError } from "#base/errors.ts";
import { lockStore } from "#replica/store/database.ts";
import { beginStage, clearStage } from "#replica/database/staged-database.ts";
import { runningOn, upgrade } from "../run/upgrade.ts";
import { print, remark } from "../../terminal/output.ts";
import { configFileOf, type GlobalOptions } from "./targets.ts";

interface Staging<T> {
  /** Prepares the files that the next process will open. */
  stage(): T | Promise<T>;
  /** Removes any staged files that `clearStage` does not remove. */
  rollBack?(): void;
}

/**
 * Stages the new database and upgrades the running process so that its successor opens it. If no
 * process is running, the next startup opens it.
 *
 * Rejects with `STORE_LOCKED` or with any error from `stage` or `upgrade`, and leaves nothing
 * staged in that case.
 */
export async function switchOver<T>(
  path: string,
  options: GlobalOptions,
  staging: Staging<T>,
): Promise<T> {
  const isLive = runningOn(path, options) !== null;
  // Fail if a process with a different config owns the database. It would pick up the staged files
  // at its next restart.
  if (!isLive) lockStore(path).close();
  const upgradeId = isLive ? randomUUID() : null;
  beginStage(path, upgradeId);
  const rollBack = (): void => {
    staging.rollBack?.();
    clearStage(path);
  };
  try {
    // If this command is killed here, nothing is staged yet. The next attempt removes its temporary
    // files.
    const made = await staging.stage();
    if (upgradeId === null) {
      print("no replica is running; the change takes effect at the next startup");
      return made;
    }
    const stop = onInterrupt(rollBack);
    try {
      // Pass only the config file, because the process keeps the flags it was started with.
      await upgrade({ config: configFileOf(options) }, upgradeId);
    } finally {
      stop();
    }
    return made;
  } catch (error) {
    rollBack();
    throw upgradeId === null ? error : withOfflineHint(error);
  }
}

/**
 * Adds the offline procedure to an upgrade error, because an edge that cannot serve cannot hand
 * over to a new process either.
 */
function withOfflineHint(error: unknown): unknown {
  const isOfUpgrade = error instanceof PatinaError && /^(?:UPGRADE|SUPERVISOR)_/.test(error.code);
  if (!isOfUpgrade) return error;
  const text = `${error.message}\nnothing was changed; stop Patina, run this command again, then start Patina`;
  return new PatinaError(error.code, text, { cause: error });
}

/**
 * Runs `undo` and exits on SIGINT, SIGTERM or SIGHUP. Returns a function that removes the handlers.
 */
function onInterrupt(undo: () => void): () => void {
  const end = (signal: NodeJS.Signals): never => {
    try {
      undo();
    } catch (error) {
      // `STORE_LOCKED` means that the new process is already opening the staged database.
      if (!(error instanceof PatinaError) || error.code !== "STORE_LOCKED") throw error;
      remark("patina: interrupted too late to cancel; the change is being applied");
    }
    process.exit(128 + constants.signals[signal]);
  };
  const signals = ["SIGINT", "SIGTERM", "SIGHUP"] as const;
  for (const signal of signals) process.once(signal, end);
  return () => {
    for (const signal of signals) process.off(signal, end);
  };
}
