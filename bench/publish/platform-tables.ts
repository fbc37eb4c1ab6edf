/** Renders the published tables and notes of the `platform` benchmark. */
import type { BenchReport } from "../support/measure.ts";
import { describePutTarget, describeResults, type RowFilter } from "../platform/report.ts";
import type { Tables } from "./figure-tables.ts";

export const PLATFORM_TABLES: Tables = {
  overview: (report) =>
    [
      describeResults(report, isForOperators),
      report.notes.filter((note) => !RUN_NOTE.test(note) && !note.startsWith("Rivals:")).join(" "),
    ].join("\n\n"),
  details: (report) =>
    [
      describeResults(report, (proxy, load) => !isForOperators(proxy, load)),
      describeDisturbances(report),
    ]
      .filter((part) => part !== "")
      .join("\n\n"),
};

/** Returns the results of a run with only HAProxy and Patina's `PUT` mode, and their pauses. */
export function describePutLatency(report: BenchReport): string {
  const target = describePutTarget(report);
  if (target === "") throw new Error("it did not measure both Patina and HAProxy");
  const parts = [target, describeResults(report, () => true)];
  return [...parts, describeDisturbances(report)].join("\n\n");
}

const isForOperators: RowFilter = (proxy) => proxy !== "control";

/** Merges the notes about single runs into one line for each kind of disturbance and proxy. */
function describeDisturbances({ notes }: BenchReport): string {
  const events = notes.flatMap((note) => RUN_NOTE.exec(note)?.[1]?.split(": ")[0] ?? []);
  return [...Map.groupBy(events, (event) => event)]
    .map(([event, { length }]) => `- In ${length} of the measurements, ${event}.`)
    .join("\n");
}

const RUN_NOTE = /^In run \d+ with the \w+ load, (.+)\.$/s;
