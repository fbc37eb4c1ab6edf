// @ts-check
/**
 * An inter-process lock, so that concurrent setups do the work only once.
 *
 * The lock is a file that is created atomically: it is written under a temporary name and then
 * hard-linked, which fails if the lock exists. It records the owner's PID, start time and host.
 *
 * A lock whose owner has exited is stale, and the next process removes it. Removal happens under a
 * second lock, because otherwise a slow process could delete a lock that a faster one has just
 * acquired. An owner on another host cannot be looked up, so every owner refreshes the file's
 * modification time, and a remote lock that is not refreshed is stale.
 */
import { linkSync, readFileSync, statSync, unlinkSync, utimesSync, writeFileSync } from "node:fs";
import { hostname } from "node:os";
import { dirname } from "node:path";
import { makeFolder } from "./folders.js";
import { SetupError } from "./report.js";

/**
 * Runs `work` while holding the lock.
 * @template T
 * @param {string} path The lock file. Its directory is created if necessary.
 * @param {(ownerPid: number) => void} onWait Called once if another process holds the lock.
 * @param {() => Promise<T>} work
 * @returns {Promise<T>} Rejects with SetupError if the lock's directory is not writable.
 */
export async function withLock(path, onWait, work) {
  try {
    makeFolder(dirname(path));
    await acquire(path, onWait);
  } catch (cause) {
    const { message } = /** @type {Error} */ (cause);
    throw new SetupError(
      `the cache directory is not writable (${message}). Set XDG_CACHE_HOME to a writable` +
        " directory.",
      { cause },
    );
  }
  held.add(path);
  const refresh = setInterval(() => touch(path), REFRESH_PERIOD_MS);
  try {
    return await work();
  } finally {
    clearInterval(refresh);
    release(path);
  }
}

/** Releases all locks held by this process, before it exits on a signal. */
export function releaseAll() {
  for (const path of held) release(path);
}

/** Locks this process holds. @type {Set<string>} */
const held = new Set();

/**
 * @param {string} path
 * @param {(ownerPid: number) => void} onWait
 */
async function acquire(path, onWait) {
  for (let attempt = 0; ; attempt += 1) {
    if (tryCreate(path)) return;
    const owner = readOwner(path);
    if (owner === null) continue; // The lock was released between the two calls.
    if (isStale(path, owner)) {
      await removeStale(path, owner);
      continue;
    }
    if (attempt === 0) onWait(owner.pid);
    await new Promise((wake) => setTimeout(wake, POLL_PERIOD_MS));
  }
}

/** @param {string} path */
function tryCreate(path) {
  const aside = `${path}.${process.pid}`;
  writeFileSync(aside, JSON.stringify(self()));
  try {
    linkSync(aside, path);
    return true;
  } catch (error) {
    if (/** @type {NodeJS.ErrnoException} */ (error).code === "EEXIST") return false;
    throw error;
  } finally {
    unlinkSync(aside);
  }
}

/**
 * @typedef {object} Owner
 * @property {number} pid
 * @property {string} startTime An opaque value from the OS, used only for comparison.
 * @property {string} host
 */

/** @param {string} path @returns {Owner | null} Null if the lock file does not exist. */
function readOwner(path) {
  try {
    return JSON.parse(readFileSync(path, "utf8"));
  } catch (error) {
    if (/** @type {NodeJS.ErrnoException} */ (error).code === "ENOENT") return null;
    // The file is invalid, perhaps truncated by a full disk. Report an owner that is always stale.
    return { pid: 0, startTime: "", host: hostname() };
  }
}

/** @param {string} path @param {Owner} owner */
function isStale(path, owner) {
  if (owner.host === hostname()) {
    const startTime = processStartTime(owner.pid);
    return startTime === null || startTime !== owner.startTime;
  }
  try {
    return Math.abs(Date.now() - statSync(path).mtimeMs) > STALE_AFTER_MS;
  } catch {
    return false;
  }
}

/** @param {string} path @param {Owner} owner */
async function removeStale(path, owner) {
  await withLock(
    `${path}.removal`,
    () => {},
    async () => {
      const present = readOwner(path);
      if (present !== null && JSON.stringify(present) === JSON.stringify(owner)) unlinkSync(path);
    },
  );
}

/** @param {string} path */
function release(path) {
  held.delete(path);
  const owner = readOwner(path);
  if (owner === null || JSON.stringify(owner) !== JSON.stringify(self())) return;
  unlinkSync(path);
}

/** @param {string} path */
function touch(path) {
  try {
    const now = new Date();
    utimesSync(path, now, now);
  } catch {
    // The lock file was deleted. That is safe, because the results are renamed into place
    // atomically.
  }
}

/** @returns {Owner} */
function self() {
  selfOwner ??= {
    pid: process.pid,
    startTime: processStartTime(process.pid) ?? "",
    host: hostname(),
  };
  return selfOwner;
}

/** @type {Owner | null} */
let selfOwner = null;

/**
 * Returns a process's start time, or null if it does not exist. The PID alone does not identify a
 * process, because it can be reused after a reboot.
 * @param {number} pid
 */
function processStartTime(pid) {
  if (pid <= 0) return null;
  try {
    const stat = readFileSync(`/proc/${pid}/stat`, "latin1");
    // The command name in parentheses may contain spaces. The start time, field 22, is the 20th
    // field after it.
    const fields = stat.slice(stat.lastIndexOf(")") + 2).split(" ");
    if (fields[0] === "Z") return null;
    return fields[19] ?? null;
  } catch {
    return null;
  }
}

/**
 * Interval between attempts to acquire the lock, short compared with a build that takes seconds.
 */
const POLL_PERIOD_MS = 100;

const REFRESH_PERIOD_MS = 5_000;

/** Age at which a remote lock is stale. It allows for many late refreshes on a busy host. */
const STALE_AFTER_MS = 12 * REFRESH_PERIOD_MS;
