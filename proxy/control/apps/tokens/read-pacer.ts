/**
 * Limits the share of the store's and the replica's threads that one app's tokens can use for reads. A
 * deploy needs several calls to the store, and each of them would otherwise wait behind every polling client.
 */

interface AppReads {
  /** Resolves when the app's last read and the pause after it have finished. */
  last: Promise<void>;
  /** The time at which the app will have earned all reads so far. */
  earnedAtMs: number;
}

export class ReadPacer {
  readonly #byApp = new Map<string, AppReads>();

  /** Number of apps that have a read in progress, or have not yet earned their last one. */
  get size(): number {
    return this.#byApp.size;
  }

  /** Runs an app's reads one at a time, with pauses once they have used more than its share. */
  async run<Value>(app: string, read: () => Promise<Value>): Promise<Value> {
    const reads = this.#byApp.getOrInsert(app, { last: Promise.resolve(), earnedAtMs: 0 });
    const { promise, resolve } = Promise.withResolvers<void>();
    const previous = reads.last;
    reads.last = promise;
    await previous;
    const startMs = performance.now();
    try {
      return await read();
    } finally {
      const nowMs = performance.now();
      const costMs = Math.min(nowMs - startMs, COST_MS_MAX);
      reads.earnedAtMs = Math.max(reads.earnedAtMs, startMs) + costMs / SHARE;
      const pauseMs = reads.earnedAtMs - nowMs - BURST_MS / SHARE;
      if (pauseMs > 0) setTimeout(resolve, pauseMs);
      else resolve();
      // An app that has earned all its reads is in the same state as one without an entry.
      const forget = (): void => void (reads.last === promise && this.#byApp.delete(app));
      setTimeout(forget, Math.max(reads.earnedAtMs - nowMs, 0)).unref();
    }
  }
}

const SHARE = 1 / 5;
/** An app that has been idle can read for this long without a pause. */
const BURST_MS = 100;
/** A read takes a few milliseconds. One that takes longer has waited for other apps' work. */
const COST_MS_MAX = 25;
