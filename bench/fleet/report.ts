/** Renders the results of the fleet benchmark as Markdown. */
import type { BenchReport } from "../support/measure.ts";
import { describeGoal, findFigure, markdownTable } from "../support/result-tables.ts";
import {
  FAULT_NAMES,
  figureName,
  type Quantity,
  STACK_LABELS,
  STACK_NAMES,
  TARGETED,
} from "./figures.ts";
import { SCENARIO_NAMES, SCENARIOS } from "./scenarios.ts";

/** Headings of the results' columns, which the README's table refers to. */
export const COLUMNS = {
  failed: "Failed requests",
  p99: "Latency, p99 (ms)",
  nearest: "Nearest healthy region (%)",
  recovery: "Time to recover (s)",
  CPU: "CPU (% of a core)",
  memory: "Memory (MiB)",
} as const;

/** Returns a table with a row for each scenario and stack. */
export function describeResults(report: BenchReport): string {
  const rows = SCENARIO_NAMES.flatMap((scenario) =>
    STACK_NAMES.flatMap((stack) => {
      const median = (quantity: Quantity) =>
        findFigure(report, figureName(scenario, stack, quantity))?.median;
      if (median("failed") === undefined) return [];
      const recovery = (kind: "reads" | "writes"): string => {
        const prefix = median(`${kind} unrecovered`) === 1 ? "over " : "";
        return `${prefix}${format(median(`${kind} recovery`), "recovery")} (${kind})`;
      };
      const cells = (Object.keys(COLUMNS) as Quantity[]).map((quantity) => {
        if (quantity !== "recovery") return format(median(quantity), quantity);
        return scenario === "steady" ? "-" : `${recovery("reads")}, ${recovery("writes")}`;
      });
      return [[SCENARIOS[scenario].label, STACK_LABELS[stack], ...cells]];
    }),
  );
  return markdownTable(["Scenario", "Stack", ...Object.values(COLUMNS)], rows);
}

/** Returns a table of Patina's figures minus those of the better rival, with the verdicts. */
export function describeTargets(report: BenchReport): string {
  const rows = FAULT_NAMES.flatMap((scenario) => {
    const cells = TARGETED.flatMap((quantity) => {
      const figure = findFigure(report, figureName(scenario, "excess", quantity));
      return figure === undefined ? [] : [format(figure.median, quantity), describeGoal(figure)];
    });
    return cells.length === 0 ? [] : [[SCENARIOS[scenario].label, ...cells]];
  });
  const headings = TARGETED.flatMap((quantity) => [COLUMNS[quantity], "Target"]);
  return rows.length === 0
    ? ""
    : markdownTable(["Patina minus the better rival", ...headings], rows);
}

function format(value: number | undefined, quantity: Quantity): string {
  return value?.toFixed(quantity === "nearest" || quantity === "recovery" ? 1 : 0) ?? "-";
}
