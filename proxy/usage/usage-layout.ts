/**
 * Defines the shared memory for per-app and per-machine counters.
 *
 * Each data-plane thread is the only writer of its own bank, so counting needs no atomics, and
 * other threads read a bank at any time without pausing its writer. A bank outlives its thread.
 *
 * A record is found by the app's ID, never by its position in the routing table, which reuses
 * positions. App records are never freed or reused while the process runs.
 */

/** The counters of one data-plane thread. Each buffer holds a `RecordArena`. */
export interface UsageBank {
  readonly apps: SharedArrayBuffer;
  readonly machines: SharedArrayBuffer;
}

/** The usage counters of one process. */
export interface UsagePlan {
  /** Identifies this run of the process among the saved files. It starts with the PID. */
  readonly runId: string;
  readonly startedAtMs: number;
  /** The directory with the saved totals. */
  readonly directory: string;
  /** The banks, by the name of their thread's event loop. */
  readonly banks: Readonly<Record<string, UsageBank>>;
  /** The last reported counters of the `other` series, which outlive the replica thread. */
  readonly other: SharedArrayBuffer;
}

/** `none` is for requests that ended before a response was sent. */
export const STATUS_CLASSES = ["1xx", "2xx", "3xx", "4xx", "5xx", "none"] as const;

/** Upper bounds of the latency histogram's buckets. A last bucket has no bound. */
export const DURATION_BOUNDS_MS = [5, 10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000];

/** The error codes of requests that a limit has rejected, by the `reason` label. */
export const REJECTIONS = {
  rate_limit: ["RATE_LIMITED"],
  queue_full: ["ROUTE_ALL_FULL", "ROUTE_WAKING"],
  queue_timeout: ["ROUTE_QUEUE_TIMEOUT", "ROUTE_WAKE_TIMEOUT"],
  connections: ["APP_CONNECTIONS"],
  body_size: ["REQUEST_BODY_TOO_LARGE"],
  overload: ["PROXY_OVERLOAD", "AUTH_BUSY"],
} as const;

/** Offsets of an app's counters. Those that most requests change are adjacent. */
export const APP = {
  inFlight: 0,
  receivedBytes: 1,
  sentBytes: 2,
  durationMs: 3,
  /** One counter for each of `STATUS_CLASSES`. */
  statuses: 4,
  /** One counter for each of `DURATION_BOUNDS_MS`, and one more. They are not cumulative. */
  buckets: 10,
  queueMs: 22,
  tcpConnections: 23,
  /** One counter for each key of `REJECTIONS`. */
  rejections: 24,
  /** Subrequests and requests from other edges. They only help to find the busiest apps. */
  indirectRequests: 30,
  /** Requests that were received over HTTP/3. They are also counted in `statuses`. */
  http3Requests: 31,
  cacheHits: 32,
  cacheMisses: 33,
  fields: 34,
} as const;

/** Offsets of a machine's fields. */
export const MACHINE = {
  attempts: 0,
  failures: 1,
  ejections: 2,
  /** The slot of the machine's app in the same bank. */
  app: 3,
  /** The value of `attempts` at the last check for idle machines, or -1. */
  checkedAttempts: 4,
  fields: 5,
} as const;

/** The app ID under which traffic is counted when a bank has no space for another app. */
export const UNATTRIBUTED = "";

/** Reserves the memory of a process. Pages that are never written use no physical memory. */
export function allocateUsage(
  loops: readonly string[],
  bytesMax: number,
  directory: string,
): UsagePlan {
  const bankOf = (): UsageBank => ({
    apps: new SharedArrayBuffer(bytesMax - (bytesMax % 8)),
    machines: new SharedArrayBuffer(MACHINE_BYTES),
  });
  return {
    runId: `${process.pid}-${crypto.randomUUID()}`,
    startedAtMs: Date.now(),
    directory,
    banks: Object.fromEntries(loops.map((loop) => [loop, bankOf()])),
    other: new SharedArrayBuffer(APP.fields * 8),
  };
}

/** Returns the number of requests in the counters that start at `slot`. */
export function requestsAt(values: Float64Array, slot = 0): number {
  let requests = 0;
  for (let at = APP.statuses; at < APP.buckets; at++) requests += values[slot + at] as number;
  return requests;
}

/** Enough for over 100,000 machines that have received requests in the last half hour. */
const MACHINE_BYTES = 8 * 2 ** 20;
