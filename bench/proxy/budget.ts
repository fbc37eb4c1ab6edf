/**
 * Compares the working tree's CPU per request with an earlier commit's, as precisely as a few minutes allow.
 *
 * It uses the closed loop of the `proxy` benchmark, with three differences:
 *
 * - Every run starts new processes. Two processes of the same code can differ by a percent or two for as long
 *   as they live, so more runs of one pair would only give a precise measurement of that difference.
 * - Turns are shorter, which halves the noise. Both sides pay the same for the colder caches.
 * - CPU used at rest is not subtracted for the other side's turns, because the estimate adds noise.
 *   Background work therefore counts twice on both sides.
 *
 * Flags: `--against REVISION`, `--case NAMES` (comma-separated), `--seconds N` per case, side and run.
 */
import { rootFolder } from "#scripts/setup/paths.js";
import {
  describeResult,
  estimateMean,
  type Bench,
  type BenchContext,
  type BenchReport,
  type Sample,
} from "../support/measure.ts";
import { CASES, isHttp2, type Case } from "./cases.ts";
import { canMeasure, ClosedLoop } from "./closed-loop.ts";
import {
  buildEarlierEdge,
  CPU_BUDGET,
  fillCompileCache,
  resolveCommit,
  type EdgeBuild,
} from "./earlier-edge.ts";
import { commitFigures, commitRatioName, figureName, rivalFigures } from "./figures.ts";
import { startInterferenceMeter } from "./interference.ts";
import type { Rival, Stage } from "./native-rivals.ts";
import { startBuild } from "./rivals.ts";
import { addTo } from "./samples.ts";
import { createStage } from "./stage.ts";

export const bench: Bench = {
  about: `CPU per request of the working tree against commit ${CPU_BUDGET.commit}; --against, --case, --seconds`,
  defaultRuns: 8,
  figures: rivalFigures(["patina"]),
  figuresFor: (flags) => commitFigures([chooseCommit(flags)]),
  canRepeatRuns: true,
  run,
  format: describeRatios,
};

interface Comparison {
  readonly stage: Stage;
  readonly commit: string;
  readonly build: EdgeBuild;
  readonly cases: readonly Case[];
  readonly seconds: number;
}

async function* run(context: BenchContext): AsyncIterable<Sample> {
  const { flags, stack, progress } = context;
  const commit = chooseCommit(flags);
  const cases = (flags.get("case") ?? DEFAULT_CASES).split(",").map(findCase);
  const seconds = Number(flags.get("seconds") ?? SECONDS);
  if (!Number.isInteger(seconds) || seconds < 1)
    throw new Error("--seconds must be a positive integer");
  const [build] = await Promise.all([
    buildEarlierEdge(commit, stack),
    fillCompileCache(rootFolder),
  ]);
  if (!build.hasHttp2 && cases.some(isHttp2)) {
    throw new Error(`commit ${commit} has no HTTP/2; choose other cases with --case`);
  }
  const comparison = { stage: await createStage(context), commit, build, cases, seconds };
  for (let count = 1; ; count++) {
    const readInterference = startInterferenceMeter();
    const sample = await compareNewProcesses(comparison, count % 2 === 0);
    const ratios = cases.map(
      ({ name }) => `${name} ${sample[commitRatioName(name, commit)]?.toFixed(3)}`,
    );
    const { otherProcesses, steal } = readInterference();
    const lost = `other processes ${otherProcesses.toFixed(0)}% of a core, steal ${steal.toFixed(0)}%`;
    progress(`run ${count}: ${ratios.join(", ")} (${lost})`);
    yield sample;
  }
}

function chooseCommit(flags: BenchContext["flags"]): string {
  const revision = flags.get("against") ?? CPU_BUDGET.commit;
  const commit = resolveCommit(revision);
  if (commit !== null) return commit;
  throw new Error(
    `git does not know ${revision}; fetch the history or choose a revision with --against`,
  );
}

function findCase(name: string): Case {
  const found = CASES.find((one) => one.name === name);
  if (found === undefined) {
    throw new Error(`unknown case ${name}; use one of ${CASES.map((one) => one.name).join(", ")}`);
  }
  if (found.feature !== undefined)
    throw new Error(`${name} is compared with nginx only; use "npm run bench -- proxy"`);
  if (!canMeasure(found))
    throw new Error(`${name} needs nghttp2's h2load and nghttpd; install them`);
  return found;
}

/** Runs every case on a new pair of edges. The order alternates, so that neither always goes first. */
async function compareNewProcesses(
  comparison: Comparison,
  isEarlierFirst: boolean,
): Promise<Sample> {
  const { commit, build, cases, seconds } = comparison;
  const { context } = comparison.stage;
  // The benchmark's stack stops the edges if it is interrupted during this run.
  await using stack = context.stack.use(new AsyncDisposableStack());
  const stage = { ...comparison.stage, context: { ...context, stack } };
  const rivals: Rival[] = [];
  for (const name of isEarlierFirst ? [commit, "patina"] : ["patina", commit]) {
    rivals.push(await startBuild(name, stage, name === commit ? build : undefined));
  }
  const loops = cases.map((one) => ({
    one,
    loop: new ClosedLoop(one, { turnMs: TURN_MS, isEvenMatch: true }),
  }));
  for (const { loop } of loops) await loop.warmUp(rivals, WARM_UP_SECONDS);
  const sample: Record<string, number> = {};
  for (const { one, loop } of loops) {
    for (const [rival, outcome] of await loop.run(rivals, seconds)) {
      if (outcome.status === "rejected") throw outcome.reason;
      addTo(sample, one.name, rival, outcome.value);
    }
    const cpuOf = (name: string): number => sample[figureName(one.name, name, "CPU")] ?? Number.NaN;
    sample[commitRatioName(one.name, commit)] = cpuOf("patina") / cpuOf(commit);
  }
  return sample;
}

function describeRatios({ figures, samples }: BenchReport): string {
  const ratios = figures.filter(({ unit, median }) => unit === "x" && Number.isFinite(median));
  const describeMean = (values: readonly number[]): string => {
    const { mean, margin } = estimateMean(values);
    return `mean ${mean.toFixed(3)}${Number.isNaN(margin) ? "" : ` ± ${margin.toFixed(3)}`}`;
  };
  const runMeans = samples.map(
    (sample) => estimateMean(ratios.flatMap(({ name }) => sample[name] ?? [])).mean,
  );
  return [
    `Median (lowest to highest) of ${samples.length} runs, and the mean with its 95% confidence interval:`,
    ...ratios.map((figure) => {
      const values = samples.flatMap((sample) => sample[figure.name] ?? []);
      return `  ${describeResult(figure)}, ${describeMean(values)}`;
    }),
    `  all cases: ${describeMean(runMeans)}`,
  ].join("\n");
}

const DEFAULT_CASES = "get-1k,tls,h2-one";
const SECONDS = 2;
const WARM_UP_SECONDS = 2;
const TURN_MS = 10;
