/** Lists the outage scenarios, runs one, and formats its timeline. */
import { checkpointRestore } from "./checkpoint-restore.ts";
import { lostRegion } from "./lost-region.ts";
import { nullableColumn } from "./nullable-column.ts";
import { OutageCluster, type OutageRun, type TimelineEntry } from "./outage-cluster.ts";
import type { Outage } from "./outage.ts";
import { stallingChange } from "./stalling-change.ts";
import { writeStorm } from "./write-storm.ts";

export const OUTAGES: readonly Outage[] = [
  stallingChange,
  nullableColumn,
  writeStorm,
  lostRegion,
  checkpointRestore,
];

export async function runOutage(outage: Outage, run: OutageRun): Promise<TimelineEntry[]> {
  await using cluster = new OutageCluster(run, outage.configure(run));
  await cluster.start();
  await outage.play(cluster, run);
  return cluster.timeline;
}

export function formatTimeline(timeline: readonly TimelineEntry[]): string {
  const lines = timeline.map(({ atMs, text, isFailure }) => {
    return `${(atMs / 1_000).toFixed(2).padStart(7)} s  ${isFailure ? "FAILED: " : ""}${text}`;
  });
  return lines.join("\n");
}
