/** Renders the README's figures: ratios against named rivals, and a few absolute values. */
import { rounded, type MachineFacts } from "../measure.ts";
import { figureName, PROXY_LABELS, TARGET_RATE, type Quantity } from "../platform/figures.ts";
import { findFigure, markdownTable, withUnit } from "../result-tables.ts";
import type { JobResult } from "./run-job.ts";

/** One row. Its value is the figure `name` of the job `id`, divided by the figure `per` if that is set. */
interface Row {
  readonly id: string;
  readonly name: string;
  readonly per?: string;
  readonly cells: readonly string[];
}

/**
 * Returns the tables, and the hosts of the saved results. A job without a saved result keeps its rows from
 * `previous`, the README's current text. The rows of a job that has failed are omitted.
 */
export function summarize(
  results: ReadonlyMap<string, JobResult>,
  previous: string,
): {
  tables: string[];
  hosts: MachineFacts[];
  hasKeptRows: boolean;
} {
  const hosts: MachineFacts[] = [];
  let hasKeptRows = false;
  const render = ({ id, name, per, cells }: Row): string[][] => {
    if (!results.has(id)) {
      const kept = previous.split(`\n| ${cells.join(" | ")} | `)[1]?.split(" |")[0];
      hasKeptRows ||= kept !== undefined;
      return kept === undefined ? [] : [[...cells, kept]];
    }
    const report = results.get(id)?.report;
    const figure = report && findFigure(report, name);
    const divisor = per === undefined ? 1 : report && findFigure(report, per)?.median;
    if (report === undefined || figure === undefined || divisor === undefined) return [];
    hosts.push(report.machine);
    const unit = per === undefined ? figure.unit : "";
    return [[...cells, withUnit(rounded(figure.median / divisor), unit)]];
  };
  const tables = TABLES.flatMap(({ headings, rows }) => {
    const rendered = rows.flatMap(render);
    return rendered.length === 0 ? [] : markdownTable(headings, rendered);
  });
  return { tables, hosts, hasKeptRows };
}

/** Returns whether a job contributes to the README. */
export function isSummarized(jobId: string): boolean {
  return TABLES.some(({ rows }) => rows.some(({ id }) => id === jobId));
}

function platformRows(quantity: Quantity, label: string): Row[] {
  return (["haproxy", "nginx", "caddy"] as const).map((rival) => ({
    id: "platform",
    name: figureName("patina", TARGET_RATE, quantity),
    per: figureName(rival, TARGET_RATE, quantity),
    cells: [`${label} at ${TARGET_RATE} changes per second`, PROXY_LABELS[rival]],
  }));
}

function nginxRow(id: string, benchCase: string, label: string): Row {
  return { id, name: `${benchCase} patina/nginx CPU`, cells: [label, "nginx"] };
}

const TABLES: readonly { readonly headings: string[]; readonly rows: readonly Row[] }[] = [
  {
    headings: ["Measurement", "Rival", "Patina / rival (above 1, the rival wins)"],
    rows: [
      ...platformRows("CPU", "CPU per request"),
      ...platformRows("p99", "Latency (p99)").slice(0, 2),
      ...platformRows("change p99", "Time until traffic follows a change (p99)").slice(0, 2),
      nginxRow("proxy", "get-1k", "CPU per request with one static backend"),
      nginxRow("cache", "cache-1k", "CPU per cache hit of 1 KiB"),
      nginxRow("cache", "cache-100k", "CPU per cache hit of 100 KiB"),
      {
        id: "http3",
        name: "CPU per 1 KiB request, Patina / Caddy",
        cells: ["CPU per HTTP/3 request", "Caddy"],
      },
    ],
  },
  {
    headings: ["Measurement", "Result"],
    rows: [
      {
        id: "change",
        name: "last p50",
        cells: ["Median time from publishing a machine until three edges route to it, on loopback"],
      },
      {
        id: "table",
        name: "memory of 1,000,000 machines",
        cells: ["Memory for a routing table with one million machines"],
      },
      {
        id: "stall",
        name: "stall to answer",
        cells: ["Time until requests are served again after an edge's event loop hangs"],
      },
    ],
  },
];
