/** Returns an idle thread's memory to the OS. `core/idle-memory-policy.ts` decides when. */
import { flushCompileCache } from "node:module";
import { availableParallelism } from "node:os";
import { getHeapStatistics } from "node:v8";
import { repeat } from "#base/periodic-task.ts";
import { IdleMemoryPolicy, type ThreadWork } from "./core/idle-memory-policy.ts";
import { sharedAddon } from "./shared-addon.ts";

interface IdleMemoryOptions {
  readonly work?: ThreadWork;
  /** Frees additional memory, such as caches. */
  readonly release?: () => void;
  /**
   * When to flush the thread's compile cache, which Node keeps in memory until then. A flush can wait for
   * the disk, so a thread that serves or supervises must not use the default, `whenIdle`.
   */
  readonly flush?: "whenIdle" | "now" | "never";
}

/**
 * Starts monitoring the calling thread. Call it once per thread. Without the addon, heaps shrink only
 * when V8 decides to.
 */
export function returnMemoryWhenIdle(options: IdleMemoryOptions = {}): void {
  const { work, release, flush = "whenIdle" } = options;
  if (flush === "now") flushCompileCache();
  const policy = new IdleMemoryPolicy(work);
  let last = performance.eventLoopUtilization();
  const cores = availableParallelism();
  let lastCpuMs = processCpuMs();
  const sample = (): void => {
    const now = performance.eventLoopUtilization();
    const { utilization: utilisation, idle, active } = performance.eventLoopUtilization(now, last);
    const cpuMs = processCpuMs();
    const processLoad = (cpuMs - lastCpuMs) / (idle + active) / cores;
    last = now;
    lastCpuMs = cpuMs;
    const heapBytes = getHeapStatistics().total_physical_size;
    const step = policy.next({ utilisation, processLoad, heapBytes });
    if (step === "none") return;
    if (step === "shrink") return sharedAddon()?.shrinkHeap();
    if (flush === "whenIdle") flushCompileCache();
    release?.();
    sharedAddon()?.trimAllocator();
  };
  repeat(SAMPLE_MS, sample);
}

function processCpuMs(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1000;
}

const SAMPLE_MS = 2_000;
