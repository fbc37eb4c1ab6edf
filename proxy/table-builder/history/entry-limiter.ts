/**
 * Limits the rate at which changes become entries of the history. This bounds the time that recording
 * adds to a bulk write, and the speed at which one writer or app can fill the log.
 */

import { setNewest } from "#base/bounded-map.ts";
import { type Rate, RateBucket } from "#base/rate-bucket.ts";

/** A token bucket per key. */
export class EntryLimiter {
  readonly #rate: Rate;
  readonly #buckets = new Map<string, RateBucket>();

  constructor(rate: Rate) {
    this.#rate = rate;
  }

  /** Returns the number of whole tokens in a bucket. */
  tokens(key: string, nowMs: number): number {
    const tokens = this.#buckets.get(key)?.tokens(nowMs) ?? this.#rate.burst;
    // Callers never overspend, so a debt means that the clock was set back.
    if (tokens < -1) this.#buckets.delete(key);
    return Math.max(Math.floor(tokens), 0);
  }

  spend(key: string, nowMs: number, count = 1): void {
    const bucket = this.#buckets.get(key) ?? new RateBucket(this.#rate);
    bucket.spend(count, nowMs);
    setNewest(this.#buckets, key, bucket, KEYS_MAX);
  }
}

const KEYS_MAX = 2_000;
