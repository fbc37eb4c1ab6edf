/** Formats the figures of several fleets as a Markdown table, with one column per fleet. */
import { percentile } from "#bench/support/measure.ts";
import type { FleetFigures } from "./measurements.ts";

type Row = readonly [label: string, cell: (figures: FleetFigures) => string];

export function formatFleetTable(fleets: readonly FleetFigures[]): string {
  return formatTable(ROWS.map(([label, cell]) => [label, ...fleets.map(cell)]));
}

/** Formats rows of cells, of which the first is the header. */
export function formatTable(rows: readonly (readonly string[])[]): string {
  const lines = rows.map((cells) => `| ${cells.join(" | ")} |`);
  return lines.toSpliced(1, 0, `|${"---|".repeat(rows[0]?.length ?? 0)}`).join("\n");
}

/** Returns the target for the 99th percentile of the time from a commit to 99.9% of the replicas. */
function spreadTargetMs({ longestOneWayMs }: Pick<FleetFigures, "longestOneWayMs">): number {
  return 500 + longestOneWayMs;
}

export function meetsSpreadTarget(figures: FleetFigures): boolean {
  return percentile(figures.changes.spreadMs, 0.99) <= spreadTargetMs(figures);
}

const ROWS: readonly Row[] = [
  ["Replicas (of which edges)", ({ replicas, edges }) => `${whole(replicas)} (${edges})`],
  ["Commit to 99.9% of the replicas, p50", ({ changes }) => spread(changes.spreadMs, 0.5)],
  ["Commit to 99.9% of the replicas, p99", ({ changes }) => spread(changes.spreadMs, 0.99)],
  [
    "Target for p99: 500 ms plus the longest one-way delay",
    (one) => `${whole(spreadTargetMs(one))} ms: ${meetsSpreadTarget(one) ? "met" : "**missed**"}`,
  ],
  ["Size of a change", ({ changes }) => `${kilobytes(changes.changeBytes)} kB`],
  ["Broadcast per change and replica", ({ changes }) => `${kilobytes(changes.broadcastBytes)} kB`],
  ["Sync per replica, during changes", ({ changes }) => `${kilobytes(changes.syncBytes)} kB/s`],
  ["Idle worker host", ({ idle }) => `${kilobytes(idle.workerBytes)} kB/s`],
  ["Idle edge", ({ idle }) => `${kilobytes(idle.edgeBytes)} kB/s`],
  ["Hard limits, per edge", ({ hardLimits }) => messages(hardLimits)],
  ["Rate limits, per edge", ({ rateLimits }) => messages(rateLimits)],
  ["Reports for an open dashboard, in total", ({ dashboard }) => messages(dashboard)],
  ["Until all replicas detect a dead host", ({ deadHostMs }) => seconds(deadHostMs)],
];

export function seconds(ms: number): string {
  return `${(ms / 1_000).toFixed(1)} s`;
}

export function spread(spreadMs: readonly number[], share: number): string {
  return `${whole(percentile(spreadMs, share))} ms`;
}

function messages({ bytes, datagrams }: FleetFigures["dashboard"]): string {
  return `${kilobytes(bytes)} kB/s in ${whole(datagrams)} datagrams`;
}

export function kilobytes(bytes: number): string {
  return (bytes / 1_000).toLocaleString("en-US", { maximumSignificantDigits: 3 });
}

function whole(value: number): string {
  return Math.round(value).toLocaleString("en-US");
}
