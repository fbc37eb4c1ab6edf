/** Renders the results of the fleet benchmark as Markdown. */
import type { BenchReport } from "../support/measure.ts";
import { describeGoal, findFigure, markdownTable } from "../support/result-tables.ts";
import { figureName, type Quantity, STACK_LABELS, STACK_NAMES, TARGETS } from "./figures.ts";
import { SCENARIO_NAMES, SCENARIOS, secondsOf } from "./scenarios.ts";
import { FAIR_SHARE_LIMIT_MS } from "./scoring.ts";

/** Headings of the results' columns, which the README's table refers to. */
export const COLUMNS = {
  failed: "Failed requests",
  slow: "Slow requests",
  p99: "Latency, p99 (ms)",
  nearest: "Nearest healthy region (%)",
  recovery: "Time to recover (s)",
  "fair share": "Time to a fair share (s)",
  CPU: "CPU (% of a core)",
  memory: "Memory (MiB)",
} as const;

type Column = keyof typeof COLUMNS;

/** Returns the results of all stacks except the previous release, and a paragraph that the README repeats. */
export function describePublishedResults(report: BenchReport): string {
  const method =
    `Failed requests are the total of ${report.samples.length} runs, and the other figures are medians.` +
    ` The slow machines heal after ${secondsOf("slow")} seconds, and should then get a fair share of requests again.`;
  const stacks = STACK_NAMES.filter((name) => name !== "released");
  return `${describeResults(report, stacks)}\n\n${method}`;
}

/** Returns a table with a row for each scenario and stack. */
export function describeResults(report: BenchReport, stacks = STACK_NAMES): string {
  const rows = SCENARIO_NAMES.flatMap((scenario) =>
    stacks.flatMap((stack) => {
      const nameOf = (quantity: Quantity): string => figureName(scenario, stack, quantity);
      const median = (quantity: Quantity) => findFigure(report, nameOf(quantity))?.median;
      if (median("failed") === undefined) return [];
      const recovery = (kind: "reads" | "writes"): string => {
        const prefix = median(`${kind} unrecovered`) === 1 ? "over " : "";
        return `${prefix}${format(median(`${kind} recovery`), "recovery")} (${kind})`;
      };
      const cells = (Object.keys(COLUMNS) as Column[]).map((quantity) => {
        const value = median(quantity);
        if (value === undefined) return "-";
        // A median would hide the failures of a single run.
        if (quantity === "failed")
          return String(report.samples.reduce((sum, one) => sum + (one[nameOf("failed")] ?? 0), 0));
        if (quantity === "recovery")
          return scenario === "steady" ? "-" : `${recovery("reads")}, ${recovery("writes")}`;
        const isCapped = quantity === "fair share" && value * 1_000 >= FAIR_SHARE_LIMIT_MS;
        return `${isCapped ? "over " : ""}${format(value, quantity)}`;
      });
      return [[SCENARIOS[scenario].label, STACK_LABELS[stack], ...cells]];
    }),
  );
  return markdownTable(["Scenario", "Stack", ...Object.values(COLUMNS)], rows);
}

/** Returns a table of the targets, with the verdicts. */
export function describeTargets(report: BenchReport): string {
  const rows = TARGETS.flatMap(({ scenario, quantity, rivals }) => {
    const figure = findFigure(report, figureName(scenario, "excess", quantity));
    if (figure === undefined) return [];
    const others = rivals.map((name) => STACK_LABELS[name]).join(" or ");
    const compared = rivals.length === 0 ? "Patina" : `Patina minus ${others}`;
    const label = `${SCENARIOS[scenario].label}: ${COLUMNS[quantity]}`;
    return [[label, compared, format(figure.median, quantity), describeGoal(figure)]];
  });
  return rows.length === 0 ? "" : markdownTable(["Figure", "Stacks", "Median", "Target"], rows);
}

function format(value: number | undefined, quantity: Column): string {
  return value?.toFixed(["nearest", "recovery", "fair share"].includes(quantity) ? 1 : 0) ?? "-";
}
