/**
 * Saves the usage of this process to its run files (see `usage-files.ts`).
 *
 * It runs on the main thread, which is the only one that exists in every phase: a standby and a
 * process that an upgrade has replaced serve requests without a replica thread. The main thread also
 * serves requests, so a save works in slices of a fraction of a millisecond.
 */
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { RunFile } from "./run-file.ts";
import { DETAIL_FILES, type Totals, TRAFFIC_FILES } from "./usage-files.ts";
import type { UsagePlan } from "./usage-layout.ts";
import { UsageReader } from "./usage-reader.ts";

export class UsageSaver {
  readonly #plan: UsagePlan;
  readonly #log: Logger;
  readonly #traffic: RunFile;
  readonly #details: RunFile;
  /** False until an app has used HTTP/3 or the cache, so that an edge without them writes only one file. */
  #hasDetails = false;
  #saving = Promise.resolve();
  #isFailing = false;

  constructor(plan: UsagePlan, log: Logger) {
    this.#plan = plan;
    this.#log = log;
    const reader = new UsageReader(plan);
    const details: Totals = [];
    const onCounters = (counters: Float64Array): void => {
      this.#hasDetails ||= DETAIL_FILES.totalsOf(counters, details).some(Boolean);
    };
    this.#traffic = new RunFile({ plan, reader, set: TRAFFIC_FILES, onCounters });
    this.#details = new RunFile({ plan, reader, set: DETAIL_FILES });
  }

  /** Saves periodically. `intervalMs` is checked every second, so it may change. */
  start(intervalMs: () => number): void {
    const schedule = (savedAtMs: number): void => {
      const leftMs = savedAtMs + intervalMs() - performance.now();
      if (leftMs > 0) setTimeout(schedule, Math.min(leftMs, CHECK_MS), savedAtMs).unref();
      else void this.save().then(() => schedule(performance.now()));
    };
    schedule(performance.now());
  }

  /** Resolves when the usage so far is on disk. A failure is logged, and the next save repairs it. */
  save(): Promise<void> {
    return (this.#saving = this.#saving.then(() => this.#saveOrLog()));
  }

  async #saveOrLog(): Promise<void> {
    const { directory } = this.#plan;
    try {
      await this.#traffic.save();
      if (this.#hasDetails) await this.#details.save();
      this.#isFailing = false;
    } catch (error) {
      if (this.#isFailing) return;
      this.#isFailing = true;
      const text =
        `cannot save usage totals in ${directory}: ${errorText(error)}; they are kept in memory,` +
        " but will be lost if the edge stops before the directory is writable";
      this.#log.error("usage-not-saved", text);
    }
  }
}

const CHECK_MS = 1_000;
