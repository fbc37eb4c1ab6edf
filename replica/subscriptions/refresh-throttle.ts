/**
 * Limits how often a query that needs a full refresh is re-run. It runs immediately if recent
 * refreshes were cheap, and otherwise as soon as its share of the thread's time allows.
 *
 * This is a leaky bucket of time. A refresh adds its duration, and the bucket drains at `SHARE` of
 * elapsed time. Infrequent refreshes never wait. Under continuous changes, one refresh covers all
 * changes since the last, and no query uses more than its share.
 */

/** The refresh throttle of one subscription. Times are monotonic milliseconds. */
export class RefreshThrottle {
  /** Refresh time that has not yet drained from the bucket, as of `#atMs`. */
  #owedMs = 0;
  #atMs = 0;

  /** The earliest time for the next refresh. It is in the past if no wait is needed. */
  get dueMs(): number {
    return this.#atMs + (this.#owedMs - OWED_MS_MAX) / SHARE;
  }

  note(startMs: number, endMs: number): void {
    const workedOffMs = SHARE * (startMs - this.#atMs);
    const owedMs = Math.max(0, this.#owedMs - workedOffMs);
    this.#owedMs = owedMs + (1 - SHARE) * (endMs - startMs);
    this.#atMs = endMs;
  }
}

/** Fraction of the thread's time that one subscription may use. Five expensive ones saturate it. */
const SHARE = 0.2;
/**
 * Capacity of the leaky bucket. During a burst, the query is re-run for every change until those
 * runs have used this much time.
 */
const OWED_MS_MAX = 100;
