/** Defines the quantities of the footprint benchmark, and renders their table. */
import { RELEASES } from "../../tests/support/earlier-tree.ts";
import { type BenchReport, describeSpread } from "../support/measure.ts";
import {
  capitalize,
  describeGoal,
  markdownTable,
  requireFigure,
  withUnit,
} from "../support/result-tables.ts";

const BASELINE_VERSION = "0.3";
export const BASELINE = RELEASES[BASELINE_VERSION];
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

export function describeFootprint(report: BenchReport): string {
  return `${describeInstalls(report)}\n\n${describeSecureHosts(report)}`;
}

/** Returns a table with a row per secure host. */
function describeSecureHosts(report: BenchReport): string {
  const rows = Object.keys(SECURE_TARGETS).map((host) => {
    const ratio = requireFigure(report, `${host}, checkout / ${SECURE_BASELINE}`);
    const sizes = [SECURE_BASELINE, "checkout"].map((build) =>
      withUnit(describeSpread(requireFigure(report, `${host}, ${build}`)), "MiB"),
    );
    return [capitalize(host), ...sizes, describeSpread(ratio), describeGoal(ratio)];
  });
  return markdownTable(["Host", "Patina 0.5", "This version", "Ratio", "Target"], rows);
}

/** Returns a table with a row per quantity and a column per install. */
function describeInstalls(report: BenchReport): string {
  const rows = Object.entries(QUANTITIES).map(([quantity, { unit }]) => {
    const ratio = requireFigure(report, `${quantity}, archive / ${BASELINE}`);
    return [
      quantity.startsWith("patina ") ? `\`${quantity}\`` : capitalize(quantity),
      ...[BASELINE, "npm", "archive"].map((name) =>
        withUnit(describeSpread(requireFigure(report, `${quantity}, ${name}`)), unit),
      ),
      describeSpread(ratio),
      describeGoal(ratio),
    ];
  });
  const baseline = `Patina ${BASELINE_VERSION}`;
  const ratio = `Archive, relative to ${baseline}`;
  return markdownTable(["Measurement", baseline, "npm", "Archive", ratio, "Target"], rows);
}
