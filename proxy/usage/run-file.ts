/** Writes this process's run file of one `FileSet` (see `usage-files.ts`), in short slices. */
import { constants } from "node:fs";
import { type FileHandle, mkdir, open } from "node:fs/promises";
import { join } from "node:path";
import { setImmediate as nextIteration } from "node:timers/promises";
import { writeAtomically } from "#base/atomic-file.ts";
import { entryLine, type FileSet, headerLine, runFileOf, type Entry } from "./usage-files.ts";
import type { UsagePlan } from "./usage-layout.ts";
import type { UsageReader } from "./usage-reader.ts";
import { APP, type PlacedTotal, totalOf } from "./usage-counters.ts";

interface RunFileOptions {
  readonly plan: UsagePlan;
  readonly set: FileSet;
  readonly reader: UsageReader;
  /** Receives the counters of each app that a save reads. */
  readonly onCounters?: (counters: Float64Array) => void;
}

export class RunFile {
  readonly #plan: UsagePlan;
  readonly #set: FileSet;
  readonly #reader: UsageReader;
  readonly #onCounters: RunFileOptions["onCounters"];
  readonly #counters = new Float64Array(APP.fields);
  /** The totals in the file, for each of the reader's rows. */
  #saved = new Float64Array(0);
  /** The result of `UsageReader.revisionOf` for each row, from before its totals were read. */
  #revisions: number[] = [];
  /** Number of entries in the file, or null if the next save must replace the file. */
  #entries: number | null = null;

  constructor({ plan, set, reader, onCounters }: RunFileOptions) {
    this.#plan = plan;
    this.#set = set;
    this.#reader = reader;
    this.#onCounters = onCounters;
  }

  /** Resolves when the totals are on disk. After a failure, the next call replaces the file. */
  async save(): Promise<void> {
    try {
      await this.#write();
    } catch (error) {
      this.#entries = null;
      throw error;
    }
  }

  async #write(): Promise<void> {
    const { runId, startedAtMs } = this.#plan;
    const directory = join(this.#plan.directory, this.#set.subdirectory);
    const { length } = this.#set.columns;
    const { size } = await this.#reader.loadApps();
    // Every bank has the record for unattributed traffic, even if there has been no traffic.
    if (size <= 1) return;
    if (this.#saved.length < size * length) {
      const saved = new Float64Array(Math.ceil(size * 1.5) * length);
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
    this.#revisions = [];
    const write = async (file: FileHandle): Promise<void> => {
      await file.appendFile(headerLine({ since: startedAtMs, merged: [] }));
      this.#entries = await this.#appendIncreases(file);
    };
    await writeAtomically(path, write, { durable: true });
  }

  /** Appends an entry for each app whose totals differ from the saved ones. Returns their number. */
  async #appendIncreases(file: FileHandle): Promise<number> {
    const saved = this.#saved;
    const { columns } = this.#set;
    const { length } = columns;
    const totals: Entry = [];
    const increases: Entry = [];
    let text = "";
    let entries = 0;
    let work = 0;
    for (const [app, row] of this.#reader.apps()) {
      // An app that has appeared since this save began is left to the next one.
      if (row * length + length > saved.length) break;
      if (work >= APPS_PER_SLICE) {
        work = 0;
        await nextIteration();
      }
      const revision = this.#reader.revisionOf(app, row);
      const isIdle = revision === this.#revisions[row];
      work += isIdle ? IDLE_APP_COST : 1;
      if (isIdle) continue;
      this.#revisions[row] = revision;
      // Reusing the arrays keeps the heap from growing while most apps are idle.
      const counters = this.#reader.read(app, this.#counters);
      this.#onCounters?.(counters);
      for (let at = 0; at < length; at++) {
        const total = (totals[at] = totalOf(counters, columns[at] as PlacedTotal));
        increases[at] = total - (saved[row * length + at] as number);
      }
      if (increases.some(isPositive)) {
        text += entryLine(app, increases);
        entries += 1;
        saved.set(totals, row * length);
      }
      if (text.length >= WRITE_LENGTH) {
        await file.appendFile(text);
        text = "";
      }
    }
    if (text !== "") await file.appendFile(text);
    return entries;
  }
}

function isPositive(value: number): boolean {
  return value > 0;
}

const APPS_PER_SLICE = 200;
/** The time to skip an idle app, relative to the time to read one. */
const IDLE_APP_COST = 0.1;
const WRITE_LENGTH = 32_768;
/** The file is replaced by one with a single entry per app when it has grown past these limits. */
const ENTRIES_PER_APP_MAX = 4;
const ENTRIES_MIN = 1_000;
