/** Adds up the counters of the mergers that a store has had, one for each schema. */
import type { ApplyStats } from "./apply.ts";

export function sumApplyStats(all: readonly ApplyStats[]): ApplyStats {
  const sum: ApplyStats = {
    slices: 0,
    slicesOverBudget: 0,
    slicesRetried: 0,
    changesetsRefused: 0,
    rowsChanged: 0,
    rowsWrittenDirectly: 0,
    keptRefused: 0,
  };
  const names = Object.keys(sum) as (keyof ApplyStats)[];
  for (const stats of all) for (const name of names) sum[name] += stats[name];
  return sum;
}
