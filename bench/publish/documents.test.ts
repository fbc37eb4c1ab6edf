import { cpSync, mkdirSync, mkdtempDisposableSync, readFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test } from "vitest";
import { rootFolder } from "#scripts/setup/paths.js";
import type { BenchReport, FigureSpec, Sample } from "../support/measure.ts";
import { addTargets, FIGURES } from "../platform/figures.ts";
import { FIGURES as FLEET_FIGURES, figuresOf, STACK_NAMES } from "../fleet/figures.ts";
import { SCENARIO_NAMES } from "../fleet/scenarios.ts";
import { fixedReport } from "../support/report-fixture.ts";
import { allFigures } from "../proxy/figures.ts";
import { DOCUMENTS, writeDocuments } from "./documents.ts";
import { JOBS } from "./jobs.ts";
import type { JobResult } from "./run-job.ts";
import { describeComparison } from "./summary.ts";

const PROXY_FIGURES = allFigures(["patina", "nginx"]);

test("each job has one block with its details, and one for operators if it has an overview", () => {
  const namesIn = (path: string): string[] =>
    [...readFileSync(join(rootFolder, path), "utf8").matchAll(/<!-- bench: (\S+) -->/g)]
      .map((match) => match[1] ?? "")
      .toSorted();
  const withOverview = JOBS.filter(({ overview }) => overview !== undefined).map(({ id }) => id);
  expect(namesIn(DOCUMENTS.details)).toEqual(JOBS.map(({ id }) => id).toSorted());
  expect(namesIn(DOCUMENTS.overview)).toEqual(["capacity", ...withOverview].toSorted());
});

test("platform results show a failure in a single run and a rival that fell behind, but no targets", () => {
  const samples = [0, 0, 7].map((failed) => {
    const sample = {
      "patina heavy CPU": 300,
      "patina heavy change p99": 20,
      "patina heavy failed": failed,
      "patina heavy dropped": 0,
      "patina recommended CPU": 300,
      "patina recommended failed": failed,
      "nginx recommended CPU": 200,
      "nginx heavy CPU": 200,
      "nginx heavy late changes": 1,
      "nginx heavy change p99": 250,
    };
    addTargets(sample);
    return sample;
  });
  const { overview, details, chart } = render({ platform: resultOf(FIGURES, samples) });
  expect(overview).toContain("| Heavy | Patina | 7 | 0 | 0 |");
  expect(overview).toContain("| 250 (3 not applied in time) |");
  expect(overview + details).not.toContain("**missed**");
  expect(chart).toContain("Patina 7, nginx 0");
});

test("notes about disturbed platform runs are merged into one line per proxy", () => {
  const notes = [
    "The platform has 5 apps.",
    "In run 1 with the static load, requests to Caddy failed: a timeout (1).",
    "In run 2 with the heavy load, requests to Caddy failed: read ECONNRESET (5).",
  ];
  const result = resultOf(FIGURES, [{ "patina static CPU": 1 }], notes);
  const { overview, details } = render({ platform: result });
  expect(details).toContain("- In 2 of the measurements, requests to Caddy failed.\n");
  expect(overview).toContain("The platform has 5 apps.\n");
  expect(overview + details).not.toContain("In run");
});

test("a figure on the operator's page is not repeated on the page with the details", () => {
  const figures = [{ name: "all processes", unit: "MiB", target: { atMost: 64 } }];
  const { overview, details } = render({ memory: resultOf(figures, [{ "all processes": 4321 }]) });
  expect(overview).toContain(" | 4321 MiB |");
  expect(details).not.toContain("4321");
});

test("a comparison on the page with the details is not repeated on the operator's page", () => {
  const figures = [
    { name: "memory per idle connection, Patina", unit: "KiB", target: { atMost: 64 } },
  ];
  const { overview, details } = render({
    http3: resultOf(figures, [{ "memory per idle connection, Patina": 4321 }]),
  });
  expect(details).toContain("| Memory per idle connection | 4321 KiB | - |");
  expect(overview).not.toContain("4321");
});

test("a job's table omits targets, and figures that were not measured", () => {
  const figures = [
    { name: "answers", unit: "/s", target: { atLeast: 5 } },
    { name: "unmeasured", unit: "ms" },
  ];
  const { details, failures } = render({ purge: resultOf(figures, [{ answers: 100 }]) });
  expect(details).toContain("| Answers | 100 /s |\n\nMeasured on");
  expect(failures).toEqual([]);
});

test("a failed job, a missing rival and a missing figure are reported in their sections", () => {
  const { report: _, ...withoutReport } = resultOf([], []);
  const { overview, details, failures } = render({
    cache: resultOf(PROXY_FIGURES, [{ "cache-1k patina CPU": 1 }]),
    purge: { ...withoutReport, failure: "it exited with code 1" },
    memory: resultOf([{ name: "other", unit: "" }], [{ other: 1 }]),
  });
  expect(overview).toContain("<!-- bench: memory -->\n\n**This benchmark has no result");
  expect(details).toContain("<!-- bench: cache -->\n\n**This benchmark has no result");
  expect(details).toContain(
    "<!-- bench: purge -->\n\n**This benchmark has no result, because it ex",
  );
  expect(failures).toEqual([
    "cache: it did not measure both Patina and nginx",
    'memory: the figure "all processes" was not measured',
    "purge: it exited with code 1",
  ]);
});

test("the README and the table for sizing an edge match the published tables", () => {
  const { overview, details, readme } = render({});
  expect([overview, details, readme]).toEqual(
    Object.values(DOCUMENTS).map((path) => readFileSync(join(rootFolder, path), "utf8")),
  );
});

test("publishing the cache job changes only its blocks, which name its hardware and rival", () => {
  const sample = {
    "cache-100k-tls patina CPU": 30,
    "cache-100k-tls nginx CPU": 20,
    "cache-100k-tls patina/nginx CPU": 1.5,
  };
  const cache = { ...resultOf(PROXY_FIGURES, [sample]), rivals: ["Rivals: nginx 9.9."] };
  const [before, after] = [render({}), render({ cache })];
  const withoutCache = (text: string): string =>
    text.replace(/<!-- bench: cache -->.*?<!-- \/bench -->/s, "");
  expect(after.details).toContain(
    "| 30.0 | 20.0 |\n\nMeasured on 2 cores (a) with `npm run bench -- a`. Rivals: nginx 9.9. Commit",
  );
  for (const name of ["overview", "details", "readme"] as const)
    expect(withoutCache(after[name])).toBe(withoutCache(before[name]));
});

test("both captions of a disturbed result say so", () => {
  const result = resultOf([{ name: "all processes", unit: "MiB" }], [{ "all processes": 1 }]);
  const steal = { percent: 3.21, windows: 4, repeats: 2, disturbed: 1 };
  const report = { ...(result.report as BenchReport), steal };
  const { overview, details } = render({ memory: { ...result, report } });
  for (const page of [overview, details])
    expect(page).toContain("Steal time was 3.2%, after 2 repeats. **The result is disturbed");
});

test("a summary row is recomputed from a new result, and names its hardware if that differs", () => {
  const sample = { "tls patina CPU": 70, "tls nginx CPU": 50, "tls patina/nginx CPU": 1.4 };
  const { overview } = render({ proxy: resultOf(PROXY_FIGURES, [sample]) });
  expect(overview).toContain("(#one-backend) | 14,000 | 2 cores (a) |");
  expect(overview).not.toContain("Responses of 20 KiB");
});

test("the README times every stack's reads and writes, and omits a row that one stack lacks", () => {
  const sample = fleetSample((scenario, stack) => scenario !== "silent" || stack !== "traefik");
  const { readme } = render({ fleet: resultOf(FLEET_FIGURES, [sample]) });
  const recovered = "0.3 s (reads), 1.2 s (writes)";
  expect(readme).toContain(
    `| Rolling deploy: time to recover | ${recovered} | ${recovered} | 0.3 s (reads), over 15.0 s (writes) |`,
  );
  expect(readme).toContain("| No fault: memory of all hosts | 400 MiB | 400 MiB | 400 MiB |");
  expect(readme).not.toContain("Unresponsive host");
  expect(readme).not.toContain("failed requests");
});

test("the README adds up each stack's failed requests over all scenarios and runs", () => {
  const usual = fleetSample(() => true);
  const samples = [usual, { ...usual, "cut-off relay failed": 3 }, usual];
  const { readme } = render({ fleet: resultOf(FLEET_FIGURES, samples) });
  expect(readme).toContain("| All scenarios: failed requests | 37 | 36 | 36 |");
});

test("the README has six rows with medians, and the runs and versions behind them", () => {
  const samples = [900, 100, 200].map((p99) => ({
    ...fleetSample(() => true),
    "deploy relay p99": p99,
  }));
  const rivals = ["Rivals: HAProxy 9.9.1, Consul 8.8."];
  const { readme } = render({ fleet: { ...resultOf(FLEET_FIGURES, samples), rivals } });
  expect(readme).toContain("| Rolling deploy: latency, p99 | 200 ms | 250 ms | 250 ms |");
  expect(readme.match(/^\| [^|]+: [^|]+ \| /gm)).toHaveLength(6);
  expect(readme).toMatch(
    /a cluster per region\. .* of 3 runs, .* HAProxy 9\.9\.1, Consul 8\.8\.\n/,
  );
});

test("the README repeats the warning of a disturbed fleet run", () => {
  const warning = "**The result is disturbed: steal time exceeded 2% in 1 of 24 windows.**";
  expect(describeComparison(new Map([["fleet", `A caption. ${warning}`]]))).toContain(warning);
});

/** Returns the figures of a fleet run in which each scenario fails two requests, and HAProxy's writes never recover. */
function fleetSample(hasRun: (scenario: string, stack: string) => boolean): Record<string, number> {
  const sample = {};
  const common = {
    failed: 2,
    failures: {},
    slow: 7,
    p99Ms: 250,
    nearestPercent: 99.5,
    cpuPercent: 30,
    memoryMiB: 400,
  };
  const reads = { recoveryMs: 310, hasRecovered: true };
  for (const stack of STACK_NAMES) {
    const writes = { recoveryMs: 1_240, hasRecovered: stack !== "haproxy" };
    for (const scenario of SCENARIO_NAMES.filter((one) => hasRun(one, stack))) {
      const healing = scenario === "slow" ? { fairShareMs: 4_320 } : {};
      const result = { ...common, ...writes, reads, writes, ...healing };
      Object.assign(sample, figuresOf(scenario, stack, { result, windowMs: 15_000 }));
    }
  }
  return sample;
}

function resultOf(
  figures: readonly FigureSpec[],
  samples: readonly Sample[],
  notes: readonly string[] = [],
): JobResult {
  const report = fixedReport({ bench: "a", notes, samples, figures });
  const result = { args: "a", machine: report.machine, rivals: [], hasNamespace: true, report };
  // Saved results are JSON, which stores NaN as null.
  return JSON.parse(JSON.stringify(result)) as JobResult;
}

/** Renders results into a copy of the documents. */
function render(results: Record<string, JobResult>) {
  using root = mkdtempDisposableSync(join(tmpdir(), "patina-documents-"));
  for (const directory of ["docs", "bench"]) mkdirSync(join(root.path, directory));
  for (const path of Object.values(DOCUMENTS))
    cpSync(join(rootFolder, path), join(root.path, path));
  const failures = writeDocuments(root.path, new Map(Object.entries(results)));
  const read = (path: string): string => readFileSync(join(root.path, path), "utf8");
  return {
    failures,
    overview: read(DOCUMENTS.overview),
    details: read(DOCUMENTS.details),
    readme: read(DOCUMENTS.readme),
    chart: "platform" in results ? read("docs/platform.svg") : "",
  };
}
