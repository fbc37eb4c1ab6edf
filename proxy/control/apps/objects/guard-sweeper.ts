/**
 * Removes obsolete route guards periodically. While no guard exists, it sleeps until the table `apps`
 * changes, because guards are rows of that table.
 */
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import type { StoreClient } from "../../../../replica/store/thread/store-client.ts";
import type { ObjectBackend } from "./object-backend.ts";

interface GuardSweeperOptions {
  readonly backend: Pick<ObjectBackend, "act">;
  /** Signals commits that change `apps`. The sweeper closes it. */
  readonly appCommits: Awaited<ReturnType<StoreClient["watchCommits"]>>;
  readonly log: Logger;
}

export class GuardSweeper {
  readonly #options: GuardSweeperOptions;
  #timer: NodeJS.Timeout | undefined;
  #isStopped = false;

  constructor(options: GuardSweeperOptions) {
    this.#options = options;
    options.appCommits.port.on("message", () => this.#schedule());
    this.#schedule();
  }

  stop(): void {
    this.#isStopped = true;
    clearTimeout(this.#timer);
    this.#options.appCommits.port.close();
  }

  #schedule(): void {
    if (!this.#isStopped) this.#timer ??= setTimeout(() => void this.#sweep(), GUARD_SWEEP_MS);
  }

  async #sweep(): Promise<void> {
    const { backend, appCommits, log } = this.#options;
    let mayHaveGuards = true;
    Atomics.exchange(appCommits.isNotified, 0, 0);
    try {
      ({ existed: mayHaveGuards } = await backend.act({ kind: "sweepGuards" }));
    } catch (error) {
      // The store reports its own failures, and a later sweep finds the same guards.
      log.debug?.("guards-not-swept", errorText(error));
    }
    this.#timer = undefined;
    if (mayHaveGuards || Atomics.load(appCommits.isNotified, 0) === 1) this.#schedule();
  }
}

/** An obsolete guard closes its app, so the interval is short. */
export const GUARD_SWEEP_MS = 1_000;
