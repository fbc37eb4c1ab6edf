/**
 * Locks a state directory with the file `supervisor.lock`, which holds the owner's PID and start
 * time and is written before anything else in the directory. A process that finds the lock of
 * another running process changes nothing. The owner also writes `supervisor.pid`, which holds only
 * the PID, for `kill` and for service managers, and records its build in `supervisor.json`.
 *
 * Unlike `flock`, a lock file survives the `execve` with which `patina run` becomes the supervisor.
 */
import {
  constants,
  copyFileSync,
  linkSync,
  mkdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import { writeAtomicallySync } from "#base/atomic-file.ts";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { objectWith, readStateFileSync } from "#base/state-file.ts";
import { probeProcess } from "#base/system-facts.ts";
import { installedBuild, type SupervisorBuild } from "./supervisor-build.ts";

/**
 * Claims the state directory for this process, and creates it if needed. Returns null on success,
 * or the PID of the process that owns it. Throws the system error if the directory is not writable.
 */
export function claimStateFolder(stateFolder: string): number | null {
  const file = lockFile(stateFolder);
  const own = `${file}.${process.pid}`;
  try {
    for (;;) {
      const owner = runningSupervisor(stateFolder);
      if (owner === process.pid) break;
      if (owner !== null) return owner;
      mkdirSync(stateFolder, { recursive: true });
      writeFileSync(own, lockContents(process.pid) ?? "");
      if (link(own, file)) break;
      removeStale(file);
    }
  } finally {
    rmSync(own, { force: true });
  }
  const pid = `${process.pid}\n`;
  if (read(pidFile(stateFolder)) !== pid) {
    writeAtomicallySync(pidFile(stateFolder), pid, { durable: false });
  }
  if (recordedBuild(stateFolder, process.pid) === null) {
    const record = JSON.stringify({ owner: lockContents(process.pid), ...installedBuild() });
    writeAtomicallySync(buildFile(stateFolder), `${record}\n`, { durable: false });
  }
  return null;
}

/** Returns the build of the running supervisor `pid`, or null if the record is missing. */
export function recordedBuild(stateFolder: string, pid: number): SupervisorBuild | null {
  const schema = objectWith<SupervisorBuild & { owner: string }>({
    owner: "string",
    version: "string",
    hash: "string",
  });
  const record = readStateFileSync(buildFile(stateFolder), schema, { onDamage: "ignore" });
  return record?.owner === lockContents(pid) ? record : null;
}

/** Returns the error message for a state directory that another process owns. */
export function inUseText(stateFolder: string, owner: number): string {
  return (
    `Patina is already running with the state directory ${stateFolder} (process ${owner}).` +
    " Stop it first, or apply a changed config with patina reload. To run a second" +
    " replica, give it a separate db.path and watchdog.state_folder"
  );
}

/** Like `claimStateFolder`, but only logs a disk error, which must not prevent serving. */
export function tryClaimStateFolder(stateFolder: string, log: Logger): number | null {
  try {
    return claimStateFolder(stateFolder);
  } catch (error) {
    const fields = { stateFolder, error: errorText(error) };
    log.warn?.(
      "supervisor-file-lost",
      "the PID file could not be written, so patina upgrade will not find this process",
      fields,
    );
    return null;
  }
}

/** Releases the state directory if this process owns it. */
export function releaseStateFolder(stateFolder: string): void {
  if (runningSupervisor(stateFolder) !== process.pid) return;
  rmSync(buildFile(stateFolder), { force: true });
  rmSync(pidFile(stateFolder), { force: true });
  rmSync(lockFile(stateFolder), { force: true });
}

/**
 * Returns the PID of the supervisor that owns the state directory, or null if none is running. A
 * stale lock may name a reused PID, so the process's start time is compared too.
 */
export function runningSupervisor(stateFolder: string): number | null {
  return liveOwner(lockFile(stateFolder));
}

/** Returns the PID in a lock file if that process is still running, and null otherwise. */
function liveOwner(file: string): number | null {
  const mark = read(file);
  const pid = Number(mark.split(" ", 1)[0]);
  if (!Number.isSafeInteger(pid) || probeProcess(pid) === "absent") return null;
  return lockContents(pid) === mark ? pid : null;
}

/**
 * Returns the lock file contents for a process: its PID and its start time in kernel ticks. Returns
 * null if the process has exited, even if it is still a zombie.
 */
function lockContents(pid: number): string | null {
  const stat = read(`/proc/${pid}/stat`);
  // The name in parentheses may contain any character. The start time is the 20th field after it.
  const fields = stat.slice(stat.lastIndexOf(")") + 2).split(" ");
  return stat === "" || fields[0] === "Z" ? null : `${pid} ${fields[19]}\n`;
}

/**
 * Removes a stale lock file. If another process has written a valid one in the meantime, that file
 * is restored.
 */
function removeStale(file: string): void {
  const renamed = `${file}.left-${process.pid}`;
  try {
    renameSync(file, renamed);
  } catch (error) {
    if (isMissing(error)) return;
    throw error;
  }
  const mark = read(renamed);
  if (lockContents(Number(mark.split(" ", 1)[0])) === mark) link(renamed, file);
  rmSync(renamed, { force: true });
}

/** Creates `to` from `from` exclusively. Returns false if `to` already exists. */
function link(from: string, to: string): boolean {
  for (const make of [linkSync, copyNew]) {
    try {
      make(from, to);
      return true;
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code === "EEXIST") return false;
      // Fall back to copying, because some file systems do not support hard links.
      if (make === copyNew) throw error;
    }
  }
  return false;
}

function copyNew(from: string, to: string): void {
  copyFileSync(from, to, constants.COPYFILE_EXCL);
}

/** Returns the file's contents, or an empty string if it does not exist. */
function read(file: string): string {
  try {
    return readFileSync(file, "utf8");
  } catch (error) {
    if (isMissing(error)) return "";
    throw error;
  }
}

function isMissing(error: unknown): boolean {
  // Reading from /proc fails with ESRCH if the process exits during the read.
  return ["ENOENT", "ESRCH"].includes((error as NodeJS.ErrnoException).code ?? "");
}

function pidFile(stateFolder: string): string {
  return join(stateFolder, "supervisor.pid");
}

function buildFile(stateFolder: string): string {
  return join(stateFolder, "supervisor.json");
}

function lockFile(stateFolder: string): string {
  return join(stateFolder, "supervisor.lock");
}
