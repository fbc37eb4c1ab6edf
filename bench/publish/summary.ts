/**
 * Renders the README's comparison and the table for sizing an edge. Both read their figures from the
 * published tables, so they match those tables even when only some benchmarks have been repeated.
 */
import { COMPARED_NAMES, STACK_LABELS } from "../fleet/figures.ts";
import { COLUMNS } from "../fleet/report.ts";
import { SCENARIO_NAMES, type ScenarioName, SCENARIOS } from "../fleet/scenarios.ts";
import { LOADS, PROXY_LABELS } from "../platform/figures.ts";
import { markdownTable } from "../support/result-tables.ts";

/** The text of the generated blocks of a page, by job ID. */
export type Blocks = ReadonlyMap<string, string>;

/** The position of a figure in a published table. `row` is the first cell or cells of its row. */
interface Source {
  readonly id: string;
  readonly row: readonly string[];
  readonly column: string;
}

interface Row {
  readonly cells: readonly string[];
  readonly host: string;
}

/** Returns the README's table. A row is omitted unless all stacks have a result for it. */
export function describeComparison(overview: Blocks): string {
  const stacks = COMPARED_NAMES.map((name) => STACK_LABELS[name]);
  const rows = COMPARISONS.flatMap(([scenario, quantity]): Row[] => {
    const { label } = SCENARIOS[scenario];
    const { name, unit } = QUANTITIES[quantity];
    const figures = stacks.map((stack) =>
      readFigure(overview, { id: "fleet", row: [label, stack], column: COLUMNS[quantity] }),
    );
    if (figures.includes(undefined)) return [];
    const cells = figures.map((figure) => figure!.value.replaceAll(/[\d.]+/g, `$&${unit}`));
    return [{ cells: [`${label}: ${name}`, ...cells], host: figures[0]!.host }];
  });
  const table = tableWithHosts(
    ["Scenario", ...stacks],
    [...sumFailures(overview, stacks), ...rows],
  );
  return [table, ...describeConditions(overview.get("fleet") ?? "")].join(" ");
}

/** Returns Patina's layout, and the method, the rivals' versions and any warning of the published block. */
function describeConditions(block: string): string[] {
  const patterns = [
    /(?<=\|\n\n).+?\.(?=(?: .+)?\n\nMeasured on)/,
    /Rivals: .+?\.(?= |$)/,
    /\*\*The result is disturbed.*?\*\*/,
  ];
  const found = patterns.flatMap((pattern) => pattern.exec(block)?.[0] ?? []);
  return ["Patina runs a cluster per region.", ...found];
}

/** Returns the row of each stack's failed requests, unless a stack lacks a scenario. */
function sumFailures(overview: Blocks, stacks: readonly string[]): Row[] {
  const byStack = stacks.map((stack) =>
    SCENARIO_NAMES.map((name) =>
      readFigure(overview, {
        id: "fleet",
        row: [SCENARIOS[name].label, stack],
        column: COLUMNS.failed,
      }),
    ),
  );
  const all = byStack.flat();
  if (all.includes(undefined)) return [];
  const totals = byStack.map((figures) =>
    figures.reduce((sum, one) => sum + Number(one!.value), 0),
  );
  return [{ cells: ["All scenarios: failed requests", ...totals.map(String)], host: all[0]!.host }];
}

/** Returns the operations per second that would use a whole core, rounded down to two digits. */
export function describeCapacity(overview: Blocks, details: Blocks): string {
  const rows = Object.entries(CPU_TIMES).flatMap(([label, source]): Row[] => {
    const figure = readFigure(overview, source) ?? readFigure(details, source);
    if (figure === undefined) return [];
    const perSecond = 1e6 / Number.parseFloat(figure.value);
    const step = 10 ** (Math.floor(Math.log10(perSecond)) - 1);
    const rate = (Math.floor(perSecond / step) * step).toLocaleString("en");
    return [{ cells: [label, rate], host: figure.host }];
  });
  return tableWithHosts(["Work", "Per second and core (calculated)"], rows);
}

/** Returns a published median without its range, and the hardware in its table's caption. */
function readFigure(
  blocks: Blocks,
  { id, row, column }: Source,
): { value: string; host: string } | undefined {
  const block = blocks.get(id) ?? "";
  const table = block
    .split("\n")
    .filter((line) => line.startsWith("| "))
    .map((line) => line.slice(2, -2).split(" | "));
  const cells = table.find((one) => row.every((cell, at) => one[at] === cell));
  const cell = cells?.[table[0]?.indexOf(column) ?? -1];
  const host = /Measured on (\d+ cores \(.+?\)) with /.exec(block)?.[1];
  if (cell === undefined || host === undefined || !/^(over )?\d/.test(cell)) return undefined;
  return { value: cell.replace(/ \([\d.]+ to [\d.]+\)| µs$/g, ""), host };
}

/** Names the hardware below the table, or in a column if it differs between the rows. */
function tableWithHosts(headings: readonly string[], rows: readonly Row[]): string {
  const [host, ...otherHosts] = new Set(rows.map((row) => row.host));
  if (host === undefined) return "The latest benchmark run has no results.";
  if (otherHosts.length > 0) {
    const withHosts = rows.map((row) => [...row.cells, row.host]);
    return markdownTable([...headings, "Measured on"], withHosts);
  }
  const cells = rows.map((row) => row.cells);
  return `${markdownTable(headings, cells)}\n\nThe benchmarks ran on ${host}.`;
}

function staticCase(about: string): Source {
  return { id: "proxy", row: [about], column: "Patina (µs)" };
}

const TLS_CASE = "GET, 1 KiB, TLS 1.3, keep-alive";

const QUANTITIES = {
  recovery: { name: "time to recover", unit: " s" },
  p99: { name: "latency, p99", unit: " ms" },
  CPU: { name: "CPU of all hosts", unit: "% of a core" },
  memory: { name: "memory of all hosts", unit: " MiB" },
};

/** The rows of the README's table, which follow the failed requests. */
const COMPARISONS: readonly (readonly [ScenarioName, keyof typeof QUANTITIES])[] = [
  ["silent", "recovery"],
  ["deploy", "recovery"],
  ["deploy", "p99"],
  ["steady", "CPU"],
  ["steady", "memory"],
];

/** CPU times in microseconds, by their labels in the table for sizing an edge. */
const CPU_TIMES: Readonly<Record<string, Source>> = {
  "Requests to the [hosting platform](#a-hosting-platform), including TLS handshakes": {
    id: "platform",
    row: [LOADS.static.label, PROXY_LABELS.patina],
    column: "CPU per request (µs)",
  },
  "Keep-alive requests over TLS to [one backend](#one-backend)": staticCase(TLS_CASE),
  "Requests with a full TLS handshake each": staticCase(
    "GET, 1 KiB, a full TLS 1.3 handshake per request",
  ),
  "Handshakes that each load a [stored certificate](../bench/README.md#stored-certificates)": {
    id: "certificates",
    row: ["CPU per handshake, many certificates"],
    column: "Result",
  },
  "Responses of 20 KiB, compressed with gzip": staticCase(
    "GET, 20 KiB of HTML, compressed with gzip at level 4",
  ),
  "[Machine changes](../bench/README.md#cost-of-a-change) received by gossip": {
    id: "gossip-cost",
    row: ["CPU per change by gossip"],
    column: "Result",
  },
};
