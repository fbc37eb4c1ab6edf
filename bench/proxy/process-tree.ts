/**
 * Measures and controls a rival's process tree. CPU time and memory are summed over the tree. A
 * tree that is not being measured is stopped, so that its timers do not interfere.
 */
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { childrenOf, cpuTimeMs } from "../support/process-figures.ts";

/**
 * Returns the PIDs of a process and all its descendants, starting with the process. Empty if it has
 * exited.
 */
export function treeOf(pid: number): number[] {
  if (!existsSync(`/proc/${pid}`)) return [];
  return [pid, ...childrenOf(pid).flatMap(treeOf)];
}

/** Returns the `/proc` directories of all threads in a process tree. */
export function threadsOf(pid: number): string[] {
  return treeOf(pid).flatMap((one) =>
    readdirSync(`/proc/${one}/task`).map((thread) => `/proc/${one}/task/${thread}`),
  );
}

/** Returns whether a thread is running or waiting for a core. */
export function isRunnable(thread: string): boolean {
  const stat = readThreadFile(thread, "stat");
  // The state follows the thread's name, which may itself contain parentheses.
  return stat !== null && stat[stat.lastIndexOf(")") + 2] === "R";
}

/**
 * Returns a function that reports the user and system time of a process tree since this call, in ms.
 *
 * The scheduler's per-thread counters are exact, but they disappear with their thread. If a thread has
 * exited, the result comes from the per-process totals instead, which advance in steps of 10 ms.
 */
export function startCpuMeter(pid: number): () => number {
  const totalMs = (): number => treeOf(pid).reduce((sum, one) => sum + cpuTimeMs(one), 0);
  const totalBeforeMs = totalMs();
  const before = runNsByThread(pid);
  return () => {
    const after = runNsByThread(pid);
    const coarseMs = totalMs() - totalBeforeMs;
    const exactMs =
      [...after].reduce((sum, [thread, ns]) => sum + ns - (before.get(thread) ?? 0), 0) / 1e6;
    const roundingMs = PROCESS_TOTAL_ERROR_MS * treeOf(pid).length;
    return coarseMs > exactMs + roundingMs ? coarseMs : exactMs;
  };
}

/**
 * Returns a function that reports the CPU time of a tree's threads since this call, in ms. Threads with the
 * same name are added up, and threads that have exited are omitted.
 */
export function startThreadMeter(pid: number): () => Map<string, number> {
  const before = runNsByThread(pid);
  return () => {
    const msByName = new Map<string, number>();
    for (const [thread, ns] of runNsByThread(pid)) {
      const name = readThreadFile(thread, "comm")?.trim();
      if (name === undefined) continue;
      msByName.set(name, (msByName.get(name) ?? 0) + (ns - (before.get(thread) ?? 0)) / 1e6);
    }
    return msByName;
  };
}

/**
 * Returns the share of a core that an idle tree uses. It takes the lowest of three one-second
 * readings, because the first may include a garbage collection caused by the load.
 */
export async function idleShareOf(pid: number): Promise<number> {
  const shares: number[] = [];
  while (shares.length < 3) {
    const readCpuMs = startCpuMeter(pid);
    const sinceMs = performance.now();
    await sleep(1_000);
    shares.push(readCpuMs() / (performance.now() - sinceMs));
  }
  return Math.min(...shares);
}

/** Returns how often the running threads of a tree have gone to sleep, and therefore been woken. */
export function countWakeups(pid: number): number {
  return threadsOf(pid).reduce((sum, thread) => {
    const status = readThreadFile(thread, "status") ?? "";
    return sum + Number(/^voluntary_ctxt_switches:\s+(\d+)/m.exec(status)?.[1] ?? 0);
  }, 0);
}

/** Waits until a tree has finished its background work, such as the warm-up of a standby process. */
export async function waitUntilQuiet(pid: number): Promise<void> {
  const deadlineMs = performance.now() + QUIET_LIMIT_MS;
  while (performance.now() < deadlineMs) {
    const readCpuMs = startCpuMeter(pid);
    await sleep(QUIET_MS);
    if (readCpuMs() < QUIET_SHARE * QUIET_MS) return;
  }
  throw new Error(`the proxy was still busy after ${QUIET_LIMIT_MS / 1_000} s without load`);
}

/** Returns a tree's memory in KiB. Pages shared between its processes are counted once. */
export function treeMemoryKiB(pid: number): number {
  return treeOf(pid).reduce((sum, one) => sum + proportionalKiB(one), 0);
}

/**
 * Stops a tree with SIGSTOP. Parents stop first, so that a supervisor does not notice that its
 * child has stopped.
 */
export function pauseTree(pid: number): void {
  for (const one of treeOf(pid)) signal(one, "SIGSTOP");
}

/** Resumes a tree, children first. */
export function resumeTree(pid: number): void {
  for (const one of treeOf(pid).reverse()) signal(one, "SIGCONT");
}

/** Sends a signal, ignoring a process that has exited since the tree was read. */
function signal(pid: number, name: "SIGSTOP" | "SIGCONT"): void {
  try {
    process.kill(pid, name);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== "ESRCH") throw error;
  }
}

/** Returns the number of voluntary context switches of each thread in a tree, by its `/proc` directory. */
export function sleepsByThread(pid: number): Map<string, number> {
  const countByThread = new Map<string, number>();
  for (const thread of threadsOf(pid)) {
    const found = /^voluntary_ctxt_switches:\s+(\d+)/m.exec(readThreadFile(thread, "status") ?? "");
    if (found !== null) countByThread.set(thread, Number(found[1]));
  }
  return countByThread;
}

function runNsByThread(pid: number): Map<string, number> {
  const nsByThread = new Map<string, number>();
  for (const thread of threadsOf(pid)) {
    const schedstat = readThreadFile(thread, "schedstat");
    if (schedstat !== null) nsByThread.set(thread, Number.parseInt(schedstat));
  }
  return nsByThread;
}

/** Returns null if the thread has exited since it was listed. */
function readThreadFile(thread: string, name: string): string | null {
  try {
    return readFileSync(`${thread}/${name}`, "utf8");
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    if (code === "ENOENT" || code === "ESRCH") return null;
    throw error;
  }
}

function proportionalKiB(pid: number): number {
  const text = readFileSync(`/proc/${pid}/smaps_rollup`, "utf8");
  return Number(/^Pss:\s+(\d+) kB/m.exec(text)?.[1]);
}

/** Longer than the pauses in a standby's warm-up. */
const QUIET_MS = 3_000;
const QUIET_SHARE = 0.1;
const QUIET_LIMIT_MS = 120_000;
/** User time and system time are each rounded down to 10 ms. */
const PROCESS_TOTAL_ERROR_MS = 20;
