/**
 * Saves the usage of this process to its run file (see `usage-files.ts`).
 *
 * It runs on the main thread, which is the only one that exists in every phase: a standby and a
 * process that an upgrade has replaced serve requests without a replica thread. The main thread also
 * serves requests, so a save works in slices of a fraction of a millisecond.
 */
import { constants } from "node:fs";
import { type FileHandle, mkdir, open } from "node:fs/promises";
import { join } from "node:path";
import { setImmediate as nextIteration } from "node:timers/promises";
import { writeAtomically } from "#base/atomic-file.ts";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import {
  emptyTotals,
  entryLine,
  headerLine,
  runFileOf,
  TOTALS_LENGTH,
  totalsOf,
} from "./usage-files.ts";
import { APP, type UsagePlan } from "./usage-layout.ts";
import { UsageReader } from "./usage-reader.ts";

export class UsageSaver {
  readonly #plan: UsagePlan;
  readonly #log: Logger;
  readonly #reader: UsageReader;
  readonly #counters = new Float64Array(APP.fields);
  /** The totals in the file, with four values for each of the reader's rows. */
  #saved = new Float64Array(0);
  /** Number of entries in the file, or null if the next save must replace the file. */
  #entries: number | null = null;
  #saving = Promise.resolve();
  #isFailing = false;

  constructor(plan: UsagePlan, log: Logger) {
    this.#plan = plan;
    this.#log = log;
    this.#reader = new UsageReader(plan);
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
      await this.#write();
      this.#isFailing = false;
    } catch (error) {
      this.#entries = null;
      if (this.#isFailing) return;
      this.#isFailing = true;
      const text =
        `cannot save usage totals in ${directory}: ${errorText(error)}; they are kept in memory,` +
        " but will be lost if the edge stops before the directory is writable";
      this.#log.error("usage-not-saved", text);
    }
  }

  async #write(): Promise<void> {
    const { directory, runId, startedAtMs } = this.#plan;
    const { size } = this.#reader.apps();
    // Every bank has the record for unattributed traffic, even if there has been no traffic.
    if (size <= 1) return;
    if (this.#saved.length < size * TOTALS_LENGTH) {
      const saved = new Float64Array(Math.ceil(size * 1.5) * TOTALS_LENGTH);
      saved.set(this.#saved);
      this.#saved = saved;
    }
    const path = join(directory, runFileOf(runId));
    if (this.#entries !== null && this.#entries <= size * ENTRIES_PER_APP_MAX + ENTRIES_MIN) {
      // Without O_CREAT, a removed file causes an error, after which it is written completely.
      await using file = await open(path, constants.O_WRONLY | constants.O_APPEND);
      const added = await this.#appendIncreases(file);
      if (added > 0) await file.datasync();
      this.#entries += added;
      return;
    }
    await mkdir(directory, { recursive: true });
    this.#saved.fill(0);
    const write = async (file: FileHandle): Promise<void> => {
      await file.appendFile(headerLine({ since: startedAtMs, merged: [] }));
      this.#entries = await this.#appendIncreases(file);
    };
    await writeAtomically(path, write, { durable: true });
  }

  /** Appends an entry for each app whose totals differ from the saved ones. Returns their number. */
  async #appendIncreases(file: FileHandle): Promise<number> {
    const saved = this.#saved;
    const totals = emptyTotals();
    const increases = emptyTotals();
    let [text, entries] = ["", 0];
    for (const [app, row] of this.#reader.apps()) {
      // An app that has appeared since this save began is left to the next one.
      if (row * TOTALS_LENGTH + TOTALS_LENGTH > saved.length) break;
      // Reusing the arrays keeps the heap from growing while most apps are idle.
      totalsOf(this.#reader.read(app, this.#counters), totals);
      for (let at = 0; at < TOTALS_LENGTH; at++)
        increases[at] = (totals[at] as number) - (saved[row * TOTALS_LENGTH + at] as number);
      if (increases.some(isPositive)) {
        text += entryLine(app, increases);
        entries += 1;
        saved.set(totals, row * TOTALS_LENGTH);
      }
      if (text.length >= WRITE_LENGTH) {
        await file.appendFile(text);
        text = "";
      } else if (row % APPS_PER_SLICE === APPS_PER_SLICE - 1) await nextIteration();
    }
    if (text !== "") await file.appendFile(text);
    return entries;
  }
}

function isPositive(value: number): boolean {
  return value > 0;
}

const CHECK_MS = 1_000;
const APPS_PER_SLICE = 200;
const WRITE_LENGTH = 32_768;
/** The file is replaced by one with a single entry per app when it has grown past these limits. */
const ENTRIES_PER_APP_MAX = 4;
const ENTRIES_MIN = 1_000;
