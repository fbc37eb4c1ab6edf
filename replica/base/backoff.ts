/** Computes the delays of exponential backoff. */

/** A delay that starts at `firstMs` and grows with each retry, up to `maxMs`. */
export interface Backoff {
  readonly firstMs: number;
  /** May be infinite if the caller limits the number of retries. */
  readonly maxMs: number;
  /** Growth with each retry. Defaults to 2. */
  readonly factor?: number;
}

/**
 * Returns the delay after it has grown `steps` times. Zero or less gives the first delay.
 *
 * `random`, from 0 to 1, scales the delay to between 50% and 100%. Pass it where many hosts retry
 * against one peer, so that they do not retry together.
 */
export function backoffMs(steps: number, backoff: Backoff, random = 1): number {
  const { firstMs, maxMs, factor = 2 } = backoff;
  const growth = factor ** Math.min(Math.max(steps, 0), STEPS_MAX);
  return Math.min(firstMs * growth, maxMs) * (0.5 + random / 2);
}

/** Keeps the growth finite, because a first delay of 0 times infinity is NaN. */
const STEPS_MAX = 64;
