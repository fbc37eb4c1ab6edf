/**
 * Runs the published benchmarks, and regenerates the benchmark pages, the chart and the README's figures.
 *
 * Each result is saved in bench/results/ and written to the documents as soon as its benchmark ends. The
 * exit code is 1 if a benchmark has no result. A missed target is printed, and is not a failure.
 * With `--only`, the tables of all other benchmarks stay as they are, even if they have saved results.
 */
import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { rootFolder } from "#scripts/setup/paths.js";
import { describeResult } from "../support/measure.ts";
import { writeDocuments, type Results } from "./documents.ts";
import { JOBS } from "./jobs.ts";
import { runJob, type JobResult } from "./run-job.ts";

export const PUBLISH_USAGE =
  "usage: npm run bench -- publish [--only NAMES] [--measure no] [--minutes LIMIT]";

/** Returns the exit code. `flags` is null if the command line could not be parsed. */
export async function publish(
  flags: ReadonlyMap<string, string> | null,
  print: (line: string) => void,
): Promise<number> {
  const ids = JOBS.map(({ id }) => id);
  const wanted = flags?.get("only")?.split(",") ?? ids;
  const minutes = Number(flags?.get("minutes") ?? Infinity);
  const hasKnownFlags = flags !== null && [...flags.keys()].every((flag) => FLAGS.includes(flag));
  if (!hasKnownFlags || !(minutes > 0) || wanted.some((id) => !ids.includes(id))) {
    print(`${PUBLISH_USAGE}\nNAMES is a comma-separated list of ${ids.join(", ")}`);
    return 2;
  }
  const deadlineMs = performance.now() + minutes * 60_000;
  const jobs = flags.get("measure") === "no" ? [] : JOBS.filter(({ id }) => wanted.includes(id));
  mkdirSync(RESULTS, { recursive: true });
  for (const job of jobs) {
    const startMs = performance.now();
    const limitMs = Math.min(job.limitMinutes * 60_000, deadlineMs - startMs);
    print(`\n== ${job.id}`);
    const result = await runJob(job, { limitMs, print });
    writeFileSync(fileOf(job.id), `${JSON.stringify(result, null, 2)}\n`);
    writeDocuments(rootFolder, loadResults(wanted));
    const seconds = Math.round((performance.now() - startMs) / 1_000);
    print(
      `== ${job.id} ${result.failure === undefined ? "finished" : "failed"} after ${seconds} s`,
    );
  }
  const results = loadResults(wanted);
  const failures = writeDocuments(rootFolder, results);
  print(`\nThe documents show the ${results.size} results in ${RESULTS}.`);
  for (const [id, { report }] of results) {
    const open = report?.figures.filter(({ verdict = "met" }) => verdict !== "met") ?? [];
    for (const figure of open) print(`${id}: ${describeResult(figure)}`);
  }
  for (const id of wanted)
    if (!results.has(id)) print(`${id}: no saved result, so it is unchanged`);
  for (const failure of failures) print(`FAILED ${failure}`);
  return failures.length > 0 ? 1 : 0;
}

function loadResults(ids: readonly string[]): Results {
  const saved = ids.filter((id) => existsSync(fileOf(id)));
  return new Map(
    saved.map((id) => [id, JSON.parse(readFileSync(fileOf(id), "utf8")) as JobResult]),
  );
}

function fileOf(id: string): string {
  return join(RESULTS, `${id}.json`);
}

const RESULTS = join(rootFolder, "bench", "results");
const FLAGS = ["only", "measure", "minutes"];
