/**
 * Compares the cost of a change with that of an earlier commit. A change gives one machine a new address.
 *
 * Both commits run at the same time and are measured in alternating turns. CPU time is that of the edge's
 * entire process tree, including what it uses when idle. The write rate limit is off.
 */
import { readFileSync } from "node:fs";
import { rootFolder } from "../../bin/setup/paths.js";
import { sleep } from "../local-cluster.ts";
import { percentile, type Bench, type BenchContext, type Sample } from "../measure.ts";
import { buildEarlierEdge, fillCompileCache } from "../proxy/earlier-edge.ts";
import { startCpuMeter, threadsOf } from "../proxy/process-tree.ts";
import { combineSections } from "../sections.ts";
import { type Fleet, startFleet } from "./fleet.ts";

/** The commit to compare with, unless `--against` names another one or is `none`. */
const REFERENCE = "2c1a9cf";

interface Measurement {
  readonly name: string;
  readonly unit: string;
  /** The limit for the ratio between the working tree and the reference. */
  readonly target?: { readonly atMost: number } | { readonly atLeast: number };
  /** Whether both commits are measured concurrently, which needs a load far below one core. */
  readonly isConcurrent: boolean;
  measure(fleet: Fleet, seconds: number, context: BenchContext): Promise<number>;
}

export const bench: Bench = combineSections({
  about: `CPU, throughput and latency of changes, relative to ${REFERENCE}`,
  flag: "section",
  defaultRuns: 3,
  sections: {
    gossip: section("an edge that receives changes from 2 worker hosts", 2, [
      {
        name: "CPU per change by gossip",
        unit: "us",
        target: { atMost: 0.35 },
        isConcurrent: true,
        measure: cpuPerChangeUs,
      },
      {
        name: "isolated change, p50",
        unit: "ms",
        target: { atMost: 1 },
        isConcurrent: true,
        measure: isolatedLatencyMs,
      },
    ]),
    put: section("a standalone edge that receives changes through its API", 0, [
      {
        name: "CPU per change by PUT",
        unit: "us",
        target: { atMost: 0.5 },
        isConcurrent: true,
        measure: cpuPerChangeUs,
      },
    ]),
    throughput: section("a standalone edge whose clients send PUTs without a pause", 0, [
      {
        name: "PUTs from 64 clients",
        unit: "/s",
        target: { atLeast: 5 },
        isConcurrent: false,
        measure: (fleet, seconds) => putsPerSecond(fleet, 64, seconds / 2),
      },
      {
        name: "PUTs from 1 client",
        unit: "/s",
        isConcurrent: false,
        measure: (fleet, seconds) => putsPerSecond(fleet, 1, seconds / 4),
      },
    ]),
  },
});

function section(about: string, workers: number, measurements: readonly Measurement[]): Bench {
  return {
    about,
    figures: measurements.flatMap(({ name, unit, target }) => [
      { name, unit },
      { name: `${name}, reference`, unit },
      { name: `${name}, ratio`, unit: "x", ...(target && { target }) },
    ]),
    run: (context) => run(context, workers, measurements),
  };
}

async function* run(
  context: BenchContext,
  workers: number,
  measurements: readonly Measurement[],
): AsyncIterable<Sample> {
  const { flags, stack } = context;
  const against = flags.get("against") ?? REFERENCE;
  const seconds = Number(flags.get("seconds") ?? SECONDS);
  const apps = Number(flags.get("apps") ?? APPS);
  await fillCompileCache(rootFolder);
  const earlier = against === "none" ? [] : [await buildEarlierEdge(against, stack)];
  const builds = [{ code: rootFolder, env: {} }, ...earlier];
  const fleets = await Promise.all(
    builds.map((build) => startFleet(context, { build, workers, apps })),
  );
  await Promise.all(fleets.map((fleet) => sendSteadily(fleet, WARM_UP)));
  for (;;) {
    const sample: Record<string, number> = {};
    for (const measurement of measurements) {
      const { name, isConcurrent } = measurement;
      const measure = (fleet: Fleet) => measurement.measure(fleet, seconds, context);
      const values = isConcurrent ? await Promise.all(fleets.map(measure)) : [];
      if (!isConcurrent) for (const fleet of fleets) values.push(await measure(fleet));
      const [current = Number.NaN, reference] = values;
      sample[name] = current;
      if (reference === undefined) continue;
      sample[`${name}, reference`] = reference;
      sample[`${name}, ratio`] = current / reference;
    }
    yield sample;
  }
}

async function cpuPerChangeUs(
  fleet: Fleet,
  seconds: number,
  context: BenchContext,
): Promise<number> {
  await sendSteadily(fleet, { perSecond: CHANGES_PER_SECOND, seconds: 1 });
  const { pid } = fleet.edge;
  const before = runNsByThreadName(pid);
  const readCpuMs = startCpuMeter(pid);
  const changes = await sendSteadily(fleet, { perSecond: CHANGES_PER_SECOND, seconds });
  const cpuUs = (readCpuMs() * 1000) / changes;
  const shares = Array.from(runNsByThreadName(pid), ([name, ns]) => {
    return `${name} ${Math.round((ns - (before.get(name) ?? 0)) / 1000 / changes)}`;
  });
  context.progress(`us per change in process ${pid}: ${shares.join(", ")}`);
  return cpuUs;
}

/** Sends changes at a fixed rate without waiting for responses, and returns their number. */
async function sendSteadily(
  fleet: Fleet,
  { perSecond, seconds }: { readonly perSecond: number; readonly seconds: number },
): Promise<number> {
  const count = Math.round(perSecond * seconds);
  const startMs = performance.now();
  const pending = new Set<Promise<unknown>>();
  let failure: unknown = null;
  for (let at = 0; at < count; at++) {
    const waitMs = startMs + (at * 1000) / perSecond - performance.now();
    if (waitMs > 0) await sleep(waitMs);
    if (pending.size >= PENDING_MAX) await Promise.race(pending);
    const moving = fleet.move().catch((error: unknown) => (failure ??= error));
    pending.add(moving);
    void moving.then(() => pending.delete(moving));
  }
  await Promise.all(pending);
  if (failure !== null) throw failure;
  return count;
}

/** Returns the median time from a PUT at a worker host until `/v1/wait` returns at the edge. */
async function isolatedLatencyMs(fleet: Fleet, seconds: number): Promise<number> {
  const latencies: number[] = [];
  while (latencies.length < seconds * 6) {
    await sleep(ISOLATION_MS * (1 + Math.random() / 2));
    const startMs = performance.now();
    await fleet.moveAndWait();
    latencies.push(performance.now() - startMs);
  }
  return percentile(latencies, 0.5);
}

/** Rejects if any PUT fails. */
async function putsPerSecond(fleet: Fleet, clients: number, seconds: number): Promise<number> {
  const startMs = performance.now();
  let count = 0;
  const runClient = async (): Promise<void> => {
    for (; performance.now() < startMs + seconds * 1000; count++) await fleet.move();
  };
  await Promise.all(Array.from({ length: clients }, runClient));
  return (count * 1000) / (performance.now() - startMs);
}

function runNsByThreadName(pid: number): Map<string, number> {
  const totals = new Map<string, number>();
  for (const thread of threadsOf(pid)) {
    const name = readFileSync(`${thread}/comm`, "utf8").trim();
    const ns = Number.parseInt(readFileSync(`${thread}/schedstat`, "utf8"));
    totals.set(name, (totals.get(name) ?? 0) + ns);
  }
  return totals;
}

const CHANGES_PER_SECOND = 100;
const SECONDS = 4;
const APPS = 2_000;
/** Enough changes for V8 to compile the code, as it has in a process that has run for a minute. */
const WARM_UP = { perSecond: 500, seconds: 6 };
/** Stays below the API's limit of 128 concurrent requests. */
const PENDING_MAX = 100;
/** Pause before a change, which is long enough that nothing is being batched. */
const ISOLATION_MS = 70;
