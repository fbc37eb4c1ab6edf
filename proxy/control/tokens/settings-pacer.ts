/**
 * Limits the share of the replica's thread that one app's tokens can use for its settings. A few bytes of
 * regular expressions can take tens of milliseconds to check, even if the API then rejects them, so the
 * number and size of the writes do not bound that work.
 */

export class SettingsPacer {
  /** Resolves when each app's last write and the pause after it have finished. */
  readonly #lastByApp = new Map<string, Promise<void>>();

  /**
   * Runs an app's writes in order, and pauses after each one in proportion to its validation. That is the
   * time until it first waits for I/O. Any later time would include the work of other apps.
   */
  async run(app: string, write: () => Promise<void>): Promise<void> {
    const previous = this.#lastByApp.get(app);
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#lastByApp.set(app, promise);
    await previous;
    const busy = timeMicrotasks();
    try {
      await write();
    } finally {
      const release = (): void => {
        if (this.#lastByApp.get(app) === promise) this.#lastByApp.delete(app);
        resolve();
      };
      setTimeout(release, Math.min((await busy) * PAUSE_FACTOR, PAUSE_MS_MAX)).unref();
    }
  }
}

/**
 * Returns the time until the microtask queue is empty. The caller must be a microtask, because only then
 * does Node empty that queue before the next tick.
 */
function timeMicrotasks(): Promise<number> {
  const startMs = performance.now();
  return new Promise((resolve) => process.nextTick(() => resolve(performance.now() - startMs)));
}

const PAUSE_FACTOR = 4;
/** Limits the pause, because a write can seem to take much longer if the process was suspended. */
const PAUSE_MS_MAX = 4_000;
