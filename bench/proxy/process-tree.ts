/**
 * A rival as the kernel sees it: a process and all that it has started. CPU time and memory are
 * the tree's, and a tree that is not measured is stopped, so that its timers do not take part.
 */
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { childrenOf, cpuTimeMs } from "../process-figures.ts";

/** Pids of a process and of all below it, itself first; none when it has ended. */
export function treeOf(pid: number): number[] {
  if (!existsSync(`/proc/${pid}`)) return [];
  return [pid, ...childrenOf(pid).flatMap(treeOf)];
}

/** User and system time of a tree, in ms; steps of 10 ms per process. */
export function treeCpuMs(pid: number): number {
  return treeOf(pid).reduce((sum, one) => sum + cpuTimeMs(one), 0);
}

/**
 * The share of a core that a tree takes without any load. Of three seconds the least counts: the first may
 * have a collection that the load has caused.
 */
export async function idleShareOf(pid: number): Promise<number> {
  const shares: number[] = [];
  while (shares.length < 3) {
    const before = runNsByThread(pid);
    const sinceMs = performance.now();
    await sleep(1_000);
    const usedNs = [...runNsByThread(pid)].reduce(
      (sum, [thread, ns]) => sum + ns - (before.get(thread) ?? ns),
      0,
    );
    shares.push(usedNs / 1e6 / (performance.now() - sinceMs));
  }
  return Math.min(...shares);
}

/** Memory of a tree in KiB; pages that processes share are counted once. */
export function treeMemoryKiB(pid: number): number {
  return treeOf(pid).reduce((sum, one) => sum + proportionalKiB(one), 0);
}

/** Stops a tree, parents first: what watches its child is stopped before that. */
export function pauseTree(pid: number): void {
  for (const one of treeOf(pid)) signal(one, "SIGSTOP");
}

/** Lets a tree go on, children first. */
export function resumeTree(pid: number): void {
  for (const one of treeOf(pid).reverse()) signal(one, "SIGCONT");
}

/** One that has ended since the tree was read has nothing to stop. */
function signal(pid: number, name: "SIGSTOP" | "SIGCONT"): void {
  try {
    process.kill(pid, name);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== "ESRCH") throw error;
  }
}

function runNsByThread(pid: number): Map<string, number> {
  const files = treeOf(pid).flatMap((one) =>
    readdirSync(`/proc/${one}/task`).map((thread) => `/proc/${one}/task/${thread}/schedstat`),
  );
  return new Map(files.map((file) => [file, Number.parseInt(readFileSync(file, "utf8"))]));
}

function proportionalKiB(pid: number): number {
  const text = readFileSync(`/proc/${pid}/smaps_rollup`, "utf8");
  return Number(/^Pss:\s+(\d+) kB/m.exec(text)?.[1]);
}
