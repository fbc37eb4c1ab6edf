/**
 * Writes saved results into the documentation. A generated block lies between `<!-- bench: NAME -->` and
 * `<!-- /bench -->`, where NAME is a job's ID, `capacity` or `comparison`. The blocks of a job without a
 * saved result are left unchanged, so each block names its own hardware.
 */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { errorText } from "#base/errors.ts";
import { drawBalanceChart } from "../balance/chart.ts";
import { drawChart } from "../platform/chart.ts";
import { TARGET_RATE } from "../platform/figures.ts";
import { describeSteal } from "../support/steal.ts";
import { JOBS, WARNING_NOTES, type Job } from "./jobs.ts";
import type { JobResult } from "./run-job.ts";
import { describeCapacity, describeComparison, type Blocks } from "./summary.ts";

/** Saved results by job ID. */
export type Results = ReadonlyMap<string, JobResult>;

/** The documents that have generated blocks. */
export const DOCUMENTS = {
  overview: "docs/benchmarks.md",
  details: "bench/README.md",
  readme: "README.md",
} as const;

/** Rewrites the documents and the charts under `root`. Returns why each job without a table has none. */
export function writeDocuments(root: string, results: Results): string[] {
  const overview = readBlocks(join(root, DOCUMENTS.overview));
  const details = readBlocks(join(root, DOCUMENTS.details));
  const failures: string[] = [];
  for (const job of JOBS) {
    const result = results.get(job.id);
    if (result === undefined) continue;
    let parts: Parts;
    try {
      parts = describeJob(job, result);
    } catch (error) {
      failures.push(`${job.id}: ${errorText(error)}`);
      const notice = `**This benchmark has no result, because ${errorText(error)}.**`;
      parts = { overview: notice, details: notice };
    }
    if (job.id === "platform" && result.report !== undefined) {
      writeFileSync(join(root, "docs", CHART), drawChart(result.report));
      parts.overview = paragraphs(CHART_LINK, parts.overview);
    }
    if (job.id === "balance" && result.report !== undefined)
      writeFileSync(join(root, "docs", "balance.svg"), drawBalanceChart(result.report));
    overview.set(job.id, paragraphs(parts.overview, shortCaption(result)));
    details.set(job.id, paragraphs(parts.details, fullCaption(result)));
  }
  overview.set("capacity", describeCapacity(overview, details));
  writeBlocks(join(root, DOCUMENTS.overview), overview);
  writeBlocks(join(root, DOCUMENTS.details), details);
  writeBlocks(
    join(root, DOCUMENTS.readme),
    new Map([["comparison", describeComparison(overview)]]),
  );
  return failures;
}

/** Returns the text of a document's generated blocks by their names. */
function readBlocks(path: string): Map<string, string> {
  const matches = readFileSync(path, "utf8").matchAll(BLOCK);
  return new Map(matches.map(([, name = "", text = ""]) => [name, text.trim()]));
}

function writeBlocks(path: string, blocks: Blocks): void {
  const text = readFileSync(path, "utf8").replaceAll(BLOCK, (whole, name: string) =>
    blocks.has(name) ? `<!-- bench: ${name} -->\n\n${blocks.get(name)}\n\n<!-- /bench -->` : whole,
  );
  writeFileSync(path, text);
}

interface Parts {
  overview: string;
  details: string;
}

function describeJob(job: Job, { report, failure }: JobResult): Parts {
  if (report === undefined) throw new Error(failure);
  if (!report.figures.some(({ median }) => Number.isFinite(median)))
    throw new Error("it measured nothing");
  const wanted = job.notes === undefined ? WARNING_NOTES : job.notes;
  const notes = report.notes.filter((note) => wanted?.test(note));
  const list = [...new Set(notes)].map((note) => `- ${note.replaceAll(/\s+/g, " ")}`).join("\n");
  // The documents show results. Only a benchmark's own output has its targets.
  const figures = report.figures.map(({ target: _target, ...figure }) => figure);
  const published = { ...report, figures };
  return {
    overview: job.overview?.(published) ?? "",
    details: paragraphs(job.details?.(published) ?? "", list),
  };
}

function shortCaption({ args, machine, rivals, report }: JobResult): string {
  const host = `${machine.cores} cores (${machine.cpu})`;
  const steal = report?.steal === undefined ? [] : [describeSteal(report.steal)];
  return [`Measured on ${host} with \`npm run bench -- ${args}\`.`, ...rivals, ...steal].join(" ");
}

function fullCaption(result: JobResult): string {
  const { commit, time, kernel, node } = result.machine;
  const software = `Linux ${kernel.split("-")[0]}, Node ${node}`;
  const network = result.hasNamespace ? "" : " The host's congestion control was used.";
  return `${shortCaption(result)} Commit \`${commit}\`, ${time.slice(0, 10)}, ${software}.${network}`;
}

function paragraphs(...parts: readonly string[]): string {
  return parts
    .map((part) => part.trim())
    .filter((part) => part !== "")
    .join("\n\n");
}

const CHART = "platform.svg";
const CHART_LINK = `![Bar charts of the results at ${TARGET_RATE} changes per second](${CHART})`;
const BLOCK = /<!-- bench: ([\w-]+) -->(.*?)<!-- \/bench -->/gs;
