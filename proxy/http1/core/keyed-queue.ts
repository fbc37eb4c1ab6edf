/**
 * A queue per key: first come, first served for each key, so that one app's crowd
 * does not hold up another's requests.
 */
import type { SharedLimit } from "#base/shared-counts.ts";

/** Waiters by key, in the order they came. */
export class KeyedQueue<Waiter> {
  readonly #limit: SharedLimit;
  /** Each with the limit that it counts in. */
  readonly #waitersByKey = new Map<string, Map<Waiter, SharedLimit>>();
  #count = 0;

  /** `limit`: of all keys together, and of other queues that share it. */
  constructor(limit: SharedLimit) {
    this.#limit = limit;
  }

  get count(): number {
    return this.#count;
  }

  /** Whether somebody waits under this key: whoever comes now goes behind. */
  has(key: string): boolean {
    return this.#count > 0 && this.#waitersByKey.has(key);
  }

  /** Puts one at the end; false = the queue is full. */
  add(key: string, waiter: Waiter, limit = this.#limit): boolean {
    if (!limit.take()) return false;
    let waiters = this.#waitersByKey.get(key);
    if (waiters === undefined) {
      waiters = new Map();
      this.#waitersByKey.set(key, waiters);
    }
    waiters.set(waiter, limit);
    this.#count += 1;
    return true;
  }

  /** Takes one out wherever it is. Idempotent. */
  remove(key: string, waiter: Waiter): void {
    const waiters = this.#waitersByKey.get(key);
    waiters?.get(waiter)?.give();
    if (!waiters?.delete(waiter)) return;
    this.#count -= 1;
    if (waiters.size === 0) this.#waitersByKey.delete(key);
  }

  /**
   * Lets waiters try, the first of each key first, until one of a key cannot be served. `tryIt`
   * takes the waiter out (`remove`) when it answers true. Cost: keys, plus waiters served.
   */
  serve(tryIt: (waiter: Waiter) => boolean): void {
    for (const waiters of this.#waitersByKey.values()) {
      for (const waiter of waiters.keys()) if (!tryIt(waiter)) break;
    }
  }
}
