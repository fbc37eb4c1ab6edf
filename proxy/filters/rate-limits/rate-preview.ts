/** Replaces the rate table in a dry run. It reads the real usage, and counts the run's own requests separately. */
import type { RateTable } from "#routing/rates/rate-table.ts";
import type { DryRun } from "../../exchange/filter.ts";
import type { RateLimit } from "./rate-limit.ts";

export interface RateCounter {
  take(limit: RateLimit, nowMs: number): number;
  give(limit: RateLimit): void;
}

export function previewRates(table: RateTable, dryRun: DryRun): RateCounter {
  // A key counts twice if the app is its own auth app.
  const countByKey = COUNTS.getOrInsertComputed(dryRun, () => new Map());
  const add = ({ appLow, appHigh, low, high }: RateLimit, change: number): number => {
    const key = `${appLow} ${appHigh} ${low} ${high}`;
    const count = (countByKey.get(key) ?? 0) + change;
    countByKey.set(key, count);
    return count;
  };
  return {
    take(limit, nowMs) {
      dryRun.note(limit.describe());
      dryRun.assume("load", "a rate limit responds with 429 while its requests are used up");
      return table.peek(limit, nowMs, add(limit, 1));
    },
    give: (limit) => void add(limit, -1),
  };
}

const COUNTS = new WeakMap<DryRun, Map<string, number>>();
