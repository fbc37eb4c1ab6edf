/**
 * A clock that gives the same reading on every thread, unlike `performance.now()`, which has a
 * separate origin per thread.
 */
import { performance } from "node:perf_hooks";

/**
 * Returns monotonic time in fractional milliseconds since the system booted. A caller that has just read
 * `performance.now()` can pass the result, which saves reading the clock again.
 */
export function sharedNowMs(threadNowMs = 0): number {
  return (threadNowMs || performance.now()) + AHEAD_MS;
}

const AHEAD_MS = systemMs() - performance.now();

function systemMs(): number {
  return Number(process.hrtime.bigint()) / 1e6;
}
