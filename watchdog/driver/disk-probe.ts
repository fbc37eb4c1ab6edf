/**
 * Detects a stalled, full or read-only disk by writing a small file on libuv's pool.
 *
 * The probe also shows whether a late thread is waiting for the disk. The kernel reports such a wait as
 * uninterruptible, but not on every file system, and not while SQLite waits for another thread's write.
 */
import { constants } from "node:fs";
import { type FileHandle, open, rm, statfs } from "node:fs/promises";
import { join } from "node:path";
import { clearCondition, raiseCondition } from "#model/conditions/conditions.ts";
import type { Logger } from "#base/logger.ts";
import type { ThreadTimes } from "../core/silence-clock.ts";
import { type DiskFault, type DiskState, diskFaultText } from "../disk-state.ts";
import { isAsleepWithoutLock } from "./proc-facts.ts";

export class DiskProbe {
  readonly #state: DiskState;
  readonly #log: Logger;
  /** The write in progress. Its age is counted in ticks, so that a paused process reports no stall. */
  #pending: { readonly directory: string; readonly sinceMs: number; ageMs: number } | null = null;
  #idleMs = 0;
  #slowAtMs = -Infinity;

  constructor(state: DiskState, log: Logger) {
    this.#state = state;
    this.#log = log;
  }

  /** Advances the probe's timers. Call it every `periodMs`. */
  tick(periodMs: number): void {
    const pending = this.#pending;
    if (pending === null) {
      this.#idleMs += periodMs;
      if (this.#idleMs >= (this.#state.fault === null ? PERIOD_MS : FAULT_PERIOD_MS))
        void this.#probe();
    } else if ((pending.ageMs += periodMs) >= STALLED_MS) {
      this.#report({ kind: "stalled", directory: pending.directory });
    }
  }

  /**
   * Returns the times of a late thread, with the state `disk` if the disk explains its sleep. A thread that
   * serves requests shares no lock with one that uses the disk, so its wait for a lock is never excused.
   */
  explain(
    times: ThreadTimes | null,
    thread: { readonly id: number; readonly servesRequests: boolean },
  ): ThreadTimes | null {
    if (times === null || times.state === "runnable") return times;
    if (this.#pending === null) void this.#probe();
    const nowMs = performance.now();
    const isSlow =
      nowMs - (this.#pending?.sinceMs ?? nowMs) >= SLOW_MS ||
      nowMs - this.#slowAtMs < SLOW_MEMORY_MS;
    if (!isSlow) return times;
    const excusesLocks = !thread.servesRequests && this.#state.fault?.kind === "stalled";
    return excusesLocks || isAsleepWithoutLock(process.pid, thread.id)
      ? { ...times, state: "disk" }
      : times;
  }

  /** Probes one directory at a time, so that a stalled disk occupies one thread of the pool. */
  async #probe(): Promise<void> {
    let fault: DiskFault | null = null;
    for (const directory of this.#state.directories) {
      const sinceMs = performance.now();
      this.#pending = { directory, sinceMs, ageMs: 0 };
      const kind = await probeDirectory(directory);
      if (performance.now() - sinceMs >= SLOW_MS) this.#slowAtMs = performance.now();
      if (kind !== null) fault ??= { kind, directory };
    }
    this.#pending = null;
    this.#idleMs = 0;
    this.#report(fault);
  }

  #report(fault: DiskFault | null): void {
    const before = this.#state.fault;
    if (fault?.kind === before?.kind && fault?.directory === before?.directory) return;
    this.#state.fault = fault;
    clearCondition(this.#log, "disk-fault");
    if (fault === null) {
      return this.#log.info?.("disk-recovered", "the disk accepts writes again", { ...before });
    }
    const disk = diskFaultText(fault);
    const msg = `${disk}; requests are still served, but changes are not stored until you ${REMEDIES[fault.kind]}`;
    raiseCondition(this.#log, "disk-fault", msg, { disk, directory: fault.directory });
  }
}

/** Returns null after an error that the disk has not caused, such as a missing directory. */
async function probeDirectory(directory: string): Promise<DiskFault["kind"] | null> {
  try {
    await using file = await openNameless(directory);
    await file.writeFile(BLOCK);
    await file.datasync();
    const { blocks, bavail, bfree, bsize } = await statfs(directory);
    // Some network file systems report no sizes, and root can also use the reserved blocks.
    const freeBytes = (process.geteuid?.() === 0 ? bfree : bavail) * bsize;
    return blocks > 0 && freeBytes < FREE_BYTES_MIN ? "full" : null;
  } catch (error) {
    return FAULT_BY_CODE[(error as NodeJS.ErrnoException).code ?? ""] ?? null;
  }
}

/** Creates a file that leaves nothing behind. Not every file system supports O_TMPFILE. */
async function openNameless(directory: string): Promise<FileHandle> {
  try {
    return await open(directory, O_TMPFILE | constants.O_WRONLY);
  } catch (error) {
    if (!["ENOTSUP", "EISDIR"].includes((error as NodeJS.ErrnoException).code ?? "")) throw error;
  }
  const path = join(directory, "disk-probe.tmp");
  const file = await open(path, "w");
  // The next probe reuses a file that could not be deleted.
  await rm(path, { force: true }).catch(() => undefined);
  return file;
}

const FAULT_BY_CODE: Readonly<Record<string, DiskFault["kind"]>> = {
  ENOSPC: "full",
  EDQUOT: "full",
  EFBIG: "full",
  EROFS: "read-only",
  EIO: "failing",
  ESTALE: "failing",
};
const REMEDIES: Readonly<Record<DiskFault["kind"], string>> = {
  stalled: "restore the storage",
  full: "free some space",
  "read-only": "make the file system writable",
  failing: "repair or replace the disk",
};
/** Linux's value, which Node does not export. */
const O_TMPFILE = 0o20000000 | constants.O_DIRECTORY;
const BLOCK = new Uint8Array(4_096);
/** With less free space, small writes still succeed, but merging a batch of changes fails. */
const FREE_BYTES_MIN = 2 ** 20;
/** The interval at which ext4 commits its journal anyway. */
const PERIOD_MS = 5_000;
const FAULT_PERIOD_MS = 500;
const STALLED_MS = 5_000;
/** On a disk that takes this long for one block, a transaction can exceed a thread's stall budget. */
const SLOW_MS = 80;
/** Covers the time until the next probe has been pending for `SLOW_MS`. */
const SLOW_MEMORY_MS = 300;
