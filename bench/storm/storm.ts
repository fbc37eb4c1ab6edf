/**
 * Measures a saturated edge while it receives more changes by gossip than it can apply: its request rate,
 * and how long a machine that another host has stopped keeps receiving requests.
 *
 * Flags: `--hosts N` in the heavy storm, `--rate N` changes per host and second, `--seconds N` per storm,
 * `--apps N` and `--warm-up SECONDS`.
 */
import { createNativeStage, SATURATED } from "../capacity/load.ts";
import { describeThreads, positiveFlag } from "../platform/platform.ts";
import { startCpuMeter, startThreadMeter, treeMemoryKiB } from "../proxy/process-tree.ts";
import { sleep } from "../support/local-cluster.ts";
import { percentile, type Bench, type BenchContext, type Sample } from "../support/measure.ts";
import { readMetrics } from "../support/process-figures.ts";
import type { ReportTimes } from "./stop-reports.ts";
import {
  awaitCatchUp,
  hasReachedWorker,
  startStormCluster,
  verifyRows,
  type StormCluster,
} from "./storm-cluster.ts";
import type { StormPlan } from "./storm-peer.ts";

const SIZES = ["moderate", "heavy"] as const;
type StormPlans = Readonly<Record<(typeof SIZES)[number], StormPlan>>;

export const bench: Bench = {
  about: "requests and stopped machines on a saturated core during a gossip storm",
  defaultRuns: 3,
  canRepeatRuns: true,
  figures: [
    ...SIZES.flatMap((size) => [
      { name: `${size} storm: changes sent`, unit: "/s" },
      { name: `${size} storm: request rate / no storm`, unit: "x", target: { atLeast: 0.7 } },
      { name: `${size} storm: stop to no traffic, p99`, unit: "ms", target: { atMost: 250 } },
      { name: `${size} storm: quiet host's new address to traffic, p99`, unit: "ms" },
      { name: `${size} storm: changes applied under load`, unit: "/s" },
      { name: `${size} storm: time to catch up without load`, unit: "s" },
    ]),
    { name: "heavy storm: changes applied without load", unit: "/s" },
    { name: "no storm: stop to no traffic, p99", unit: "ms" },
    { name: "no storm: requests", unit: "/s" },
    { name: "failed requests", unit: "", target: { atMost: 0 } },
    { name: "lowest use of the core", unit: "%", target: { atLeast: 90 } },
    { name: "memory before the storms", unit: "MiB" },
    { name: "memory at the end of the heavy storm", unit: "MiB" },
  ],
  run,
};

/** One period under full load, with stop reports. */
interface Window extends ReportTimes {
  readonly requests: number;
  readonly failed: number;
  readonly lastFailure: string;
  readonly seconds: number;
  readonly coreShare: number;
  readonly threads: string;
  readonly memoryMiB: number;
}

async function* run(context: BenchContext): AsyncIterable<Sample> {
  const { flags } = context;
  const stage = await createNativeStage(context, positiveFlag(flags, "apps", 2_000));
  const heavy = {
    hostCount: positiveFlag(flags, "hosts", 50),
    rate: positiveFlag(flags, "rate", 200),
    seconds: positiveFlag(flags, "seconds", 8),
  };
  const moderate = { ...heavy, hostCount: Math.ceil(MODERATE_SHARE * heavy.hostCount) };
  const cluster = await startStormCluster(stage, heavy.hostCount);
  const warmUpSeconds = Math.ceil(positiveFlag(flags, "warm-up", 24) / 2);
  await measureStorm(cluster, { ...moderate, seconds: warmUpSeconds });
  await measureWindow(cluster, warmUpSeconds);
  for (;;) yield await sample(context, cluster, { moderate, heavy });
}

/** Windows without a storm surround each one with it, because a virtual machine's speed drifts. */
async function sample(
  { note, progress }: BenchContext,
  cluster: StormCluster,
  plans: StormPlans,
): Promise<Sample> {
  const shortSeconds = Math.ceil(plans.heavy.seconds / 3);
  const before = await measureWindow(cluster, shortSeconds);
  const moderate = await measureStorm(cluster, plans.moderate);
  const between = await measureWindow(cluster, shortSeconds);
  const heavy = await measureStorm(cluster, plans.heavy);
  const after = await measureWindow(cluster, shortSeconds);
  const idle = await sendStorm(cluster, { ...plans.heavy, seconds: shortSeconds });
  await awaitCatchUp(cluster);
  await verifyRows(cluster);
  progress(`without a storm:${before.threads}`);
  progress(`in the moderate storm:${moderate.window.threads}`);
  progress(`in the heavy storm:${heavy.window.threads}`);
  if (heavy.appliedPerSecond > KEPT_UP_SHARE * heavy.sentPerSecond)
    note("The heavy storm failed to exceed what the edge can apply. Raise --hosts.");
  if (await hasReachedWorker(cluster))
    note("The benchmark failed to keep the storm from the worker host, which slows the generator.");
  const calm = [before, between, after];
  const windows = [...calm, moderate.window, heavy.window];
  if (windows.some(({ failed }) => failed > 0))
    note(`Requests failed: ${after.lastFailure || "a probe"}.`);
  const calmStopTimesMs = calm.flatMap(({ stopTimesMs }) => stopTimesMs);
  return {
    ...figuresOf("moderate", moderate, [before, between]),
    ...figuresOf("heavy", heavy, [between, after]),
    "heavy storm: changes applied without load": idle.appliedPerSecond,
    "no storm: stop to no traffic, p99": percentile(calmStopTimesMs, 0.99),
    "no storm: requests": requestRate(calm),
    "failed requests": windows.reduce((sum, { failed }) => sum + failed, 0),
    "lowest use of the core": 100 * Math.min(...windows.map(({ coreShare }) => coreShare)),
    "memory before the storms": before.memoryMiB,
    "memory at the end of the heavy storm": heavy.window.memoryMiB,
  };
}

function figuresOf(
  size: keyof StormPlans,
  { window, ...storm }: Awaited<ReturnType<typeof measureStorm>>,
  calm: readonly Window[],
): Sample {
  const moveMs = percentile(window.moveTimesMs, 0.99);
  return {
    [`${size} storm: changes sent`]: storm.sentPerSecond,
    [`${size} storm: request rate / no storm`]: requestRate([window]) / requestRate(calm),
    [`${size} storm: stop to no traffic, p99`]: percentile(window.stopTimesMs, 0.99),
    [`${size} storm: quiet host's new address to traffic, p99`]: moveMs,
    [`${size} storm: changes applied under load`]: storm.appliedPerSecond,
    [`${size} storm: time to catch up without load`]: storm.catchUpSeconds,
  };
}

function requestRate(windows: readonly Window[]): number {
  const requests = windows.reduce((sum, window) => sum + window.requests, 0);
  return requests / windows.reduce((sum, { seconds }) => sum + seconds, 0);
}

/** Measures a window with a storm, and then waits until the edge has every change. */
async function measureStorm(cluster: StormCluster, plan: StormPlan) {
  const [rates, window] = await Promise.all([
    sendStorm(cluster, plan),
    measureWindow(cluster, plan.seconds),
  ]);
  await awaitCatchUp(cluster);
  const catchUpSeconds = (performance.now() - rates.endMs) / 1_000;
  await verifyRows(cluster);
  return { ...rates, window, catchUpSeconds };
}

/** Sends a storm, and returns its rate and the rate at which the edge's routing table received rows. */
async function sendStorm({ edge, peer }: StormCluster, plan: StormPlan) {
  const readRows = async (): Promise<number> =>
    (await readMetrics(edge.metricsPort)).get("patina_route_rows_applied_total") ?? Number.NaN;
  const rowsBefore = await readRows();
  const startMs = performance.now();
  const sent = await peer.storm(plan);
  const endMs = performance.now();
  const applied = (await readRows()) - rowsBefore;
  return {
    sentPerSecond: (1_000 * sent) / (endMs - startMs),
    appliedPerSecond: (1_000 * applied) / (performance.now() - startMs),
    endMs,
  };
}

/** The load continues until the last stop has taken effect, but only the first `seconds` are counted. */
async function measureWindow(cluster: StormCluster, seconds: number): Promise<Window> {
  const { edge, load, stops } = cluster;
  const { completed: earlierProbes, failed: failedProbes } = stops;
  const readThreads = startThreadMeter(edge.pid);
  const readCpuMs = startCpuMeter(edge.pid);
  const startMs = performance.now();
  const first = await load.setRate(SATURATED);
  const count = async () => {
    await sleep(seconds * 1_000);
    const report = await load.setRate(SATURATED);
    const elapsedMs = performance.now() - startMs;
    const requests = report.completed + stops.completed - earlierProbes;
    const threads = describeThreads(readThreads(), requests);
    return { report, requests, elapsedMs, threads, coreShare: readCpuMs() / elapsedMs };
  };
  const [times, counted] = await Promise.all([stops.run(seconds), count()]);
  const { report, requests, elapsedMs, threads, coreShare } = counted;
  const last = await load.pause();
  return {
    requests,
    failed: first.failed + report.failed + last.failed + stops.failed - failedProbes,
    lastFailure: last.lastFailure,
    seconds: elapsedMs / 1_000,
    coreShare,
    threads,
    ...times,
    memoryMiB: treeMemoryKiB(edge.pid) / 1_024,
  };
}

/** Share of the storm's rate above which the edge is considered to have kept up. */
const KEPT_UP_SHARE = 0.8;
/** Share of the hosts that write in the moderate storm. */
const MODERATE_SHARE = 0.3;
