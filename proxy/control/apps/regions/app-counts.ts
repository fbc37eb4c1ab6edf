/** Counts each region's apps in the global database by ranges of IDs, so that a change rereads only its own range. */
import { serialQueue } from "#base/serial-task.ts";
import { watchKeys } from "#replica/store/thread/table-follower.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import { REGION_APPS } from "#routing/regions/global-rows.ts";

export interface RegionApps {
  readonly region: string;
  readonly apps: number;
}

type CountedStore = Pick<StoreClient, "select" | "watchTable">;

/** The apps from `first` up to, but excluding, the next range's `first`. SQLite orders IDs by their bytes. */
interface Range {
  readonly first: Buffer;
  counts: readonly RegionApps[];
  changes: number;
  /** The value of `changes` before `counts` was read. */
  countedAt: number;
}

export class AppCounts {
  readonly #store: CountedStore;
  readonly #ranges = [rangeFrom("")];
  /** Null until the first read, so an edge that is never queried does no work. */
  #watch: { close(): void } | null = null;
  readonly #enqueue = serialQueue();

  constructor(store: CountedStore) {
    this.#store = store;
  }

  /** Returns every region that has a capacity row, with the number of apps that it can serve. */
  read(): Promise<RegionApps[]> {
    return this.#enqueue(() => this.#count());
  }

  stop(): void {
    this.#watch?.close();
  }

  async #count(): Promise<RegionApps[]> {
    this.#watch ??= await watchKeys(this.#store, REGION_APPS, {
      onKeys: (keys) => {
        for (const [app] of keys) this.#rangeOf(Buffer.from(String(app))).changes += 1;
      },
    });
    const totals = new Map<string, number>();
    for (const [at, range] of this.#ranges.entries()) {
      if (range.countedAt !== range.changes) await this.#recount(range, at);
      for (const { region, apps } of range.counts)
        totals.set(region, (totals.get(region) ?? 0) + apps);
    }
    return [...totals.keys()]
      .toSorted()
      .map((region) => ({ region, apps: totals.get(region) ?? 0 }));
  }

  /** Splits a range that has grown too long, and counts its first part. */
  async #recount(range: Range, at: number): Promise<void> {
    const { changes } = range;
    const select = (columns: string, rest: string) => {
      const bounds = this.#ranges.slice(at, at + 2).map(({ first }) => first.toString());
      // All text sorts before an empty blob.
      const end = bounds.length === 2 ? "?" : "x''";
      const sql = `SELECT ${columns} FROM ${REGION_APPS} WHERE app_id >= ? AND app_id < ${end} ${rest}`;
      return this.#store.select(sql, bounds);
    };
    const idAt = async (offset: number) =>
      (await select("app_id", `ORDER BY app_id LIMIT 1 OFFSET ${offset}`))[0]?.[0];
    if ((await idAt(2 * RANGE_ROWS)) !== undefined) {
      const next = rangeFrom(String((await idAt(RANGE_ROWS)) ?? ""));
      if (next.first.compare(range.first) > 0) this.#ranges.splice(at + 1, 0, next);
    }
    const rows = await select("region, sum(room > 0)", "GROUP BY region");
    range.counts = rows.map(([region, apps]) => ({ region: String(region), apps: Number(apps) }));
    range.countedAt = changes;
  }

  #rangeOf(app: Buffer): Range {
    let low = 0;
    let high = this.#ranges.length;
    while (high - low > 1) {
      const middle = (low + high) >> 1;
      if ((this.#ranges[middle] as Range).first.compare(app) <= 0) low = middle;
      else high = middle;
    }
    return this.#ranges[low] as Range;
  }
}

function rangeFrom(first: string): Range {
  return { first: Buffer.from(first), counts: [], changes: 1, countedAt: 0 };
}

/** A range has up to twice this many rows, which the store thread counts in under a millisecond. */
const RANGE_ROWS = 500;
