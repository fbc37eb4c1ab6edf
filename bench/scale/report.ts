/** Declares the figures of the scale benchmark, and formats them as Markdown. */
import { type BenchReport, describeSpread, type FigureSpec } from "../support/measure.ts";
import {
  capitalize,
  figureTable,
  markdownTable,
  requireFigure,
  withUnit,
} from "../support/result-tables.ts";
import { EVERYDAY_WORK } from "./everyday-work.ts";
import { TIMES } from "./three-regions.ts";

/** The work whose CPU time is compared between the sizes. */
export const COSTS = ["an idle minute", "a second with a deploy", ...Object.keys(EVERYDAY_WORK)];

const OVERALL: readonly FigureSpec[] = [
  { name: "stalls", unit: "stalls", target: { atMost: 0 } },
  { name: "outdated responses", unit: "responses", target: { atMost: 0 } },
  { name: "deploy after a takeover, relative to the usual", unit: "times", target: { atMost: 5 } },
  { name: "disk writes at one deploy per second", unit: "kB/s" },
  { name: "usage counters with many threads", unit: "MiB" },
  { name: "usage counters, relative to 2 threads", unit: "times", target: { atMost: 4 } },
  { name: "apps with wrong usage totals", unit: "apps", target: { atMost: 0 } },
];

export const FIGURES: readonly FigureSpec[] = [
  ...OVERALL,
  { name: "disk writes, relative to 0.4", unit: "times", target: { atMost: 0.1 } },
  ...COSTS.flatMap((name) => [
    ...atBothSizes(name, "ms"),
    { name, unit: "times", target: { atMost: 2 } },
  ]),
  ...Object.entries({ apps: "apps", ...TIMES }).flatMap(([name, unit]) => atBothSizes(name, unit)),
];

/** Returns the tables for bench/README.md. */
export function describeScale(report: BenchReport): string {
  const valueOf = ({ name, unit }: FigureSpec) =>
    withUnit(describeSpread(requireFigure(report, name)), unit);
  const sizes = atBothSizes("apps", "apps").map(valueOf);
  const costs = COSTS.map((name) => {
    const ratio = requireFigure(report, name);
    return [capitalize(name), ...[...atBothSizes(name, "ms"), ratio].map(valueOf)];
  });
  const times = Object.entries(TIMES).map(([name, unit]) => [
    capitalize(name),
    ...atBothSizes(name, unit).map(valueOf),
  ]);
  return [
    figureTable(OVERALL.map(({ name }) => requireFigure(report, name))),
    markdownTable(["CPU time of four edges", ...sizes, "Ratio"], costs),
    markdownTable(["Elapsed time", ...sizes], times),
  ].join("\n\n");
}

function atBothSizes(name: string, unit: string): FigureSpec[] {
  return ["small", "large"].map((size) => ({ name: `${name}, ${size}`, unit }));
}
