/**
 * Decides when a process that waits to take over warms up its data-plane threads.
 *
 * A warm-up costs each thread seconds of CPU time, which is wasted on an edge with little traffic. By
 * default, it therefore runs only if the active process has reported that it is busy.
 */
import { setTimeout as sleep } from "node:timers/promises";
import type { Logger } from "#base/logger.ts";
import type { EffectiveConfig } from "../effective-config.ts";
import { isLoaded, wasBusy } from "./busy-marker.ts";
import { runWarmUp } from "./run-warm-up.ts";
import type { WarmUpPace } from "./warm-up.ts";

interface WarmStartOptions {
  readonly effective: Pick<EffectiveConfig, "addonPath" | "config" | "mode" | "stateFolder">;
  readonly log: Logger;
  /** Starts the other data-plane threads, and resolves when they have finished their own warm-ups. */
  readonly warmUpThreads: (pace: WarmUpPace) => Promise<void>;
}

export class WarmStart {
  readonly #options: WarmStartOptions;
  readonly #cancellation = new AbortController();

  constructor(options: WarmStartOptions) {
    this.#options = options;
  }

  /** Warms up a standby process, as soon as that is worthwhile and the active process has spare CPU. */
  async whenWanted(): Promise<void> {
    const { signal } = this.#cancellation;
    const { config, stateFolder } = this.#options.effective;
    const { warm_up: when } = config.proxy;
    if (when === "never") return;
    if (when === "busy") await sleep(STANDBY_DELAY_MS, undefined, { ref: false });
    while (!signal.aborted) {
      if ((await this.#isWanted()) && (when === "always" || !(await isLoaded(stateFolder))))
        return await this.#run({ signal, pauseFactor: STANDBY_PAUSE_FACTOR });
      await sleep(POLL_MS, undefined, { ref: false });
    }
  }

  /** Warms up the new process of an upgrade, if that is worthwhile now. */
  async beforeUpgrade(): Promise<void> {
    if (!(await this.#isWanted())) return;
    const limit = AbortSignal.timeout(UPGRADE_LIMIT_MS);
    await this.#run({
      signal: AbortSignal.any([this.#cancellation.signal, limit]),
      pauseFactor: 0,
    });
  }

  /** Stops the warm-up permanently, because the process has to serve or exit. */
  cancel(): void {
    this.#cancellation.abort();
  }

  async #isWanted(): Promise<boolean> {
    const { config, mode, stateFolder } = this.#options.effective;
    if (mode !== "edge" || config.proxy.warm_up === "never") return false;
    return config.proxy.warm_up === "always" || (await wasBusy(stateFolder));
  }

  /** Resolves as soon as `signal` aborts, without waiting for the threads to close their sockets. */
  async #run(pace: WarmUpPace): Promise<void> {
    const { signal } = pace;
    if (signal.aborted) return;
    const { effective, log, warmUpThreads } = this.#options;
    await Promise.race([
      Promise.all([runWarmUp(effective, log, pace), warmUpThreads(pace)]),
      new Promise((resolve) => signal.addEventListener("abort", resolve)),
    ]);
  }
}

/** A standby starts soon after the active process, which should finish its own startup first. */
const STANDBY_DELAY_MS = 30_000;
/** Nothing waits for a standby, so its requests use at most a quarter of a core. */
const STANDBY_PAUSE_FACTOR = 3;
const POLL_MS = 5_000;
/** The supervisor rolls an upgrade back after 30 seconds without progress. */
const UPGRADE_LIMIT_MS = 10_000;
