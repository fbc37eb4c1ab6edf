/**
 * Assigns processes to cores. The measured proxy has one core to itself. The load generator, the
 * upstream and this process share another. With only one core, or without taskset, nothing is
 * pinned.
 */
import { spawnSync } from "node:child_process";
import { availableParallelism } from "node:os";
import { has } from "./installed.ts";

/** True if processes are pinned to cores. */
export const isPinned = availableParallelism() > 1 && has("taskset", "-V");
/**
 * True if there are enough cores for two proxy threads in addition to the load and the upstream.
 */
export const hasCoresForTwoThreads = isPinned && availableParallelism() >= 4;

/** The proxies' core, in taskset's list format. */
export const PROXY_CORE = "0";
/** Cores for a proxy with two threads. Both threads share one core unless there are enough. */
export const TWO_THREAD_CORES = hasCoresForTwoThreads ? "0,2" : PROXY_CORE;
/** Core of the load generator and the upstream. */
export const LOAD_CORE = "1";
/** Cores of the worker hosts in the platform benchmark. With two cores, they share the load's. */
export const WORKER_CORES =
  availableParallelism() > 2 ? `2-${availableParallelism() - 1}` : LOAD_CORE;

/**
 * Command prefix that gives a process on the load's core real-time priority, where permitted.
 * Without it, the load and the upstream can delay each other by a time slice of several ms, which
 * is more than the proxies add.
 */
export const REAL_TIME: readonly string[] =
  isPinned && spawnSync("chrt", ["-f", "1", "true"]).status === 0 ? ["chrt", "-f", "1"] : [];

/** Returns the command prefix that pins a process to these cores. */
export function pinnedTo(cores: string): string[] {
  return isPinned ? ["taskset", "-c", cores] : [];
}

/** Pins this process with all its threads to the load's core. */
export function pinSelf(): void {
  if (!isPinned) return;
  const args = ["-a", "-c", "-p", LOAD_CORE, String(process.pid)];
  const { status, stderr } = spawnSync("taskset", args, { encoding: "utf8" });
  if (status !== 0) throw new Error(`taskset failed: ${stderr}`);
}
