/**
 * Adds the saved usage of other processes to the counters of this one, and merges the run files of
 * exited processes into the totals file (see `usage-files.ts`).
 *
 * It runs on the replica thread. Only one process has that thread at a time, so the totals file has
 * one writer.
 */
import { errorText, PatinaError } from "#base/errors.ts";
import type { DeletedApps } from "./deleted-apps.ts";
import { SavedTotals } from "./saved-totals.ts";
import type { UsagePage, UsageQuery, UsageTotals } from "./usage-types.ts";
import { addTotals, DETAIL_FILES, TRAFFIC_FILES } from "./usage-files.ts";
import { UNATTRIBUTED, type UsagePlan } from "./usage-layout.ts";
import type { UsageReader } from "./usage-reader.ts";

/** The methods reject with `USAGE_FILE` if a file cannot be used, so totals are never too low. */
export class UsageLedger {
  readonly #plan: UsagePlan;
  readonly #reader: UsageReader;
  readonly #traffic: SavedTotals;
  readonly #details: SavedTotals;
  #queue: Promise<unknown> = Promise.resolve();

  constructor(plan: UsagePlan, reader: UsageReader) {
    this.#plan = plan;
    this.#reader = reader;
    this.#traffic = new SavedTotals(plan, TRAFFIC_FILES);
    this.#details = new SavedTotals(plan, DETAIL_FILES);
  }

  async list({ apps, after, limit }: UsageQuery): Promise<UsagePage> {
    const reader = this.#reader;
    const details = await this.#enqueue(() => this.#details.read());
    const { totalsByApp, since } = await this.#enqueue(() => this.#traffic.read());
    const current = reader.apps();
    const known = apps?.filter((app) => current.has(app) || totalsByApp.has(app));
    const ids = firstAfter(known ?? unionOf(current, totalsByApp), after, limit + 1);
    const viewOf = (app: string): UsageTotals => {
      const counters = reader.read(app);
      const [requests = 0, received_bytes = 0, sent_bytes = 0, tcp_connections = 0] = addTotals(
        TRAFFIC_FILES.totalsOf(counters),
        totalsByApp.get(app) ?? [],
      );
      const [http3_requests = 0, cache_hits = 0, cache_misses = 0] = addTotals(
        DETAIL_FILES.totalsOf(counters),
        details.totalsByApp.get(app) ?? [],
      );
      const traffic = { requests, received_bytes, sent_bytes, tcp_connections };
      return { ...traffic, http3_requests, cache_hits, cache_misses };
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
      await this.#traffic.compact();
      await this.#details.compact();
    });
  }

  /**
   * Discards the totals of apps that were deleted long ago. An app that a running process has counted
   * is kept until that process has exited, so that its totals never become partial.
   */
  expire(deleted: DeletedApps): Promise<void> {
    return this.#enqueue(async () => {
      if (!deleted.isDue) return;
      await this.#traffic.remove(async (apps, running) => {
        const candidates = await deleted.expiredOf(apps.filter((app) => app !== UNATTRIBUTED));
        const current = this.#reader.apps();
        const expired = candidates.filter((app) => !current.has(app) && !running.has(app));
        // Remove the details first, because a retry after a crash finds apps only in the traffic totals.
        if (expired.length > 0) await this.#details.remove(async () => expired);
        return expired;
      });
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
