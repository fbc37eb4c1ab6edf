import { cpSync, mkdirSync, mkdtempDisposableSync, readFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test } from "vitest";
import { rootFolder } from "../../bin/setup/paths.js";
import type { FigureSpec, Sample } from "../measure.ts";
import { addTargets, FIGURES } from "../platform/figures.ts";
import { fixedReport } from "../report-fixture.ts";
import { DOCUMENTS, writeDocuments } from "./documents.ts";
import { JOBS } from "./jobs.ts";
import type { JobResult } from "./run-job.ts";

test("the benchmarks page has exactly one block for each job", () => {
  const page = readFileSync(join(rootFolder, "docs/benchmarks.md"), "utf8");
  const names = [...page.matchAll(/<!-- bench: (\S+) -->/g)].map((match) => match[1] ?? "");
  expect(names.toSorted()).toEqual(["environment", ...JOBS.map(({ id }) => id)].toSorted());
});

test("platform results show a failure in a single run, a missed target and a rival that fell behind", () => {
  const samples = [0, 0, 7].map((failed) => {
    const sample = {
      "patina 100/s CPU": 300,
      "patina 100/s failed": failed,
      "patina 100/s dropped": 0,
      "nginx 100/s CPU": 200,
      "nginx 100/s late changes": 1,
      "nginx 100/s change p99": 250,
    };
    addTargets(sample);
    return sample;
  });
  const { page, readme, chart } = render({ platform: resultOf(FIGURES, samples) });
  expect(page).toContain("| 100 | Patina | 7 | 0 | 0 |");
  expect(page).toContain("| 250 (3 not applied in time) |");
  expect(page).toContain("best rival | 1.500 | at most 1.1: **missed** |");
  expect(readme).toContain("| CPU per request at 100 changes per second | nginx | 1.50 |");
  expect(readme).not.toContain("**missed**");
  expect(chart).toContain("Patina 7, nginx 0");
});

test("a job without a renderer gets a table of the figures that it measured", () => {
  const figures = [
    { name: "answers", unit: "/s", target: { atLeast: 5 } },
    { name: "unmeasured", unit: "ms" },
  ];
  const { page, failures } = render({ "tcp-dns": resultOf(figures, [{ answers: 100 }]) });
  expect(page).toContain("| Answers | 100 /s | at least 5 /s: met |\n\nCommand:");
  expect(failures).toEqual([]);
});

test("a failed job and a missing figure are reported in their sections", () => {
  const { report: _, ...withoutReport } = resultOf([], []);
  const { page, failures } = render({
    budget: { ...withoutReport, failure: "it exited with code 1" },
    memory: resultOf([{ name: "other", unit: "" }], [{ other: 1 }]),
  });
  expect(page).toContain("<!-- bench: budget -->\n\n**This benchmark has no result, because it ex");
  expect(failures).toEqual([
    "budget: it exited with code 1",
    'memory: the figure "edge process" was not measured',
  ]);
});

test("the documents are unchanged without saved results", () => {
  const { page, readme } = render({});
  expect([page, readme]).toEqual(
    DOCUMENTS.map((path) => readFileSync(join(rootFolder, path), "utf8")),
  );
});

test("publishing one job keeps the README's chart, and the rows and the host of the other jobs", () => {
  const before = readFileSync(join(rootFolder, "README.md"), "utf8").split("\n");
  const figures = [{ name: "stall to answer", unit: "ms" }];
  const { readme } = render({ stall: resultOf(figures, [{ "stall to answer": 1 }]) });
  expect(readme).toContain("event loop hangs | 1.00 ms |");
  for (const line of before.filter((one) => !one.includes("event loop hangs |")))
    expect(readme).toContain(line.replace(/^Measured on /, ""));
});

function resultOf(figures: readonly FigureSpec[], samples: readonly Sample[]): JobResult {
  const report = fixedReport({ bench: "a", notes: [], samples, figures });
  // Saved results are JSON, which stores NaN as null.
  const saved = JSON.stringify({ args: "a", machine: report.machine, environment: [], report });
  return JSON.parse(saved) as JobResult;
}

/** Renders results into a copy of the documents. */
function render(results: Record<string, JobResult>) {
  using root = mkdtempDisposableSync(join(tmpdir(), "patina-documents-"));
  mkdirSync(join(root.path, "docs"));
  for (const path of DOCUMENTS) cpSync(join(rootFolder, path), join(root.path, path));
  const failures = writeDocuments(root.path, new Map(Object.entries(results)));
  const read = (path: string): string => readFileSync(join(root.path, path), "utf8");
  const chart = "platform" in results ? read("docs/platform.svg") : "";
  return { failures, page: read("docs/benchmarks.md"), readme: read("README.md"), chart };
}
