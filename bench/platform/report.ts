/** Renders the platform benchmark's results as Markdown tables. */
import { rounded, type BenchReport } from "../support/measure.ts";
import { figureTable, findFigure, markdownTable } from "../support/result-tables.ts";
import {
  figureName,
  LOAD_NAMES,
  LOADS,
  PROXY_LABELS,
  PROXY_NAMES,
  PUT_LATENCY,
  TARGETS,
  type LoadName,
  type ProxyName,
  type Quantity,
} from "./figures.ts";
import { LONG_PAUSE_MS } from "./pauses.ts";

/** Selects rows of the results. */
export type RowFilter = (proxy: ProxyName, load: LoadName) => boolean;

/** Returns the results of all proxies, followed by Patina's targets. */
export function describePlatform(report: BenchReport): string {
  const parts = [
    describeResults(report, () => true),
    describeTargets(report),
    describePutTarget(report),
  ];
  return parts.filter((part) => part !== "").join("\n\n");
}

/** Returns a table with a row for each selected proxy and load. */
export function describeResults(report: BenchReport, isWanted: RowFilter): string {
  const rows = LOAD_NAMES.flatMap((load) =>
    measuredProxies(report, load)
      .filter((proxy) => isWanted(proxy, load))
      .map((proxy) => {
        const median = (quantity: Quantity): string =>
          rounded(medianOf(report, proxy, load, quantity));
        const total = (quantity: Quantity): number => totalOf(report, proxy, load, quantity);
        const late = total("late changes");
        return [
          LOADS[load].label,
          PROXY_LABELS[proxy],
          ...(["failed", "retried", "dropped"] as const).map((one) => String(total(one))),
          median("change p99") + (late > 0 ? ` (${late} not applied in time)` : ""),
          median("p50"),
          median("p99") + rangeOf(report, figureName(proxy, load, "p99")),
          ...(["CPU", "workers' CPU", "memory"] as const).map(median),
        ];
      }),
  );
  return markdownTable(HEADINGS, rows);
}

/** Returns a table of Patina's targets, or an empty string if none was measured. */
function describeTargets(report: BenchReport): string {
  const targets = Object.values(TARGETS).flatMap(({ name }) => findFigure(report, name) ?? []);
  const heading = "Patina under the heavy load, with changes by gossip";
  return targets.length === 0 ? "" : figureTable(targets, heading);
}

/** Returns the latency target and the pauses of both proxies, or an empty string if one was not measured. */
export function describePutTarget(report: BenchReport): string {
  const ratio = findFigure(report, PUT_LATENCY.name);
  if (ratio === undefined) return "";
  const labels = {
    "longest pause": "Longest pause in a turn",
    "long pauses": `Pauses of at least ${LONG_PAUSE_MS} ms in a turn`,
  } as const;
  const pauses = Object.entries(labels).flatMap(([quantity, label]) =>
    (["patina-put", "haproxy"] as const).flatMap((proxy) => {
      const figure = findFigure(report, figureName(proxy, "recommended", quantity as Quantity));
      return figure === undefined ? [] : [{ ...figure, name: `${label}: ${PROXY_LABELS[proxy]}` }];
    }),
  );
  return figureTable([ratio, ...pauses]);
}

export function measuredProxies(report: BenchReport, load: LoadName): ProxyName[] {
  return PROXY_NAMES.filter((proxy) => Number.isFinite(medianOf(report, proxy, load, "CPU")));
}

/** Returns the median of all runs, or NaN if the figure was not measured. */
export function medianOf(
  report: BenchReport,
  ...figure: [proxy: ProxyName, load: LoadName, quantity: Quantity]
): number {
  return findFigure(report, figureName(...figure))?.median ?? Number.NaN;
}

/** Returns the sum of all runs. A median would hide a failure that occurred in only one. */
export function totalOf(
  report: BenchReport,
  ...figure: [proxy: ProxyName, load: LoadName, quantity: Quantity]
): number {
  return report.samples.reduce((sum, sample) => sum + (sample[figureName(...figure)] ?? 0), 0);
}

/** Returns the lowest and highest run in parentheses, or "" if the figure was measured only once. */
function rangeOf(report: BenchReport, figure: string): string {
  const values = report.samples.flatMap((sample) => sample[figure] ?? []);
  if (values.length < 2) return "";
  return ` (${rounded(Math.min(...values))} to ${rounded(Math.max(...values))})`;
}

const HEADINGS = [
  "Load",
  "Proxy",
  "Failed requests",
  "Retried requests",
  "Dropped WebSockets",
  "Change to traffic, p99 (ms)",
  "Latency, p50 (ms)",
  "Latency, p99 (ms)",
  "CPU per request (µs)",
  "Worker hosts' CPU per request (µs)",
  "Memory (MiB)",
];
