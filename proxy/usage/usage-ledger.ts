/**
 * Adds the saved usage of other processes to the counters of this one, and merges the run files of
 * exited processes into the totals file (see `usage-files.ts`).
 *
 * It runs on the replica thread. Only one process has that thread at a time, so the totals file has
 * one writer.
 */
import { readdir, rm, stat } from "node:fs/promises";
import { join } from "node:path";
import { writeAtomically } from "#base/atomic-file.ts";
import { errorText, PatinaError } from "#base/errors.ts";
import type { DeletedApps } from "./deleted-apps.ts";
import type { UsagePage, UsageQuery } from "./usage-types.ts";
import {
  addTotals,
  entryLine,
  headerLine,
  pidOfRunFile,
  readUsageFile,
  runFileOf,
  type Totals,
  TOTALS_FILE,
  totalsOf,
} from "./usage-files.ts";
import { UNATTRIBUTED, type UsagePlan } from "./usage-layout.ts";
import type { UsageReader } from "./usage-reader.ts";

/** The sum of some files. */
interface SavedUsage {
  readonly totalsByApp: ReadonlyMap<string, Readonly<Totals>>;
  readonly since: number;
}

/** The methods reject with `USAGE_FILE` if a file cannot be used, so totals are never too low. */
export class UsageLedger {
  readonly #plan: UsagePlan;
  readonly #reader: UsageReader;
  /** The files that were last read. The fingerprint changes with their names, sizes and times. */
  #cache: { readonly fingerprint: string; readonly saved: SavedUsage } | null = null;
  #queue: Promise<unknown> = Promise.resolve();

  constructor(plan: UsagePlan, reader: UsageReader) {
    this.#plan = plan;
    this.#reader = reader;
  }

  async list({ apps, after, limit }: UsageQuery): Promise<UsagePage> {
    const reader = this.#reader;
    const { totalsByApp, since } = await this.#enqueue(() => this.#readOthers());
    const current = reader.apps();
    const known = apps?.filter((app) => current.has(app) || totalsByApp.has(app));
    const ids = firstAfter(known ?? unionOf(current, totalsByApp), after, limit + 1);
    const viewOf = (app: string) => {
      const totals = addTotals(totalsOf(reader.read(app)), totalsByApp.get(app) ?? []);
      const [requests, received_bytes, sent_bytes, tcp_connections, http3_requests] = totals;
      const cache = { cache_hits: totals[5], cache_misses: totals[6] };
      return { requests, received_bytes, sent_bytes, tcp_connections, http3_requests, ...cache };
    };
    return {
      since,
      usage: ids.slice(0, limit).map((app) => ({ app, ...viewOf(app) })),
      next: ids.length > limit ? (ids[limit - 1] ?? null) : null,
      ...(apps === null ? { unattributed: viewOf(UNATTRIBUTED) } : {}),
    };
  }

  /** Merges the files of exited processes, and frees the memory of the files that were last read. */
  compact(): Promise<void> {
    return this.#enqueue(async () => {
      const { directory } = this.#plan;
      this.#cache = null;
      const names = await this.#otherFiles();
      // The check precedes the read, because a process saves once more just before it exits.
      const ended = names.filter((name) => hasExited(pidOfRunFile(name)));
      const merged = ended.filter(isComplete);
      if (merged.length > 0) {
        const files = names.filter((name) => name === TOTALS_FILE || merged.includes(name));
        await this.#writeTotals(await this.#sum(files), merged);
      }
      for (const name of ended) await rm(join(directory, name), { force: true });
    });
  }

  /**
   * Discards the totals of apps that were deleted long ago. An app that a running process has counted
   * is kept until that process has exited, so that its totals never become partial.
   */
  expire(deleted: DeletedApps): Promise<void> {
    return this.#enqueue(async () => {
      const names = (await this.#otherFiles()).filter(isComplete);
      if (!deleted.isDue || !names.includes(TOTALS_FILE)) return;
      const totalsByApp = new Map<string, Totals>();
      const header = await readUsageFile(join(this.#plan.directory, TOTALS_FILE), totalsByApp);
      const running = (await this.#sum(names.slice(1))).totalsByApp;
      const apps = [...totalsByApp.keys()].filter((app) => app !== UNATTRIBUTED);
      const candidates = await deleted.expiredOf(apps);
      const current = this.#reader.apps();
      const expired = candidates.filter((app) => !current.has(app) && !running.has(app));
      if (expired.length === 0) return;
      for (const app of expired) totalsByApp.delete(app);
      await this.#writeTotals({ totalsByApp, since: header.since }, header.merged);
    });
  }

  #enqueue<Result>(task: () => Promise<Result>): Promise<Result> {
    const result = this.#queue.then(task).catch((cause: unknown) => {
      if (cause instanceof PatinaError) throw cause;
      const text = `cannot use the usage totals in ${this.#plan.directory}: ${errorText(cause)}`;
      throw new PatinaError("USAGE_FILE", text, { cause });
    });
    this.#queue = Promise.allSettled([result]);
    return result;
  }

  async #readOthers(): Promise<SavedUsage> {
    const names = (await this.#otherFiles()).filter(isComplete);
    const stats = await Promise.all(names.map((name) => stat(join(this.#plan.directory, name))));
    const fingerprint = JSON.stringify([names, stats.map(({ size, mtimeMs }) => [size, mtimeMs])]);
    if (this.#cache?.fingerprint !== fingerprint)
      this.#cache = { fingerprint, saved: await this.#sum(names) };
    return this.#cache.saved;
  }

  /** Returns the totals file first, if it exists, and then the run files of other processes. */
  async #otherFiles(): Promise<string[]> {
    const { directory, runId } = this.#plan;
    const names = await readdir(directory).catch((error: NodeJS.ErrnoException): string[] => {
      if (error.code === "ENOENT") return [];
      throw error;
    });
    const own = runFileOf(runId);
    const runs = names.filter((name) => pidOfRunFile(name) !== null && !name.startsWith(own));
    return names.includes(TOTALS_FILE) ? [TOTALS_FILE, ...runs] : runs;
  }

  async #sum(names: readonly string[]): Promise<SavedUsage> {
    const { directory, startedAtMs } = this.#plan;
    const totalsByApp = new Map<string, Totals>();
    const merged = new Set<string>();
    let since = Infinity;
    for (const name of names) {
      // A crash can leave a run file behind after it was merged.
      if (merged.has(name)) continue;
      const header = await readUsageFile(join(directory, name), totalsByApp);
      for (const one of header.merged) merged.add(one);
      since = Math.min(since, header.since);
    }
    return { totalsByApp, since: Math.min(since, startedAtMs) };
  }

  async #writeTotals({ totalsByApp, since }: SavedUsage, merged: readonly string[]): Promise<void> {
    await writeAtomically(
      join(this.#plan.directory, TOTALS_FILE),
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
  try {
    return pid === process.pid || !process.kill(pid, 0);
  } catch {
    // The process has exited, or its PID belongs to another user's process.
    return true;
  }
}

function* unionOf(first: ReadonlyMap<string, unknown>, second: ReadonlyMap<string, unknown>) {
  yield* first.keys();
  for (const key of second.keys()) if (!first.has(key)) yield key;
}

/** Returns the first `count` IDs that sort after `after`, without sorting all of them. */
function firstAfter(ids: Iterable<string>, after: string, count: number): string[] {
  let first: string[] = [];
  let last: string | undefined;
  for (const id of ids) {
    if (id <= after || (last !== undefined && id > last)) continue;
    if (first.push(id) < count * 2) continue;
    first = first.toSorted().slice(0, count);
    last = first.at(-1);
  }
  return first.toSorted().slice(0, count);
}

const WRITE_LENGTH = 65_536;
