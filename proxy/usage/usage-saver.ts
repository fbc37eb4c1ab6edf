/**
 * Saves the usage of this process to its run files (see `usage-files.ts`).
 *
 * It runs on the main thread, which is the only one that exists in every phase: a standby and a
 * process that an upgrade has replaced serve requests without a replica thread. The main thread also
 * serves requests, so a save works in slices of a fraction of a millisecond.
 */
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { repeat } from "#base/periodic-task.ts";
import { RunFile } from "./run-file.ts";
import { DETAIL_FILES, TRAFFIC_FILES, type FileSet } from "./usage-files.ts";
import type { UsagePlan } from "./usage-layout.ts";
import { UsageReader } from "./usage-reader.ts";
import { totalOf } from "./usage-counters.ts";

export class UsageSaver {
  readonly #plan: UsagePlan;
  readonly #log: Logger;
  readonly #traffic: RunFile;
  /** A set is added when its first total is counted, so that most edges write only one file. */
  readonly #details = new Map<FileSet, RunFile>();
  #saving = Promise.resolve();
  #isFailing = false;

  constructor(plan: UsagePlan, log: Logger) {
    this.#plan = plan;
    this.#log = log;
    const reader = new UsageReader(plan);
    const onCounters = (counters: Float64Array): void => {
      for (const set of DETAIL_FILES) {
        if (!this.#details.has(set) && hasTotals(set, counters))
          this.#details.set(set, new RunFile({ plan, reader, set }));
      }
    };
    this.#traffic = new RunFile({ plan, reader, set: TRAFFIC_FILES, onCounters });
  }

  /** Saves periodically. `intervalMs` is checked every second, so it may change. */
  start(intervalMs: () => number): void {
    const schedule = (savedAtMs: number): void => {
      const check = (): void => {
        const leftMs = savedAtMs + intervalMs() - performance.now();
        if (leftMs > CHECK_MS) return;
        checks.stop();
        const save = () => void this.save().then(() => schedule(performance.now()));
        setTimeout(save, Math.max(leftMs, 0)).unref();
      };
      const checks = repeat(CHECK_MS, check);
      check();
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
      for (const file of this.#details.values()) await file.save();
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

function hasTotals({ columns }: FileSet, counters: Float64Array): boolean {
  for (const total of columns) if (totalOf(counters, total) > 0) return true;
  return false;
}

const CHECK_MS = 1_000;
