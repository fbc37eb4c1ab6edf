/**
 * Shared-memory response statistics and ejection state, with one record per service slot (see
 * `ServiceCells`). `outlier-detector.ts` updates the records, and load balancing only reads them.
 *
 * A record is valid for one slot version, so a restarted or moved machine starts with no history.
 * Counters use non-atomic writes, because an update that is lost in a race only delays an ejection.
 *
 * A candidate that represents another region has no slot and uses a hash as its slot version. These
 * candidates share a fixed number of records. If two active ones collide, it is possible that
 * neither is ever ejected.
 */
import { loadAcquire } from "#base/shared-memory/ordering.ts";
import type { CountedService } from "./service-cells.ts";

/**
 * Offsets of a record's 32-bit fields. Integers are read from `words` and fractions from `floats`.
 */
export const HEALTH = {
  generation: 0,
  consecutiveFailures: 1,
  /** Number of ejections since the last long healthy period. */
  ejections: 2,
  /** Number of responses in the current sampling window. */
  answers: 3,
  failures: 4,
  timedAnswers: 5,
  logLatencySum: 6,
  /**
   * Results of the last complete sampling window. `latencyMs` is 0 if too few responses were timed.
   */
  failureShare: 7,
  latencyMs: 8,
  slowStartMs: 9,
} as const;

/** One thread's view of the shared health records. */
export class HealthCells {
  readonly words: Int32Array;
  readonly floats: Float32Array;
  /**
   * 64-bit timestamps. Element 0, in the unused first record, is the time at which the last slow
   * start of any service ends. Element 1 is the time until which any service is marked as slow.
   */
  readonly #times: Float64Array;

  constructor(buffer: SharedArrayBuffer) {
    this.words = new Int32Array(buffer);
    this.floats = new Float32Array(buffer);
    this.#times = new Float64Array(buffer);
  }

  /**
   * Allocates records for `capacity` services. Only services that receive requests use physical
   * memory.
   */
  static allocate(capacity: number): SharedArrayBuffer {
    return new SharedArrayBuffer((capacity + REGION_RECORDS) * WORDS * 4);
  }

  /** Returns the offset of a service's record, or 0 if it has none. */
  find(cell: number, generation: number): number {
    const at = placeOf(cell, generation);
    return loadAcquire(this.words, at + HEALTH.generation) === generation ? at : 0;
  }

  /** Returns the offset of a service's record, creating an empty one if needed. */
  need({ cell, generation }: CountedService): number {
    const at = placeOf(cell, generation);
    if (loadAcquire(this.words, at + HEALTH.generation) === generation) return at;
    this.words.fill(0, at, at + WORDS);
    Atomics.store(this.words, at + HEALTH.generation, generation);
    return at;
  }

  /** Returns whether any service may be ejected or in slow start. */
  isAnyReduced(nowMs: number): boolean {
    return nowMs < (this.#times[0] as number);
  }

  /**
   * Returns the fraction of its normal traffic that a service receives: 0 while it is ejected, and
   * less than 1 during slow start.
   */
  weight(cell: number, generation: number, nowMs: number): number {
    const at = this.find(cell, generation);
    if (at === 0 || loadAcquire(this.words, at + HEALTH.ejections) === 0) return 1;
    const backForMs = nowMs - this.ejectedUntilMs(at);
    if (backForMs < 0) return 0;
    const slowStartMs = this.words[at + HEALTH.slowStartMs] as number;
    return backForMs >= slowStartMs ? 1 : Math.max(WEIGHT_MIN, backForMs / slowStartMs);
  }

  /** Returns whether any service may be marked as slow. */
  isAnySlow(nowMs: number): boolean {
    return nowMs < (this.#times[1] as number);
  }

  /** Returns whether a service has a slow mark that has not expired. */
  isSlow(cell: number, generation: number, nowMs: number): boolean {
    const at = this.find(cell, generation);
    return at !== 0 && nowMs < (this.#times[at / 2 + SLOW_UNTIL] as number);
  }

  /** Returns the end of the service's latest mark, even if that has passed, or 0 if it has no mark. */
  slowUntilMs(at: number): number {
    return Math.max(0, this.#times[at / 2 + SLOW_UNTIL] as number);
  }

  /** Replaces a service's mark with an exemption, which is stored as a negative time. */
  exemptFromSlow(at: number, untilMs: number): void {
    this.#times[at / 2 + SLOW_UNTIL] = -untilMs;
  }

  isExemptFromSlow(at: number, nowMs: number): boolean {
    return nowMs < -(this.#times[at / 2 + SLOW_UNTIL] as number);
  }

  /** Marks a service as slow until the given time. */
  setSlowUntil(at: number, untilMs: number): void {
    this.#times[at / 2 + SLOW_UNTIL] = untilMs;
    if (untilMs > (this.#times[1] as number)) this.#times[1] = untilMs;
  }

  ejectedUntilMs(at: number): number {
    return this.#times[at / 2 + EJECTED_UNTIL] as number;
  }

  /**
   * Records an ejection. The final atomic store makes it visible to other threads before this
   * thread's next read.
   */
  setEjection(at: number, { untilMs, slowStartMs, count }: Ejection): void {
    this.#times[at / 2 + EJECTED_UNTIL] = untilMs;
    this.#times[0] = Math.max(this.#times[0] as number, untilMs + slowStartMs);
    this.words[at + HEALTH.slowStartMs] = slowStartMs;
    Atomics.store(this.words, at + HEALTH.ejections, count);
  }

  /**
   * Returns the time until which the last complete sampling window is recent enough to compare with
   * other services.
   */
  comparableUntilMs(at: number): number {
    return this.#times[at / 2 + COMPARABLE_UNTIL] as number;
  }

  /** Resets the counters to start a new sampling window. */
  clearWindow(at: number, comparableUntilMs: number): void {
    this.words.fill(0, at + HEALTH.answers, at + HEALTH.logLatencySum + 1);
    this.#times[at / 2 + COMPARABLE_UNTIL] = comparableUntilMs;
  }
}

interface Ejection {
  readonly untilMs: number;
  readonly slowStartMs: number;
  /** Number of ejections since the last long healthy period. */
  readonly count: number;
}

function placeOf(cell: number, generation: number): number {
  return (cell === 0 ? 1 + (generation & (REGION_RECORDS - 1)) : REGION_RECORDS + cell) * WORDS;
}

/**
 * Number of records shared by region candidates. Must be a power of two. They use at most 4 MiB.
 */
const REGION_RECORDS = 65_536;
/** Offsets of a record's 64-bit fields, in 8-byte units. They follow the 32-bit fields. */
const EJECTED_UNTIL = 5;
const COMPARABLE_UNTIL = 6;
const SLOW_UNTIL = 7;
const WORDS = 16;
/**
 * Minimum weight during slow start, so that a service gets enough requests to be evaluated from the
 * beginning.
 */
const WEIGHT_MIN = 0.1;
