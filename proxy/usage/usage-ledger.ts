/**
 * Adds the saved usage of other processes to the counters of this one, and merges the run files of
 * exited processes into the totals file (see `usage-files.ts`).
 *
 * It runs on the replica thread. Only one process has that thread at a time, so the totals file has
 * one writer.
 */
import { errorText, PatinaError } from "#base/errors.ts";
import { serialQueue } from "#base/serial-task.ts";
import { firstIds } from "#base/text/first-ids.ts";
import type { DeletedApps } from "./deleted-apps.ts";
import { SavedTotals } from "./saved-totals.ts";
import type { UsagePage, UsageQuery } from "./usage-types.ts";
import { DETAIL_FILES, TRAFFIC_FILES } from "./usage-files.ts";
import { UNATTRIBUTED, type UsagePlan } from "./usage-layout.ts";
import type { UsageReader } from "./usage-reader.ts";
import { totalOf, type Totals } from "./usage-counters.ts";

/** The methods reject with `USAGE_FILE` if a file cannot be used, so totals are never too low. */
export class UsageLedger {
  readonly #plan: UsagePlan;
  readonly #reader: UsageReader;
  readonly #traffic: SavedTotals;
  readonly #details: readonly SavedTotals[];
  readonly #queue = serialQueue();

  constructor(plan: UsagePlan, reader: UsageReader) {
    this.#plan = plan;
    this.#reader = reader;
    this.#traffic = new SavedTotals(plan, TRAFFIC_FILES);
    this.#details = DETAIL_FILES.map((set) => new SavedTotals(plan, set));
  }

  async list({ apps, after, limit }: UsageQuery): Promise<UsagePage> {
    const reader = this.#reader;
    const details = await Promise.all(this.#details.map((one) => this.#enqueue(() => one.read())));
    const traffic = await this.#enqueue(() => this.#traffic.read());
    const { totalsByApp, since } = traffic;
    const current = await reader.loadApps();
    const known = apps?.filter((app) => current.has(app) || totalsByApp.has(app));
    const ids = firstIds(known ?? unionOf(current, totalsByApp), after, limit + 1).ids;
    const viewOf = (app: string): Totals => {
      const counters = reader.read(app);
      const totals = {} as Totals;
      for (const { columns, totalsByApp } of [traffic, ...details]) {
        const saved = totalsByApp.get(app);
        for (const [at, total] of columns.entries())
          totals[total.name] = totalOf(counters, total) + (saved?.[at] ?? 0);
      }
      return totals;
    };
    return {
      since,
      usage: ids.slice(0, limit).map((app) => ({ app, ...viewOf(app) })),
      next: ids.length > limit ? (ids[limit - 1] ?? null) : null,
      ...(apps === null ? { unattributed: viewOf(UNATTRIBUTED) } : {}),
    };
  }

  /** See `SavedTotals.compact`. */
  compact(): Promise<void> {
    return this.#enqueue(async () => {
      for (const saved of [this.#traffic, ...this.#details]) await saved.compact();
    });
  }

  /**
   * Discards the totals of apps that were deleted long ago. An app that a running process has counted
   * is kept until that process has exited, so that its totals never become partial. `onExpired` receives the apps.
   */
  expire(deleted: DeletedApps, onExpired?: (apps: readonly string[]) => void): Promise<void> {
    return this.#enqueue(async () => {
      if (!deleted.isDue) return;
      await this.#traffic.remove(async (apps, running) => {
        const candidates = await deleted.expiredOf(apps.filter((app) => app !== UNATTRIBUTED));
        const current = await this.#reader.loadApps();
        const expired = candidates.filter((app) => !current.has(app) && !running.has(app));
        // Remove the details first, because a retry after a crash finds apps only in the traffic totals.
        if (expired.length > 0)
          for (const saved of this.#details) await saved.remove(async () => expired);
        onExpired?.(expired);
        return expired;
      });
    });
  }

  #enqueue<Result>(task: () => Promise<Result>): Promise<Result> {
    return this.#queue(task).catch((cause: unknown) => {
      if (cause instanceof PatinaError) throw cause;
      const text = `cannot use the usage totals in ${this.#plan.directory}: ${errorText(cause)}`;
      throw new PatinaError("USAGE_FILE", text, { cause });
    });
  }
}

function* unionOf(first: ReadonlyMap<string, unknown>, second: ReadonlyMap<string, unknown>) {
  yield* first.keys();
  for (const key of second.keys()) if (!first.has(key)) yield key;
}
