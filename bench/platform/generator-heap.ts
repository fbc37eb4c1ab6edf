/**
 * Keeps the load generator's major garbage collections out of the measurements.
 *
 * Each one delays requests by 30 to 100 ms, which would be attributed to the proxy. With its default heap
 * limit, V8 sometimes starts one every second, and that alone determines the p99 latency.
 */
import { constants, PerformanceObserver, type PerformanceEntry } from "node:perf_hooks";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";

/** Node flags that postpone the major collections of a process that serves machines. */
export const BACKEND_FLAGS = ["--initial-old-space-size=256", "--no-memory-reducer"];

/** Collects all garbage now, and lets the heap grow far enough to need no collection for several minutes. */
export function collectInAdvance(): void {
  setFlagsFromString("--heap-growing-percent=2000");
  // The memory reducer cannot be turned off in a running thread, but it needs incremental marking.
  setFlagsFromString("--no-incremental-marking");
  // TLS sockets use memory outside the heap, every 64 MiB of which would otherwise cause a collection.
  setFlagsFromString("--external-memory-accounted-in-global-limit");
  setFlagsFromString("--expose-gc");
  (runInNewContext("gc") as () => void)();
}

/** Starts to count this thread's major collections. The returned function stops and returns the count. */
export function countMajorCollections(): () => number {
  const entries: PerformanceEntry[] = [];
  const observer = new PerformanceObserver((list) => entries.push(...list.getEntries()));
  observer.observe({ type: "gc" });
  return () => {
    entries.push(...observer.takeRecords());
    observer.disconnect();
    return entries.filter(isMajor).length;
  };
}

function isMajor(entry: PerformanceEntry & { readonly detail?: unknown }): boolean {
  return (entry.detail as { kind: number }).kind === constants.NODE_PERFORMANCE_GC_MAJOR;
}
