/**
 * Limits the share of the store's and the replica's threads that one app's tokens can use for reads. A
 * deploy needs several calls to the store, and each of them would otherwise wait behind every polling client.
 */

import { RateBucket } from "#base/rate-bucket.ts";

interface AppReads {
  /** Resolves when the app's last read and the pause after it have finished. */
  last: Promise<void>;
  readonly budget: RateBucket;
}

export class ReadPacer {
  readonly #byApp = new Map<string, AppReads>();

  /** Number of apps that have a read in progress, or have not yet earned their last one. */
  get size(): number {
    return this.#byApp.size;
  }

  /** Runs an app's reads one at a time, with pauses once they have used more than its share. */
  async run<Value>(app: string, read: () => Promise<Value>): Promise<Value> {
    const reads = this.#byApp.getOrInsertComputed(app, () => ({
      last: Promise.resolve(),
      budget: new RateBucket(READ_MS_RATE),
    }));
    const { promise, resolve } = Promise.withResolvers<void>();
    const previous = reads.last;
    reads.last = promise;
    await previous;
    const startMs = performance.now();
    try {
      return await read();
    } finally {
      const nowMs = performance.now();
      reads.budget.spend(Math.min(nowMs - startMs, COST_MS_MAX), startMs);
      const pauseMs = reads.budget.availableAtMs(0) - nowMs;
      if (pauseMs > 0) setTimeout(resolve, pauseMs);
      else resolve();
      // An app that has earned all its reads is in the same state as one without an entry.
      const forget = (): void => void (reads.last === promise && this.#byApp.delete(app));
      setTimeout(
        forget,
        Math.max(reads.budget.availableAtMs(READ_MS_RATE.burst) - nowMs, 0),
      ).unref();
    }
  }
}

/** Milliseconds of reading: a fifth of the time, and 100 ms without a pause for an app that has been idle. */
const READ_MS_RATE = { burst: 100, perSecond: 200 };
/** A read takes a few milliseconds. One that takes longer has waited for other apps' work. */
const COST_MS_MAX = 25;
