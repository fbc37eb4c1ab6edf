/**
 * Measures CPU per request and latency in each second after a new process has started to serve under load,
 * with and without its warm-up.
 *
 * Flags: `--event takeover,upgrade`, `--apps N`, `--requests N` per second, and `--seconds N` to observe.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { rootFolder } from "#scripts/setup/paths.js";
import { sleep, type Host } from "../support/local-cluster.ts";
import { rounded, type Bench, type BenchContext, type Sample } from "../support/measure.ts";
import { waitUntil } from "../platform/measurement.ts";
import { startPatina } from "../platform/patina.ts";
import { positiveFlag, waitUntilServing } from "../platform/platform.ts";
import { childrenOf, cpuTimeMs } from "../support/process-figures.ts";
import { LOAD_CORE } from "../proxy/pinning.ts";
import { startCpuMeter } from "../proxy/process-tree.ts";
import { outputOf } from "../proxy/programs.ts";
import { createNativeStage, startLoad, type Load } from "./load.ts";
import {
  describeWarmUp,
  EVENTS,
  figuresOfStart,
  ratiosOf,
  warmUpFigures,
  type Event,
  type Second,
  type Start,
} from "./warm-up-figures.ts";

export const bench: Bench = {
  about:
    "CPU per request and p99 in each second after a takeover or an upgrade, cold and warmed up",
  defaultRuns: 1,
  figures: warmUpFigures(),
  canRepeatRuns: true,
  run,
  format: describeWarmUp,
};

interface Setup {
  readonly edge: Host;
  readonly load: Load;
  readonly rate: number;
  readonly seconds: number;
}

async function* run(context: BenchContext): AsyncIterable<Sample> {
  const { flags, note, progress } = context;
  const events = EVENTS.filter((one) => flags.get("event")?.split(",").includes(one) ?? true);
  if (events.length === 0) throw new Error(`--event must list some of ${EVENTS.join(", ")}`);
  const apps = positiveFlag(flags, "apps", 1_000);
  const rate = positiveFlag(flags, "requests", 1_000);
  const seconds = positiveFlag(flags, "seconds", 30);
  note(`The edge has ${apps} apps and one core, and receives ${rate} requests per second.`);
  const stage = await createNativeStage(context, apps);
  for (;;) {
    await using stack = context.stack.use(new AsyncDisposableStack());
    // The kills are intended, so the cluster's notes about restarts are not part of the report.
    const own = { ...stage, context: { stack, note: progress } };
    const proxy = await startPatina(own, "put", { standbyMs: STANDBY_MS });
    await waitUntilServing(proxy, apps - 1);
    const setup = { edge: proxy.edge, load: startLoad(own, proxy.tlsPort), rate, seconds };
    const sample: Record<string, number> = {};
    const measure = async (event: Event, start: Start, pid: number): Promise<void> => {
      const series = await observe(setup, pid);
      progress(`${event}, ${start}: µs ${series.map(({ cpuUs }) => rounded(cpuUs)).join(" ")}`);
      progress(`${event}, ${start}: p99 ${series.map(({ p99Ms }) => rounded(p99Ms)).join(" ")}`);
      Object.assign(sample, figuresOfStart(event, start, series));
    };
    await setup.load.setRate(rate);
    await sleep(STANDBY_MS + SETTLE_MS);
    if (events.includes("takeover")) {
      // A standby does not start its warm-up during its first 30 seconds.
      await measure("takeover", "cold", await killEdge(setup));
      await waitForWarmStandby(setup);
      await measure("takeover", "warm", await killEdge(setup));
    }
    if (events.includes("upgrade")) {
      await measure("upgrade", "cold", await upgrade(setup, "never"));
      await measure("upgrade", "warm", await upgrade(setup, "busy"));
    }
    yield { ...sample, ...ratiosOf(sample) };
  }
}

/** Reads the CPU time of all threads of the process that serves, and the latency, once per second. */
async function observe({ load, rate, seconds }: Setup, pid: number): Promise<Second[]> {
  const series: Second[] = [];
  const startMs = performance.now();
  while (series.length < seconds) {
    const readCpuMs = startCpuMeter(pid);
    await sleep(startMs + 1_000 * (series.length + 1) - performance.now());
    const { completed, failed, p99Ms } = await load.setRate(rate);
    const cpuMs = readCpuMs();
    series.push({ completed, failed, p99Ms, cpuMs, cpuUs: (1_000 * cpuMs) / completed });
  }
  return series;
}

/** Kills the active process, and returns the PID of the standby that takes over. */
async function killEdge({ edge, load, rate }: Setup): Promise<number> {
  const standby = standbyOf(edge);
  const active = childrenOf(edge.pid).filter((pid) => pid !== standby);
  if (active.length !== 1) throw new Error("expected one active process and one standby");
  await load.setRate(rate);
  process.kill(active[0] as number, "SIGKILL");
  return standby;
}

/** Upgrades the edge, and returns the PID of the new process as soon as it has taken over. */
async function upgrade({ edge, load, rate }: Setup, warmUp: string): Promise<number> {
  const config = join(edge.folder, "patina.toml");
  const cli = [process.execPath, join(rootFolder, "cli", "cli.ts")];
  const command = [...cli, "upgrade", "--config", config, "--set", `proxy.warm_up=${warmUp}`];
  const before = pidsOf(edge, "upgrade-done").length;
  const output = outputOf(command, { cores: LOAD_CORE, stderr: "ignore" });
  while (pidsOf(edge, "upgrade-done").length === before) await Promise.race([sleep(20), output]);
  await load.setRate(rate);
  return pidsOf(edge, "upgrade-done").at(-1) as number;
}

/** Waits until the standby has used CPU time for its warm-up, and then uses no more. */
async function waitForWarmStandby({ edge }: Setup): Promise<void> {
  const deadlineMs = performance.now() + WARM_UP_LIMIT_MS;
  await waitUntil(() => childrenOf(edge.pid).includes(standbyOf(edge)), 2 * STANDBY_MS);
  await sleep(SETTLE_MS);
  const pid = standbyOf(edge);
  const loadedMs = cpuTimeMs(pid);
  while (performance.now() < deadlineMs) {
    const beforeMs = cpuTimeMs(pid);
    await sleep(QUIET_MS);
    if (beforeMs > loadedMs + 1_000 && cpuTimeMs(pid) < beforeMs + 100) return;
  }
  throw new Error("the standby did not warm up");
}

function standbyOf(edge: Host): number {
  const pid = pidsOf(edge, "standby").at(-1);
  if (pid === undefined) throw new Error("the edge has no standby");
  return pid;
}

/** Returns the PIDs in the supervisor's log lines with this event. */
function pidsOf(edge: Host, event: string): number[] {
  const lines = readFileSync(join(edge.folder, "log.jsonl"), "utf8").split("\n");
  return lines
    .filter((line) => line.includes(`"event":"${event}"`))
    .map((line) => (JSON.parse(line) as { pid: number }).pid);
}

/** Time for a standby to load its code, and for the edge to save its routing table. */
const SETTLE_MS = 4_000;
/** The default, which the platform benchmark lowers. */
const STANDBY_MS = 10_000;
/** Longer than the pause after the first batches of a warm-up, which can exceed two seconds. */
const QUIET_MS = 6_000;
const WARM_UP_LIMIT_MS = 180_000;
