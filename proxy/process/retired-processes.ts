/**
 * Records the edge processes that serve requests beside the active one: those that an upgrade has
 * replaced, and a standby that has accepted connections during a stall. Such a process has no replica
 * and at best follows the saved table, so it may miss a cordon (a machine being closed to new
 * requests), and it does not report its requests. The active process therefore confirms no machine's drain until
 * it has exited.
 *
 * Each process has a file in the state directory, which is named after its PID and contains the
 * monotonic time of the mark. The reader removes the files of processes that have exited, and ignores
 * its own, which remains after a rollback or a standby's promotion.
 */
import { mkdir, readdir, readFile, rm, stat, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { serialTask } from "#base/serial-task.ts";
import { probeProcess } from "#base/system-facts.ts";
import { sharedNowMs } from "../threads/shared-clock.ts";

/**
 * Marks this process as serving without a replica, or renews the mark. A failure is logged, because it
 * must not prevent an upgrade.
 */
export async function markRetired(stateFolder: string, log: Logger): Promise<void> {
  const directory = join(stateFolder, DIRECTORY);
  try {
    await mkdir(directory, { recursive: true });
    await writeFile(join(directory, String(process.pid)), String(Math.round(sharedNowMs())));
    // The files of earlier processes would pile up on an edge that no drain polls.
    await removeStale(directory, Infinity);
  } catch (error) {
    const text = `a machine drain may miss the requests of this process: ${errorText(error)}`;
    log.warn?.("retired-process-not-recorded", text);
  }
}

/**
 * Returns a function that checks whether a replaced process may still be running. Concurrent calls share
 * their file operations, which would otherwise fill libuv's pool while the disk is stalled.
 */
export function createRetiredCheck(
  stateFolder: string,
  drainTimeoutMs: number,
): () => Promise<boolean> {
  let mayBeRunning = true;
  const check = serialTask(async () => {
    mayBeRunning = await hasRetiredProcess(stateFolder, drainTimeoutMs);
  });
  return () => check().then(() => mayBeRunning);
}

/** Returns a function that reports the longest time for which any machine is known to have been idle. */
export function createIdleLimit(
  mayBeServing: () => Promise<boolean>,
  nowMs: () => number,
): () => Promise<number> {
  let wasServing = false;
  let servedMs = -Infinity;
  return async () => {
    const isServing = await mayBeServing();
    // A process that was running at the previous check may have exited only just now.
    if (isServing || wasServing) servedMs = nowMs();
    wasServing = isServing;
    return Math.floor(nowMs() - servedMs);
  };
}

/** Also returns true if the directory is unreadable. */
async function hasRetiredProcess(stateFolder: string, drainTimeoutMs: number): Promise<boolean> {
  try {
    return (await removeStale(join(stateFolder, DIRECTORY), drainTimeoutMs + UPGRADE_MS_MAX)) > 0;
  } catch (error) {
    return (error as NodeJS.ErrnoException).code !== "ENOENT";
  }
}

/** Removes the files of processes that have exited, and returns how many other processes are running. */
async function removeStale(directory: string, ageMsMax: number): Promise<number> {
  let remaining = 0;
  for (const name of await readdir(directory)) {
    if (Number(name) === process.pid) continue;
    const file = join(directory, name);
    const ageMs = await ageOf(file).catch((error: NodeJS.ErrnoException) =>
      error.code === "ENOENT" ? Infinity : Promise.reject(error),
    );
    // An old file's PID may belong to an unrelated process. The age can be negative after a reboot.
    const isRecent = Math.abs(ageMs) < ageMsMax;
    if (isRecent && isRunning(Number(name))) remaining += 1;
    else await rm(file, { force: true });
  }
  return remaining;
}

/** A file is empty while it is being written, or if the disk is full. Only the wall clock then shows its age. */
async function ageOf(file: string): Promise<number> {
  const text = await readFile(file, "utf8");
  return text === "" ? Date.now() - (await stat(file)).mtimeMs : sharedNowMs() - Number(text);
}

/** Another user's process can only have reused the PID. */
function isRunning(pid: number): boolean {
  return probeProcess(pid) === "own";
}

const DIRECTORY = "retired";
/** Time allowed for the steps of an upgrade before the drain, and for the exit after it. */
const UPGRADE_MS_MAX = 120_000;
