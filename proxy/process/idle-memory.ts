/** Has a thread give memory back to the system when it is idle, as `core/idle-memory-policy.ts` decides. */
import { flushCompileCache } from "node:module";
import { availableParallelism } from "node:os";
import { getHeapStatistics } from "node:v8";
import { getEnvironmentData, setEnvironmentData } from "node:worker_threads";
import { type Binding, loadBinding } from "../sockets/binding.ts";
import { IdleMemoryPolicy } from "./core/idle-memory-policy.ts";

/** For the main thread, before others start. Without the addon, V8 alone decides. */
export function shareAddonPath(addonPath: string | undefined): void {
  setEnvironmentData(ADDON_PATH, addonPath);
}

/** For each thread, once. `release` frees what else the thread can do without. */
export function returnMemoryWhenIdle(release?: () => void): void {
  /** Undefined = not needed yet: a start has other things to do. */
  let binding: Binding | null | undefined;
  const policy = new IdleMemoryPolicy();
  let last = performance.eventLoopUtilization();
  const cores = availableParallelism();
  let lastCpuMs = processCpuMs();
  const sample = (): void => {
    const now = performance.eventLoopUtilization();
    const { utilization: utilisation, idle, active } = performance.eventLoopUtilization(now, last);
    const cpuMs = processCpuMs();
    const processLoad = (cpuMs - lastCpuMs) / (idle + active) / cores;
    [last, lastCpuMs] = [now, cpuMs];
    const heapBytes = getHeapStatistics().total_physical_size;
    const step = policy.next({ utilisation, processLoad, heapBytes });
    if (step === "none") return;
    if (binding === undefined) binding = openBinding();
    if (step === "shrink") return binding?.shrinkHeap();
    // Until then Node keeps a copy of all that the thread has read from that cache, or has for it.
    flushCompileCache();
    release?.();
    binding?.trimAllocator();
  };
  setInterval(sample, SAMPLE_MS).unref();
}

function processCpuMs(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1000;
}

function openBinding(): Binding | null {
  const path = getEnvironmentData(ADDON_PATH);
  try {
    return typeof path === "string" ? loadBinding(path) : null;
  } catch (error) {
    // An edge says so where it opens its sockets, and goes on, too.
    if ((error as NodeJS.ErrnoException).code === "ERR_DLOPEN_FAILED") return null;
    throw error;
  }
}

const ADDON_PATH = "patina.addonPath";
const SAMPLE_MS = 2_000;
