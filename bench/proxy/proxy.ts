/**
 * Compares Patina with other proxies on the same host in the same run. For each case in cases.ts,
 * it measures CPU per request, requests per second, and latency at half load. It also measures
 * memory per idle connection, page load time in a browser, and two data-plane threads against one.
 *
 * - All proxies run in front of the same upstreams, with equivalent configs (bench/rivals/). Their
 *   closed loops are interleaved (`turns.ts`). For all other measurements, the proxies that are not
 *   being measured are stopped.
 * - The proxies share one core. The load generator and the upstreams share another.
 * - CPU per request is the user and system time of the whole process tree, divided by the requests
 *   of a closed loop. For Patina, that includes the supervisor, the replica and the watchdog.
 * - Latencies come from an open loop at half of nginx's closed-loop rate, and are measured from
 *   when each request was due. HTTP/2 cases have no latencies.
 *
 * Flags: `--case NAMES` and `--rival NAMES` (comma-separated; a rival may also be a git revision),
 * `--seconds N` per measurement, `--markdown FILE`, `--svg FILE`, `--latency no`.
 */
import { writeFileSync } from "node:fs";
import { errorText } from "#base/errors.ts";
import { rootFolder } from "#scripts/setup/paths.js";
import { describeHandshakes, verifyHandshake } from "../support/handshake.ts";
import { sleep } from "../support/local-cluster.ts";
import { percentile, type Bench, type BenchContext, type Sample } from "../support/measure.ts";
import { CASES, hasOpenLoop, hostOf, type Case } from "./cases.ts";
import { canMeasure, ClosedLoop } from "./closed-loop.ts";
import { buildEarlierEdge, CPU_BUDGET, fillCompileCache, resolveCommit } from "./earlier-edge.ts";
import {
  allFigures,
  COMPARISON,
  commitFigures,
  commitRatioName,
  figureName,
  IDLE_CASES,
  PAGE_CASES,
  type Quantity,
} from "./figures.ts";
import { verifyFeature } from "./feature-cases.ts";
import { measureIdle, measurePage, measureThreads } from "./further-cases.ts";
import { hasH2load } from "./h2load.ts";
import { hasWrk2, hasWrk, openLoad } from "./load.ts";
import { hasGrpcUpstream } from "./native-rivals.ts";
import { hasBrowser } from "./page.ts";
import { isPinned, LOAD_CORE } from "./pinning.ts";
import { svgOf } from "./picture.ts";
import { pauseTree, resumeTree } from "./process-tree.ts";
import { markdownOf } from "./report.ts";
import { runOnly, rivalVersions, startBuild, startRival, takesPart } from "./rivals.ts";
import type { Rival, Stage } from "./native-rivals.ts";
import { addTo, removeFrom, type Samples, type RivalFigures } from "./samples.ts";
import { createStage } from "./stage.ts";
import { rotated } from "./turns.ts";

/** The default is three runs of three seconds each. */
export const bench: Bench = {
  about:
    "Patina compared with nginx, HAProxy, Caddy, nghttpx, Node proxies and earlier commits;" +
    " --case, --rival, --seconds",
  defaultRuns: 3,
  figures: allFigures([...rivalVersions().keys()]),
  figuresFor: (flags) => commitFigures(chooseRivals(flags).commits),
  run,
  format: markdownOf,
  write(report, flags) {
    const [markdown, svg] = [flags.get("markdown"), flags.get("svg")];
    if (markdown !== undefined) writeFileSync(markdown, markdownOf(report));
    if (svg !== undefined) writeFileSync(svg, svgOf(report));
  },
};

/** The cases, rivals and durations to measure. */
interface Plan {
  readonly cases: readonly Case[];
  readonly rivals: readonly string[];
  /** The rivals that are earlier commits. */
  readonly commits: readonly string[];
  readonly idle: readonly (typeof IDLE_CASES)[number][];
  readonly hasLatency: boolean;
  readonly hasPage: boolean;
  readonly hasThreads: boolean;
  readonly seconds: number;
  readonly runs: number;
}

async function* run(context: BenchContext): AsyncIterable<Sample> {
  const plan = planOf(context);
  describe(plan, context);
  await fillCompileCache(rootFolder);
  const stage = await createStage(context);
  const rivals: Rival[] = [];
  for (const name of plan.rivals) {
    const build = plan.commits.includes(name) ? await buildEarlierEdge(name, context.stack) : null;
    rivals.push(await (build === null ? startRival(name, stage) : startBuild(name, stage, build)));
    context.progress(`${name} is up`);
  }
  const samples: Samples = Array.from({ length: plan.runs }, () => ({}));
  const parts = { context, rivals, samples };
  for (const one of plan.idle) await measureIdle(parts, one);
  for (const one of plan.cases) await measureCase({ stage, one, plan, rivals, samples });
  if (plan.hasPage) await measurePage(parts);
  if (plan.hasThreads) {
    const { seconds } = plan;
    await measureThreads(parts, { stage, seconds, firstWarmUpSeconds: WARM_UP_SECONDS });
  }
  yield* samples;
}

function planOf({ flags, runs, note }: BenchContext): Plan {
  const wanted = flags.get("case")?.split(",");
  const isWanted = (name: string): boolean => wanted === undefined || wanted.includes(name);
  const others = [...IDLE_CASES.map(({ name }) => name), PAGE_CASES.h2, "threads"];
  const known = [...CASES.map(({ name }): string => name), ...others];
  const unknown = wanted?.filter((name) => !known.includes(name)) ?? [];
  if (unknown.length > 0)
    throw new Error(`unknown case ${unknown.join()}; use one of ${known.join()}`);
  const versions = rivalVersions();
  const { named: asked, commits } = chooseRivals(flags);
  if (!flags.has("rival") && commits.length === 0) {
    note(`commit ${CPU_BUDGET.commit} is not in this clone, so the CPU budget is not checked`);
  }
  for (const name of asked) {
    if (versions.get(name) === null) note(`${name} is not installed and is skipped`);
  }
  const seconds = Number(flags.get("seconds") ?? SECONDS);
  if (!Number.isInteger(seconds) || seconds < 1)
    throw new Error("--seconds must be a positive integer");
  return {
    cases: CASES.filter((one) => isWanted(one.name) && canMeasure(one)),
    rivals: [...asked.filter((name) => versions.get(name) !== null), ...commits],
    commits,
    idle: IDLE_CASES.filter(({ name }) => isWanted(name)),
    hasLatency: flags.get("latency") !== "no",
    hasPage: isWanted(PAGE_CASES.h2) && hasBrowser && versions.get("nginx") !== null,
    hasThreads: isWanted("threads") && asked.includes("patina"),
    seconds,
    runs,
  };
}

/** Splits `--rival` into programs and commits. The default is every program and the budget's commit. */
function chooseRivals(flags: BenchContext["flags"]): { named: string[]; commits: string[] } {
  const known = [...rivalVersions().keys()];
  const asked = flags.get("rival")?.split(",");
  if (asked === undefined) {
    const commit = resolveCommit(CPU_BUDGET.commit);
    return { named: known, commits: commit === null ? [] : [commit] };
  }
  const commits = asked
    .filter((name) => !known.includes(name))
    .map((revision) => {
      const commit = resolveCommit(revision);
      if (commit !== null) return commit;
      throw new Error(
        `unknown rival ${revision}; use a git revision or one of ${known.join(", ")}`,
      );
    });
  return { named: asked.filter((name) => known.includes(name)), commits: [...new Set(commits)] };
}

function describe(plan: Plan, { note, progress }: BenchContext): void {
  const versions = rivalVersions();
  const named = plan.rivals.map((name) => `${name} ${versions.get(name) ?? "(earlier commit)"}`);
  note(`measured: ${named.join(", ")} (node-net is a bare Node socket that responds directly)`);
  if (versions.get("nginx") === null)
    note("nginx is not installed, so GETs are served by the Node upstream");
  note(
    "closed loop:" +
      ` ${hasWrk ? "wrk, or the built-in generator for WebSocket, downloads and full handshakes" : "the built-in generator, because wrk is not installed"};` +
      " open loop at a constant rate:" +
      ` ${hasWrk2 ? "wrk2, or for WebSocket, downloads and full handshakes " : ""}the` +
      " built-in generator; latency is measured from when a request was due",
  );
  if (!hasH2load) note("h2load is not installed, so the HTTP/2 traffic cases are skipped");
  if (!hasWrk || versions.get("nginx") === null)
    note("the rules and gzip cases are skipped, because they need wrk and nginx");
  if (!hasGrpcUpstream) note("nghttpd is not installed, so the gRPC case is skipped");
  if (!hasBrowser) note("Chromium is not installed, so the page load is skipped");
  note(
    isPinned
      ? `proxies are pinned to one core, and the load and upstreams to core ${LOAD_CORE}`
      : "nothing is pinned, because there is only one core or taskset is missing",
  );
  const each = plan.seconds * 2 + PAUSE_SECONDS * 2 + START_SECONDS * 2;
  const pairs = plan.cases.length * plan.rivals.length;
  const others =
    plan.idle.length * plan.rivals.length * 4 +
    (plan.hasPage ? plan.rivals.length * 4 : 0) +
    (plan.hasThreads ? 12 : 0);
  const starts = plan.rivals.length * 2 + pairs * (WARM_UP_SECONDS - 1);
  const seconds = pairs * plan.runs * each + others * plan.runs + starts;
  progress(`takes about ${Math.ceil(seconds / 60)} minutes`);
}

/**
 * Measures one case: all closed-loop runs first, then the open loop at a rate derived from them.
 */
async function measureCase(parts: {
  readonly stage: Stage;
  readonly one: Case;
  readonly plan: Plan;
  readonly rivals: readonly Rival[];
  readonly samples: Samples;
}): Promise<void> {
  const { stage, one, plan, rivals, samples } = parts;
  const { context } = stage;
  context.progress(`${one.name}: ${one.about}`);
  const taking = new Set(rivals.filter((rival) => takesPart(rival, one)));
  const skip = (rival: Rival, error: unknown): void => {
    taking.delete(rival);
    context.note(`${one.name}: skipping ${rival.name}: ${errorText(error)}`);
  };
  const printFor = (rival: Rival, line: string): void =>
    context.progress(`  ${rival.name.padEnd(10)} ${line}`);
  for (const rival of rivals) (taking.has(rival) ? resumeTree : pauseTree)(rival.pid);
  await prepareCase(one, { taking, skip, note: context.note });
  const loop = new ClosedLoop(one);
  await loop.warmUp([...taking], WARM_UP_SECONDS);
  await loop.measureIdleUse([...taking]);
  for (const [at, sample] of samples.entries()) {
    const outcomes = await context.steal.measure(
      () => loop.run(rotated([...taking], at), plan.seconds),
      (all) => all.values().some(({ status }) => status === "rejected"),
    );
    for (const [rival, outcome] of outcomes) {
      if (outcome.status === "rejected") {
        skip(rival, outcome.reason);
        // Otherwise the runs before the failure could still meet a target.
        removeFrom(samples, one.name, rival);
      } else {
        const { CPU, rate, busy } = outcome.value;
        addTo(sample, one.name, rival, outcome.value);
        printFor(rival, `${CPU?.toFixed(1)} us, ${rate?.toFixed(0)}/s, ${busy?.toFixed(0)} %`);
      }
    }
  }
  const rate = plan.hasLatency && hasOpenLoop(one) ? halfOfNginx(one, [...taking], samples) : null;
  if (rate !== null) {
    context.note(`${one.name}: latency at ${rate.toFixed(0)} requests per second`);
    const measureLatency = async (rival: Rival, sample: Samples[number]): Promise<void> => {
      const figures = await context.steal.measure(
        () => openFigures(one, rival, { seconds: plan.seconds, rate }),
        ({ answered }) => answered !== 100,
      );
      const { p50, p99, answered } = figures;
      addTo(sample, one.name, rival, figures);
      printFor(
        rival,
        `p50 ${p50?.toFixed(2)} ms, p99 ${p99?.toFixed(2)} ms, ${answered?.toFixed(1)} %`,
      );
    };
    for (const [at, sample] of samples.entries()) {
      for (const rival of rotated([...taking], at)) {
        runOnly(rival, rivals);
        await sleep(PAUSE_SECONDS * 1_000);
        await measureLatency(rival, sample).catch((error: unknown) => skip(rival, error));
      }
    }
  }
  for (const sample of samples) addComparisons(one, sample, plan.commits);
}

/** Turns on the case's feature, and skips the rivals that would not do the same work as the others. */
async function prepareCase(
  one: Case,
  parts: {
    readonly taking: ReadonlySet<Rival>;
    readonly skip: (rival: Rival, error: unknown) => void;
    readonly note: BenchContext["note"];
  },
): Promise<void> {
  const { taking, skip, note } = parts;
  const hasHandshakes = one.isTls && one.isFresh;
  const exchanges = new Map<string, string>();
  for (const rival of taking) {
    const skipRival = (error: unknown): void => skip(rival, error);
    const record = (exchange: string): unknown => exchanges.set(rival.name, exchange);
    if (hasHandshakes) await verifyHandshake(rival.tlsPort, hostOf(one)).then(record, skipRival);
    if (one.feature === undefined) continue;
    await rival.enable?.(one.feature);
    await verifyFeature(one, rival.port).catch(skipRival);
  }
  if (exchanges.size > 0) note(describeHandshakes(exchanges));
}

async function openFigures(
  one: Case,
  rival: Rival,
  load: { readonly seconds: number; readonly rate: number },
): Promise<RivalFigures> {
  const { requests, failures, p50Ms, p99Ms, p999Ms } = await openLoad(one, rival, load);
  const answered = (100 * requests) / (requests + failures);
  return { p50: p50Ms, p99: p99Ms, "p99.9": p999Ms, answered };
}

/**
 * Returns half of nginx's median rate, or half of the fastest rival's if nginx is absent. Returns
 * null if there are no rates.
 */
function halfOfNginx(one: Case, rivals: readonly Rival[], samples: Samples): number | null {
  const rateOf = (name: string): number =>
    percentile(
      samples.flatMap((sample) => sample[figureName(one.name, name, "rate")] ?? []),
      0.5,
    );
  const nginx = rateOf("nginx");
  if (nginx > 0) return nginx / 2;
  const fastest = Math.max(...rivals.map(({ name }) => rateOf(name) || 0), 0);
  return fastest > 0 ? fastest / 2 : null;
}

/** Adds Patina's ratios and differences to nginx and to earlier commits, each within one run. */
function addComparisons(
  one: Case,
  sample: Record<string, number>,
  commits: readonly string[],
): void {
  const pair = (what: Quantity, rival = "nginx"): [number, number] => [
    sample[figureName(one.name, "patina", what)] ?? Number.NaN,
    sample[figureName(one.name, rival, what)] ?? Number.NaN,
  ];
  const put = (name: string, value: number): void => {
    if (Number.isFinite(value)) sample[name] = value;
  };
  for (const commit of commits) {
    const [patina, earlier] = pair("CPU", commit);
    put(commitRatioName(one.name, commit), patina / earlier);
  }
  for (const what of ["CPU", "throughput"] as const) {
    const [patina, nginx] = pair(what);
    put(figureName(one.name, COMPARISON.ratio, what), patina / nginx);
  }
  const [patina, nginx] = pair("p99");
  put(figureName(one.name, COMPARISON.difference, "p99"), patina - nginx);
}

const SECONDS = 3;
/** With a connection per request, V8 compiles the last functions after about 20,000 requests. */
const WARM_UP_SECONDS = 6;
/** Pause before an open loop, so that the closed loop's remaining work finishes. */
const PAUSE_SECONDS = 0.3;
/** Allowance for warm-up and process startup, used only for the time estimate. */
const START_SECONDS = 0.7;
