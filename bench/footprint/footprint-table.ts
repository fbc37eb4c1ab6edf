/** Defines the quantities of the footprint benchmark, and renders their table. */
import { RELEASES } from "#tests/support/earlier-tree.ts";
import { type BenchReport, describeSpread } from "../support/measure.ts";
import { capitalize, markdownTable, requireFigure, withUnit } from "../support/result-tables.ts";

export const BASELINE = RELEASES["0.3"];
/** The measured quantities, with the highest allowed ratio of the archive to the baseline. */
export const QUANTITIES = {
  "first response": { unit: "ms", atMost: 0.4 },
  "CPU time until the first response": { unit: "ms" },
  "idle memory": { unit: "MiB", atMost: 0.55 },
  "idle processes": { unit: "" },
  "patina --version": { unit: "ms", atMost: 0.35 },
  "patina machines list": { unit: "ms", atMost: 0.35 },
  "memory per further thread": { unit: "MiB", atMost: 0.75 },
  "thread replacement": { unit: "ms" },
  takeover: { unit: "ms" },
} as const;
export type Quantity = keyof typeof QUANTITIES;
export const SECURE_BASELINE = RELEASES["0.5"];
/** The highest allowed ratio of each secure host's memory to that of `SECURE_BASELINE`. */
export const SECURE_TARGETS = { "idle secure edge": 0.85, "idle secure agent": 0.8 } as const;

/** Returns the tables for bench/README.md, which omit the earlier releases. */
export function describeFootprint(report: BenchReport): string {
  const valueOf = (name: string, unit: string): string =>
    withUnit(describeSpread(requireFigure(report, name)), unit);
  const installs = Object.entries(QUANTITIES).map(([quantity, { unit }]) => [
    quantity.startsWith("patina ") ? `\`${quantity}\`` : capitalize(quantity),
    ...["npm", "archive"].map((name) => valueOf(`${quantity}, ${name}`, unit)),
  ]);
  const hosts = Object.keys(SECURE_TARGETS).map((host) => [
    capitalize(host),
    valueOf(`${host}, checkout`, "MiB"),
  ]);
  return [
    markdownTable(["Measurement", "npm", "Archive"], installs),
    markdownTable(["Host", "Memory"], hosts),
  ].join("\n\n");
}
