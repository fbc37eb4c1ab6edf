/** Reads and merges the usage files of other processes, for one `FileSet` (see `usage-files.ts`). */
import { readdir, rm, stat } from "node:fs/promises";
import { join } from "node:path";
import { writeAtomically } from "#base/atomic-file.ts";
import { fallbackOn } from "#base/errors.ts";
import { probeProcess } from "#base/system-facts.ts";
import {
  entryLine,
  type FileSet,
  headerLine,
  pidOfRunFile,
  readUsageFile,
  runFileOf,
  type Entry,
  TOTALS_FILE,
} from "./usage-files.ts";
import type { UsagePlan } from "./usage-layout.ts";

/** The sum of some files. */
interface SavedUsage {
  readonly totalsByApp: ReadonlyMap<string, Readonly<Entry>>;
  readonly since: number;
}

/** The caller must not run two methods concurrently. */
export class SavedTotals {
  readonly #plan: UsagePlan;
  readonly #set: FileSet;
  readonly #directory: string;
  /** The files that were last read. The fingerprint changes with their names, sizes and times. */
  #cache: { readonly fingerprint: string; readonly saved: SavedUsage } | null = null;

  constructor(plan: UsagePlan, set: FileSet) {
    this.#plan = plan;
    this.#set = set;
    this.#directory = join(plan.directory, set.subdirectory);
  }

  /** Returns the sum of all files except this process's own, and the columns of its entries. */
  async read(): Promise<SavedUsage & Pick<FileSet, "columns">> {
    const names = (await this.#otherFiles()).filter(isComplete);
    const stats = await Promise.all(names.map((name) => stat(join(this.#directory, name))));
    const fingerprint = JSON.stringify([names, stats.map(({ size, mtimeMs }) => [size, mtimeMs])]);
    if (this.#cache?.fingerprint !== fingerprint)
      this.#cache = { fingerprint, saved: await this.#sum(names) };
    return { ...this.#cache.saved, columns: this.#set.columns };
  }

  /** Merges the files of exited processes, and frees the memory of the files that were last read. */
  async compact(): Promise<void> {
    this.#cache = null;
    const names = await this.#otherFiles();
    // The check precedes the read, because a process saves once more just before it exits.
    const ended = names.filter((name) => hasExited(pidOfRunFile(name)));
    const merged = ended.filter(isComplete);
    if (merged.length > 0) {
      const files = names.filter((name) => name === TOTALS_FILE || merged.includes(name));
      await this.#writeTotals(await this.#sum(files), merged);
    }
    for (const name of ended) await rm(join(this.#directory, name), { force: true });
  }

  /**
   * Removes apps from the totals file, if it exists. `select` receives the apps in that file and those
   * in the run files, and returns the apps to remove.
   */
  async remove(
    select: (apps: string[], running: ReadonlyMap<string, unknown>) => Promise<readonly string[]>,
  ): Promise<void> {
    const names = (await this.#otherFiles()).filter(isComplete);
    if (!names.includes(TOTALS_FILE)) return;
    const totalsByApp = new Map<string, Entry>();
    const header = await readUsageFile(join(this.#directory, TOTALS_FILE), this.#set, totalsByApp);
    const running = (await this.#sum(names.slice(1))).totalsByApp;
    const { size } = totalsByApp;
    for (const app of await select([...totalsByApp.keys()], running)) totalsByApp.delete(app);
    if (totalsByApp.size === size) return;
    await this.#writeTotals({ totalsByApp, since: header.since }, header.merged);
  }

  /** Returns the totals file first, if it exists, and then the run files of other processes. */
  async #otherFiles(): Promise<string[]> {
    const names = await readdir(this.#directory).catch(fallbackOn<string[]>("ENOENT", []));
    const own = runFileOf(this.#plan.runId);
    const runs = names.filter((name) => pidOfRunFile(name) !== null && !name.startsWith(own));
    return names.includes(TOTALS_FILE) ? [TOTALS_FILE, ...runs] : runs;
  }

  async #sum(names: readonly string[]): Promise<SavedUsage> {
    const totalsByApp = new Map<string, Entry>();
    const merged = new Set<string>();
    let since = Infinity;
    for (const name of names) {
      // A crash can leave a run file behind after it was merged.
      if (merged.has(name)) continue;
      const header = await readUsageFile(join(this.#directory, name), this.#set, totalsByApp);
      for (const one of header.merged) merged.add(one);
      since = Math.min(since, header.since);
    }
    return { totalsByApp, since: Math.min(since, this.#plan.startedAtMs) };
  }

  async #writeTotals({ totalsByApp, since }: SavedUsage, merged: readonly string[]): Promise<void> {
    await writeAtomically(
      join(this.#directory, TOTALS_FILE),
      async (file) => {
        let text = headerLine({ since, merged });
        for (const [app, totals] of totalsByApp) {
          text += entryLine(app, totals);
          if (text.length < WRITE_LENGTH) continue;
          await file.appendFile(text);
          text = "";
        }
        await file.appendFile(text);
      },
      { durable: true },
    );
  }
}

function isComplete(name: string): boolean {
  return !name.endsWith(".tmp");
}

/**
 * Returns whether the writer of another run's file has exited. If an unrelated process has its PID,
 * the file is merged later, and is still included in the totals until then.
 */
function hasExited(pid: number | null): boolean {
  if (pid === null) return false;
  // Another user's process can have reused the PID.
  return pid === process.pid || probeProcess(pid) !== "own";
}

const WRITE_LENGTH = 65_536;
