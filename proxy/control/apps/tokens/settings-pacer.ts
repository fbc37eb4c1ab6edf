/**
 * Limits the share of a thread that one app's tokens can use for its settings. A few bytes of
 * regular expressions can take tens of milliseconds to check, even if the API then rejects them, so the
 * number and size of the writes do not bound that work.
 */

export class SettingsPacer {
  /** Resolves when each app's last write and the pause after it have finished. */
  readonly #lastByApp = new Map<string, Promise<void>>();
  /** The time that each app's running write has spent on validation. */
  readonly #busyMsByApp = new Map<string, number>();

  /** Runs an app's writes in order, and pauses after each one in proportion to its charges. */
  async run(app: string, write: () => Promise<void>): Promise<void> {
    const previous = this.#lastByApp.get(app);
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#lastByApp.set(app, promise);
    await previous;
    this.#busyMsByApp.set(app, 0);
    try {
      await write();
    } finally {
      const release = (): void => {
        if (this.#lastByApp.get(app) === promise) this.#lastByApp.delete(app);
        resolve();
      };
      const busyMs = this.#busyMsByApp.get(app) ?? 0;
      this.#busyMsByApp.delete(app);
      setTimeout(release, Math.min(busyMs * PAUSE_FACTOR, PAUSE_MS_MAX)).unref();
    }
  }

  /** Adds to the cost of the app's running write, if it has one. */
  charge(app: string, durationMs: number): void {
    const busyMs = this.#busyMsByApp.get(app);
    if (busyMs !== undefined) this.#busyMsByApp.set(app, busyMs + durationMs);
  }
}

const PAUSE_FACTOR = 4;
/** Limits the pause, because a write can seem to take much longer if the process was suspended. */
const PAUSE_MS_MAX = 4_000;
