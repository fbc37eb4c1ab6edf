/**
 * Shared-memory response statistics and ejection state, with one record per service slot (see
 * `ServiceCells`). The modules in `../../pick/` update and interpret the records.
 *
 * A record is valid for one slot version, so a restarted or moved machine starts with no history.
 * Statistics use non-atomic writes, because a race loses only one sample of an average.
 *
 * A candidate that represents another region has no slot and uses a hash as its slot version. These
 * candidates share a fixed number of records. Two active ones that collide erase each other's history.
 */
import { loadAcquire } from "#base/shared-memory/ordering.ts";
import type { CountedService } from "./service-cells.ts";

/** Offsets of a record's integers, in `words`. */
export const HEALTH = {
  generation: 0,
  cell: 1,
  consecutiveFailures: 2,
  /** Number of ejections since the last long healthy period. */
  ejections: 3,
  slowStartMs: 4,
  /** Number of responses since the last ejection, up to the number that a failure rate needs. */
  responses: 5,
  /** Number of timed responses since the estimate was last stale, up to a small limit. */
  samples: 6,
  /** Hash of the app's ID, or 0 until it is needed. */
  appHash: 7,
  /** Requests that await a response from another region. `ServiceCells` counts those of a machine. */
  regionLoad: 8,
  /** A `STANDING`, from the latest pick that considered the candidate. */
  standing: 9,
  /** 0 if nothing in the record could affect a pick, which then compares only the load. */
  isUnusual: 10,
  /** 1 if the candidate's responses must not change the usual latencies, as of its latest pick. */
  isAtypical: 11,
  /** The load from which a request is predicted to wait, or 0 if there is no such load. */
  busyLoad: 12,
  /** The second in which the candidate last failed an endpoint that no machine serves, or 0. */
  failedUnservedAt: 13,
  /** The target of the consecutive failures, or -1 if they have several. */
  failedTarget: 29,
} as const;

/** Offsets of a record's fractions, in `floats`. Most are moving averages. */
export const AVERAGE = {
  /** Time by which responses are later than is usual for their endpoints. */
  delayMs: 14,
  /** Variance of `delayMs` that chance alone would cause. */
  variance: 15,
  /** Usual latency of the endpoints that `delayMs` is based on. */
  usualMs: 16,
  /** Load that the timed requests met. */
  load: 17,
  /** Total weight of the samples in the four averages above. */
  weight: 18,
  lastDelayMs: 19,
  /** The part of `delayMs` that less load from this edge would not remove. */
  floorMs: 20,
  /** Fraction of recent requests that did not succeed, for any reason. */
  unsuccessful: 21,
  /** Fraction of recent requests that failed for a reason other than the machine's load. */
  failures: 22,
  /** Like `failures`, but over many more requests. */
  lastingFailures: 23,
  /** Load at which the machine last shed a request. */
  shedLoad: 24,
  retestGapMs: 25,
  /** Number of recent requests, as of `TIME.sent`. */
  requests: 26,
  /** The distance at the latest pick. A cached `Candidate` can have an older one. */
  rttMs: 27,
  /** The highest load that a recent successful request has met. */
  servedLoad: 28,
  /** The average of `requests` while the candidate has no queue. */
  usualRequests: 80,
} as const;

/** Offsets of a record's timestamps, from half of the record's offset, in `times`. */
export const TIME = {
  /** Orders the candidates by their latest pick. */
  turn: 15,
  sent: 16,
  timed: 17,
  reported: 18,
  /** The latest response that was not a failure, or 0. */
  responded: 19,
  failingSince: 20,
  /** The time at which an avoided candidate gets another request. */
  retest: 21,
  shedUntil: 22,
  /** The time until which a machine's delay is attributed to a queue. */
  queuedUntil: 23,
  /** The latest request that overflowed from or to the candidate, or 0. */
  overflowed: 24,
  ejectedUntil: 25,
  /** The start of the request that `AVERAGE.lastDelayMs` describes. */
  lastDelay: 26,
  /** The time from which a request is overdue, if no attempt has ended since it began. Otherwise 0. */
  overdue: 27,
  /** The latest pick that was a retest. */
  retested: 28,
  /** The time until which a retest waits for a request that can be hedged. */
  deferredUntil: 29,
  /** The latest timed response while the candidate had no queue. */
  punctual: 30,
  /** The start of the latest overload for which a farther candidate's `floorMs` was measured. */
  floorSince: 31,
  /** The first of the failures in `SESSIONS.failures`. */
  sessionsFailingSince: 39,
} as const;

/** Offsets of the integers of `active-streams.ts`, in `words`. */
export const STREAMS = {
  /** The latest period in which a stream was active. */
  period: 64,
  /** Number of streams that were last active in that period. */
  current: 65,
  /** Number of streams that were last active in the period before. */
  earlier: 66,
} as const;

/** Offsets of the fractions of `load-sensitivity.ts`, in `floats`. */
export const FIT = {
  /** Number of responses in the three means below. */
  count: 67,
  logLoad: 68,
  /** Mean logarithm of the ratio of latency to usual latency. */
  logRatio: 69,
  logUsual: 70,
  /** Sum of the squared deviations from `logLoad`. It measures the evidence for the slope. */
  squares: 71,
  /** Sum of the products of the deviations from `logLoad` and `logRatio`. */
  products: 72,
  slope: 73,
} as const;

/** Offsets of the integers of `failing-sessions.ts`, in `words`. */
export const SESSIONS = {
  /** Number of consecutive failures of sessions, up to the number that an ejection needs. */
  failures: 74,
  /** Number of different clients among them, with the same limit. */
  clients: 75,
  /** 1 if the failures have lasted long enough to release sessions. */
  isBroken: 76,
  failedSecond: 77,
} as const;

/** How a candidate compares with its equally near peers. */
export const STANDING = { equal: 0, slow: 1, unsuccessful: 2 } as const;

/** One thread's view of the shared health records. Record 0 stands for a candidate without history. */
export class HealthCells {
  readonly words: Int32Array;
  readonly floats: Float32Array;
  /** Element 0, in the unused first record, is the time at which the last slow start ends. */
  readonly times: Float64Array;

  constructor(buffer: SharedArrayBuffer) {
    this.words = new Int32Array(buffer);
    this.floats = new Float32Array(buffer);
    this.times = new Float64Array(buffer);
  }

  /**
   * Allocates records for `capacity` services. Only services that receive requests use physical
   * memory.
   */
  static allocate(capacity: number): SharedArrayBuffer {
    const records = 1 + REGION_RECORDS + Math.min(capacity, SERVICE_RECORDS);
    return new SharedArrayBuffer(records * WORDS * 4);
  }

  /** Returns the offset of a service's record, or 0 if it has none. */
  find(cell: number, generation: number): number {
    const at = placeOf(cell, generation);
    const isCurrent = loadAcquire(this.words, at + HEALTH.generation) === generation;
    const isUncounted = cell === 0 && generation === 0;
    return isCurrent && !isUncounted && this.words[at + HEALTH.cell] === cell ? at : 0;
  }

  /** Returns the offset of a service's record, creating it if needed. An uncounted service gets 0. */
  need({ cell, generation }: CountedService): number {
    return this.find(cell, generation) || this.create(cell, generation);
  }

  /** Like `need`, for a service that `find` has not found. */
  create(cell: number, generation: number): number {
    if (cell === 0 && generation === 0) return 0;
    const at = placeOf(cell, generation);
    this.words.fill(0, at, at + WORDS);
    this.words[at + HEALTH.cell] = cell;
    Atomics.store(this.words, at + HEALTH.generation, generation);
    return at;
  }

  /** Returns 0, 1, 2 and so on, across all threads. The counter is in the unused first record. */
  nextRotation(): number {
    return Atomics.add(this.words, HEALTH.failedTarget, 1) >>> 0;
  }

  /** Returns whether any service may be ejected or in slow start. */
  isAnyReduced(nowMs: number): boolean {
    return nowMs < (this.times[0] as number);
  }

  /**
   * Returns the fraction of its normal traffic that a service receives: 0 while it is ejected, and
   * less than 1 during slow start.
   */
  weight(cell: number, generation: number, nowMs: number): number {
    const at = this.find(cell, generation);
    if (at === 0 || loadAcquire(this.words, at + HEALTH.ejections) === 0) return 1;
    const backForMs = nowMs - this.time(at, TIME.ejectedUntil);
    if (backForMs < 0) return 0;
    const slowStartMs = this.words[at + HEALTH.slowStartMs] as number;
    return backForMs >= slowStartMs ? 1 : Math.max(WEIGHT_MIN, backForMs / slowStartMs);
  }

  time(at: number, field: number): number {
    return this.times[(at >> 1) + field] as number;
  }

  setTime(at: number, field: number, ms: number): void {
    this.times[(at >> 1) + field] = ms;
  }

  average(at: number, field: number): number {
    return this.floats[at + field] as number;
  }

  /**
   * Records an ejection. The final atomic store makes it visible to other threads before this
   * thread's next read.
   */
  setEjection(at: number, { untilMs, slowStartMs, count }: Ejection): void {
    this.setTime(at, TIME.ejectedUntil, untilMs);
    this.times[0] = Math.max(this.times[0] as number, untilMs + slowStartMs);
    this.words[at + HEALTH.slowStartMs] = slowStartMs;
    Atomics.store(this.words, at + HEALTH.ejections, count);
  }
}

interface Ejection {
  readonly untilMs: number;
  readonly slowStartMs: number;
  /** Number of ejections since the last long healthy period. */
  readonly count: number;
}

function placeOf(cell: number, generation: number): number {
  const index =
    cell === 0
      ? generation & (REGION_RECORDS - 1)
      : REGION_RECORDS + (cell & (SERVICE_RECORDS - 1));
  return (1 + index) * WORDS;
}

/**
 * Number of records shared by region candidates. Must be a power of two. They use at most 21 MiB. A hash
 * collision can keep a failing region in use, but never ejects a healthy one.
 */
const REGION_RECORDS = 65_536;
/** Services beyond this number share records, which limits the address space. Must be a power of two. */
const SERVICE_RECORDS = 2 ** 20;
const WORDS = 82;
/**
 * Minimum weight during slow start, so that a service gets enough requests to be evaluated from the
 * beginning.
 */
const WEIGHT_MIN = 0.1;
