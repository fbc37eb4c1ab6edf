/**
 * Reads process and thread information from /proc, for stall reports and to distinguish a stuck
 * loop from one that is starved of CPU.
 *
 * Everything here is best effort. If a file is missing (another operating system, hidepid, an
 * exited thread), the value is omitted, because an incomplete report is better than none.
 */
import { closeSync, openSync, readFileSync, readSync, readdirSync, readlinkSync } from "node:fs";
import type { ThreadTimes } from "../core/silence-clock.ts";
import type { ThreadInfo } from "../types.ts";

/** Returns the kernel's ID of the calling thread, or 0 if it is unknown. */
export function ownNativeThreadId(): number {
  try {
    return Number(readlinkSync("/proc/thread-self").split("/").at(-1));
  } catch (error) {
    return absent(error, 0);
  }
}

/** Returns information about at most 64 threads of a process. Idle threads of libuv's pool are omitted. */
export function threadsOf(pid: number): readonly ThreadInfo[] {
  try {
    const all = readdirSync(`/proc/${pid}/task`).map((id) => threadFacts(pid, Number(id)));
    return all.filter((thread) => !isIdleInPool(thread)).slice(0, THREADS_MAX);
  } catch (error) {
    return absent(error, []);
  }
}

function isIdleInPool({ name, waitChannel = "" }: ThreadInfo): boolean {
  return name === "libuv-worker" && waitChannel.includes("futex");
}

/** Returns the name, state, system call and CPU times of one thread. */
export function threadFacts(pid: number, threadId: number): ThreadInfo {
  const folder = `/proc/${pid}/task/${threadId}`;
  const stat = readText(`${folder}/stat`);
  const fields = statFields(stat);
  const name = stat?.slice(stat.indexOf("(") + 1, stat.lastIndexOf(")"));
  const waitChannel = readText(`${folder}/wchan`)?.trim();
  const systemCall = readText(`${folder}/syscall`)?.trim().split(" ")[0];
  return {
    threadId,
    ...(name !== undefined && { name }),
    ...(fields[0] !== undefined && { state: fields[0] }),
    ...(waitChannel !== undefined && waitChannel !== "0" && { waitChannel }),
    ...(systemCall !== undefined && { systemCall }),
    ...(fields[11] !== undefined && { userMs: Number(fields[11]) * TICK_MS }),
    ...(fields[12] !== undefined && { systemMs: Number(fields[12]) * TICK_MS }),
  };
}

/** Returns a thread's scheduler statistics, or null if they are unavailable. */
export function threadTimes(pid: number, threadId: number): ThreadTimes | null {
  const folder = `/proc/${pid}/task/${threadId}`;
  const fields = statFields(readText(`${folder}/stat`));
  if (fields[0] === undefined) return null;
  const { ranMs, starvedMs } = schedulingOf(folder);
  // Fall back to the tick counts if the kernel has no scheduler statistics.
  const ticksMs = (Number(fields[11]) + Number(fields[12])) * TICK_MS;
  return {
    ranMs: ranMs > 0 ? ranMs : ticksMs,
    starvedMs,
    state: STATE_BY_LETTER[fields[0]] ?? "asleep",
  };
}

/** Returns true if a thread sleeps, and not on a futex as it does for a mutex or in `Atomics.wait`. */
export function isAsleepWithoutLock(pid: number, threadId: number): boolean {
  const { waitChannel, systemCall } = threadFacts(pid, threadId);
  // A thread that waits in a loop can wake up between the reads.
  if (systemCall === "running") return false;
  if (systemCall !== undefined) return systemCall !== (process.arch === "arm64" ? "98" : "202");
  return waitChannel?.includes("futex") === false;
}

/** Returns whether the process may read its threads' system calls, which a sandbox can hide. */
export function showsSystemCalls(): boolean {
  return /^\d+ 0x/.test(readText("/proc/thread-self/syscall") ?? "");
}

/**
 * Shows whether a thread of this process is waiting for events. It keeps the thread's file open, because
 * opening it costs more than reading it.
 */
export class EventWaitProbe {
  readonly #buffer = Buffer.alloc(256);
  #threadId = 0;
  #fd: number | null = null;

  /** Returns the timeout of the thread's `epoll_pwait` call, or Infinity if it has none or is in no such call. */
  timeoutMs(threadId: number): number {
    try {
      if (threadId !== this.#threadId) this.#close();
      this.#threadId = threadId;
      this.#fd ??= openSync(`/proc/self/task/${threadId}/syscall`, "r");
      const length = readSync(this.#fd, this.#buffer, 0, this.#buffer.length, 0);
      const [call, , , , timeout = ""] = this.#buffer.toString("latin1", 0, length).split(" ");
      // The argument -1, for no timeout, appears as a large unsigned number.
      return call === EPOLL_PWAIT ? Number(timeout) : Infinity;
    } catch (error) {
      this.#close();
      return absent(error, Infinity);
    }
  }

  #close(): void {
    if (this.#fd !== null) closeSync(this.#fd);
    this.#fd = null;
  }
}

/**
 * Returns true if a process has died, but a thread is still in an uninterruptible wait for a disk. Until
 * that wait ends, the process keeps its descriptors and its parent is not notified.
 */
export function isExitBlocked(pid: number): boolean {
  return threadFacts(pid, pid).state === "Z" && threadsOf(pid).some(({ state }) => state === "D");
}

/** Returns the IDs of the threads on which V8 compiles code and collects garbage in the background. */
export function helperThreadIds(pid: number): readonly number[] {
  return threadsOf(pid).flatMap(({ name, threadId }) => (name === "node-V8Worker" ? threadId : []));
}

/** Returns the number of bytes that a thread has read and written, or null if it is unavailable. */
export function threadIoBytes(pid: number, threadId: number): number | null {
  const text = readText(`/proc/${pid}/task/${threadId}/io`) ?? "";
  const [, read, written] = /^rchar: (\d+)\nwchar: (\d+)/.exec(text) ?? [];
  return read === undefined ? null : Number(read) + Number(written);
}

/**
 * Returns how long each thread of a process has waited for a CPU, in milliseconds, or 0 if the
 * kernel does not report it.
 */
export function starvedMsByThread(pid: number): ReadonlyMap<number, number> {
  try {
    const ids = readdirSync(`/proc/${pid}/task`);
    return new Map(
      ids.map((id) => [Number(id), schedulingOf(`/proc/${pid}/task/${id}`).starvedMs]),
    );
  } catch (error) {
    return absent(error, new Map());
  }
}

/** Returns the longest time that any one thread has waited for a CPU between two `starvedMsByThread`. */
export function longestWaitMs(
  before: ReadonlyMap<number, number>,
  after: ReadonlyMap<number, number>,
): number {
  return Math.max(0, ...[...after].map(([id, ms]) => ms - (before.get(id) ?? 0)));
}

/** Sums the times of all threads of a process. The process is asleep only if all of them are. */
export function processTimes(pid: number): ThreadTimes | null {
  const all = threadsOf(pid).flatMap(({ threadId }) => threadTimes(pid, threadId) ?? []);
  if (all.length === 0) return null;
  const states = new Set(all.map(({ state }) => state));
  return {
    ranMs: all.reduce((sum, { ranMs }) => sum + ranMs, 0),
    starvedMs: all.reduce((sum, { starvedMs }) => sum + starvedMs, 0),
    state: (["runnable", "disk"] as const).find((state) => states.has(state)) ?? "asleep",
  };
}

/**
 * Returns the memory usage, descriptor count and thread count of a process, and the load average.
 * Keys include their units.
 */
export function resourcesOf(pid: number): Record<string, number> {
  const resources: Record<string, number> = {};
  const status = readText(`/proc/${pid}/status`) ?? "";
  for (const [key, field, factor] of STATUS_FIELDS) {
    const found = new RegExp(`^${field}:\\s+(\\d+)`, "m").exec(status)?.[1];
    if (found !== undefined) resources[key] = Number(found) * factor;
  }
  try {
    resources["openFiles"] = readdirSync(`/proc/${pid}/fd`).length;
  } catch (error) {
    absent(error, 0);
  }
  const load = Number(readText("/proc/loadavg")?.split(" ")[0]);
  if (Number.isFinite(load)) resources["loadAverage1m"] = load;
  return resources;
}

/**
 * Parses schedstat, which holds CPU time and run-queue wait time in nanoseconds, then time slices.
 * See proc(5).
 */
function schedulingOf(folder: string): Pick<ThreadTimes, "ranMs" | "starvedMs"> {
  const [ranNs = 0, waitedNs = 0] = (readText(`${folder}/schedstat`) ?? "").split(" ").map(Number);
  return { ranMs: ranNs / 1e6, starvedMs: waitedNs / 1e6 };
}

/**
 * Splits a stat file into fields, starting with the state. The name before it is in parentheses and
 * may contain more.
 */
function statFields(stat: string | undefined): readonly string[] {
  return stat?.slice(stat.lastIndexOf(")") + 2).split(" ") ?? [];
}

function readText(path: string): string | undefined {
  try {
    return readFileSync(path, "utf8");
  } catch (error) {
    return absent(error, undefined);
  }
}

/**
 * Returns the fallback value. A missing /proc entry is not an error: the thread may have exited, or
 * there may be no /proc.
 */
function absent<Value>(_error: unknown, value: Value): Value {
  return value;
}

const STATE_BY_LETTER: Readonly<Record<string, ThreadTimes["state"]>> = {
  R: "runnable",
  D: "disk",
};

const STATUS_FIELDS: readonly (readonly [string, string, number])[] = [
  ["residentBytes", "VmRSS", 1024],
  ["residentPeakBytes", "VmHWM", 1024],
  ["swapBytes", "VmSwap", 1024],
  ["threads", "Threads", 1],
  ["voluntarySwitches", "voluntary_ctxt_switches", 1],
  ["forcedSwitches", "nonvoluntary_ctxt_switches", 1],
];

const EPOLL_PWAIT = process.arch === "arm64" ? "22" : "281";
/** Maximum number of threads in a report. A healthy process has fewer. */
const THREADS_MAX = 64;
/** USER_HZ is 100 on every Linux that Node runs on. */
const TICK_MS = 10;
