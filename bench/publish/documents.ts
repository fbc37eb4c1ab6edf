/**
 * Writes saved results into the documentation. A generated block lies between `<!-- bench: NAME -->` and
 * `<!-- /bench -->`, where NAME is a job's ID, `environment` or `summary`. A block without a saved result
 * is left unchanged.
 */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { errorText } from "#base/errors.ts";
import type { BenchReport, MachineFacts } from "../measure.ts";
import { drawChart } from "../platform/chart.ts";
import { TARGET_RATE } from "../platform/figures.ts";
import { figureTable } from "../result-tables.ts";
import { JOBS, WARNING_NOTES, type Job } from "./jobs.ts";
import type { JobResult } from "./run-job.ts";
import { isSummarized, summarize } from "./summary.ts";

/** Saved results by job ID. */
export type Results = ReadonlyMap<string, JobResult>;

/** The documents that have generated blocks. */
export const DOCUMENTS = ["docs/benchmarks.md", "README.md"] as const;
const CHART = "platform.svg";

/** Rewrites the documents and the chart under `root`. Returns why each job without a table has none. */
export function writeDocuments(root: string, results: Results): string[] {
  const blocks = new Map<string, string>();
  const failures: string[] = [];
  for (const job of JOBS) {
    const result = results.get(job.id);
    if (result === undefined) continue;
    const caption = `Command: \`npm run bench -- ${result.args}\`. Commit: \`${result.machine.commit}\`.`;
    try {
      blocks.set(job.id, `${describeJob(job, result)}\n\n${caption}`);
    } catch (error) {
      failures.push(`${job.id}: ${errorText(error)}`);
      blocks.set(
        job.id,
        `**This benchmark has no result, because ${errorText(error)}.**\n\n${caption}`,
      );
    }
  }
  if (results.size > 0) blocks.set("environment", describeEnvironment([...results.values()]));
  if (results.keys().some(isSummarized)) {
    const readme = readFileSync(join(root, "README.md"), "utf8");
    blocks.set("summary", describeSummary(results, readme));
  }
  const platform = results.get("platform")?.report;
  if (platform !== undefined) {
    writeFileSync(join(root, "docs", CHART), drawChart(platform));
    blocks.set("platform", `${chartLink(CHART)}\n\n${blocks.get("platform")}`);
  }
  for (const path of DOCUMENTS.map((name) => join(root, name))) {
    const text = readFileSync(path, "utf8").replaceAll(BLOCK, (whole, name: string) =>
      blocks.has(name)
        ? `<!-- bench: ${name} -->\n\n${blocks.get(name)}\n\n<!-- /bench -->`
        : whole,
    );
    writeFileSync(path, text);
  }
  return failures;
}

function describeJob(job: Job, { report, failure }: JobResult): string {
  if (report === undefined) throw new Error(failure);
  if (!report.figures.some(({ median }) => Number.isFinite(median)))
    throw new Error("it measured nothing");
  const notes = report.notes.filter((note) => (job.notes ?? WARNING_NOTES).test(note));
  const list = [...new Set(notes)].map((note) => `- ${note.replaceAll(/\s+/g, " ")}`).join("\n");
  return [(job.describe ?? describeAllFigures)(report), list].join("\n\n").trimEnd();
}

function describeAllFigures({ figures }: BenchReport): string {
  return figureTable(figures.filter(({ median }) => Number.isFinite(median)));
}

function describeEnvironment(results: readonly JobResult[]): string {
  const lines = [
    ...results.map(({ machine }) => `Measured on ${describeHost(machine)}.`),
    ...results.map(({ machine }) => `Date: ${machine.time.slice(0, 10)}.`),
    ...results.flatMap(({ environment }) => environment),
  ];
  return [...new Set(lines)].map((line) => `- ${line}`).join("\n");
}

function describeHost({ cores, cpu, kernel, node }: MachineFacts): string {
  return `${cores} cores (${cpu}) with Linux ${kernel.split("-")[0]} and Node ${node}`;
}

/** Returns the README's chart and table. */
function describeSummary(results: Results, readme: string): string {
  const { tables, hosts, hasKeptRows } = summarize(results, readme);
  if (tables.length === 0) return "The latest benchmark run has no results.";
  const chart = chartLink(`docs/${CHART}`);
  const platform = results.get("platform");
  const hasChart = platform === undefined ? readme.includes(chart) : platform.report !== undefined;
  const keptHosts = hasKeptRows ? /^Measured on (.+)\.$/m.exec(readme)?.[1]?.split(AND_ON) : [];
  const allHosts = new Set([...hosts.map(describeHost), ...(keptHosts ?? [])]);
  return [
    ...(hasChart ? [chart] : []),
    ...tables,
    `Measured on ${[...allHosts].join(AND_ON)}.`,
  ].join("\n\n");
}

function chartLink(path: string): string {
  return `![Bar charts that compare Patina with other proxies at ${TARGET_RATE} backend changes per second](${path})`;
}

const AND_ON = ", and on ";
const BLOCK = /<!-- bench: ([\w-]+) -->.*?<!-- \/bench -->/gs;
