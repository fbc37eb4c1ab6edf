/**
 * A token bucket for pacing background work. It stores only the time at which it is full again (the
 * generic cell rate algorithm), so it needs no timer. The caller may spend more than the bucket holds, as
 * it must when it learns the cost of an operation afterwards.
 */

export interface Rate {
  /** Number of tokens in a full bucket. */
  readonly burst: number;
  readonly perSecond: number;
}

export class RateBucket {
  readonly #burst: number;
  /** Time in which the bucket regains one token. */
  readonly #intervalMs: number;
  #fullAtMs = -Infinity;

  /** Creates a full bucket. */
  constructor({ burst, perSecond }: Rate) {
    this.#burst = burst;
    this.#intervalMs = 1_000 / perSecond;
  }

  /** Returns the number of tokens, which can be fractional or negative. */
  tokens(nowMs: number): number {
    return this.#burst - Math.max(this.#fullAtMs - nowMs, 0) / this.#intervalMs;
  }

  /** Returns the time from which the bucket holds `count` tokens. It is in the past if it already does. */
  availableAtMs(count: number): number {
    return this.#fullAtMs - (this.#burst - count) * this.#intervalMs;
  }

  /** Removes tokens. The debt is capped so that the bucket repays it within `waitMsMax`. */
  spend(count: number, nowMs: number, waitMsMax = Infinity): void {
    const fullAtMs = Math.max(this.#fullAtMs, nowMs) + count * this.#intervalMs;
    this.#fullAtMs = Math.min(fullAtMs, nowMs + this.#burst * this.#intervalMs + waitMsMax);
  }
}
