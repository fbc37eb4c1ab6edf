/**
 * Limits the share of the replica's thread that one app's tokens can use for its settings. A few bytes of
 * regular expressions can take tens of milliseconds to check, even if the API then rejects them, so the
 * number and size of the writes do not bound that work.
 */
import { setTimeout as sleep } from "node:timers/promises";

export class SettingsPacer {
  /** Resolves when each app's last write and the pause after it have finished. */
  readonly #lastByApp = new Map<string, Promise<void>>();
  readonly #readBusyMs: () => number;
  readonly #pause: (ms: number) => Promise<unknown>;

  constructor(
    readBusyMs = () => performance.eventLoopUtilization().active,
    pause = (ms: number): Promise<unknown> => sleep(ms, null, { ref: false }),
  ) {
    this.#readBusyMs = readBusyMs;
    this.#pause = pause;
  }

  /** Runs an app's writes in order. After each one, it pauses in proportion to the thread's busy time. */
  async run(app: string, write: () => Promise<void>): Promise<void> {
    const previous = this.#lastByApp.get(app);
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#lastByApp.set(app, promise);
    await previous;
    const beforeMs = this.#readBusyMs();
    try {
      await write();
    } finally {
      const pauseMs = Math.min((this.#readBusyMs() - beforeMs) * PAUSE_FACTOR, PAUSE_MS_MAX);
      void this.#pause(Math.max(pauseMs, 0)).then(() => {
        if (this.#lastByApp.get(app) === promise) this.#lastByApp.delete(app);
        resolve();
      });
    }
  }
}

/** Leaves one app a fifth of the thread. */
const PAUSE_FACTOR = 4;
/** The busy time includes other apps' work, which adds up if the write has waited for the database. */
const PAUSE_MS_MAX = 4_000;
