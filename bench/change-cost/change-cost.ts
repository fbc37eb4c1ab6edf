/**
 * Measures the cost of a change, which gives one machine a new address. CPU time is that of the edge's entire
 * process tree, including what it uses when idle. The write rate limit is off.
 *
 * `--against COMMIT` runs an earlier commit at the same time, so that both are affected by the same noise.
 */
import { readFileSync } from "node:fs";
import { rootFolder } from "#scripts/setup/paths.js";
import { type Changes, last, startEdges } from "../change.ts";
import { sleep } from "../support/local-cluster.ts";
import { percentile, type Bench, type BenchContext, type Sample } from "../support/measure.ts";
import { buildEarlierEdge, fillCompileCache } from "../proxy/earlier-edge.ts";
import { startCpuMeter, threadsOf } from "../proxy/process-tree.ts";
import { combineSections } from "../support/sections.ts";
import { type Fleet, type FleetOptions, startFleet } from "./fleet.ts";

type Build = FleetOptions["build"];

/** A figure, and the function that measures it for one commit. */
interface Measurement<Hosts> {
  readonly name: string;
  readonly unit: string;
  /** Whether both commits are measured concurrently, which needs a load far below one core. */
  readonly isConcurrent: boolean;
  measure(hosts: Hosts, seconds: number, context: BenchContext): Promise<number>;
}

export const bench: Bench = combineSections({
  about: "CPU, throughput and latency of changes; --against COMMIT",
  flag: "section",
  defaultRuns: 3,
  sections: {
    gossip: section("an edge that receives changes from 2 worker hosts", warmFleet(2), [
      {
        name: "CPU per change by gossip",
        unit: "us",
        isConcurrent: true,
        measure: cpuPerChangeUs,
      },
    ]),
    backends: compareBackends(),
    put: section("an edge that receives changes through its API", warmFleet(0), [
      {
        name: "CPU per change by PUT",
        unit: "us",
        isConcurrent: true,
        measure: cpuPerChangeUs,
      },
      {
        name: "PUTs from 64 clients",
        unit: "/s",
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
    isolated: section("from a PUT at a worker host to an edge's routing table", observedEdge, [
      {
        name: "latency of an isolated change, p50",
        unit: "ms",
        isConcurrent: true,
        measure: isolatedLatencyMs,
      },
    ]),
  },
});

function section<Hosts>(
  about: string,
  start: (context: BenchContext, build: Build) => Promise<Hosts>,
  measurements: readonly Measurement<Hosts>[],
): Bench {
  return {
    about,
    figures: measurements.flatMap(({ name, unit }) => [
      { name, unit },
      { name: `${name}, reference`, unit },
      { name: `${name}, ratio`, unit: "x" },
    ]),
    canRepeatRuns: true,
    async *run(context) {
      const against = context.flags.get("against") ?? "none";
      const [, ...earlier] = await Promise.all([
        fillCompileCache(rootFolder),
        ...(against === "none" ? [] : [buildEarlierEdge(against, context.stack)]),
      ]);
      const builds = [{ code: rootFolder, env: {} }, ...earlier];
      const all = await Promise.all(builds.map((build) => start(context, build)));
      for (;;) yield await sample(context, all, measurements);
    },
  };
}

/** Measures the section `gossip` with both TLS backends concurrently, without an earlier commit. */
function compareBackends(): Bench {
  const backends = ["quiche", "ngtcp2"] as const;
  const nameOf = (backend: string): string => `CPU per change by gossip, ${backend}`;
  return {
    about: "an edge that receives changes from 2 worker hosts, with each QUIC backend",
    figures: [
      ...backends.map((backend) => ({ name: nameOf(backend), unit: "us" })),
      { name: nameOf("ngtcp2 to quiche"), unit: "x" },
    ],
    canRepeatRuns: true,
    async *run(context) {
      await fillCompileCache(rootFolder);
      const build = { code: rootFolder, env: {} };
      const fleets = await Promise.all(
        backends.map((backend) => warmFleet(2, { backend })(context, build)),
      );
      const seconds = Number(context.flags.get("seconds") ?? SECONDS);
      for (;;) {
        const measured = fleets.map((fleet) => cpuPerChangeUs(fleet, seconds, context));
        const [quiche = Number.NaN, ngtcp2 = Number.NaN] = await Promise.all(measured);
        yield {
          [nameOf("quiche")]: quiche,
          [nameOf("ngtcp2")]: ngtcp2,
          [nameOf("ngtcp2 to quiche")]: ngtcp2 / quiche,
        };
      }
    },
  };
}

/** Takes each measurement of the working tree's hosts and then of the reference's. */
async function sample<Hosts>(
  context: BenchContext,
  all: readonly Hosts[],
  measurements: readonly Measurement<Hosts>[],
): Promise<Sample> {
  const seconds = Number(context.flags.get("seconds") ?? SECONDS);
  const figures: Record<string, number> = {};
  for (const measurement of measurements) {
    const { name, isConcurrent } = measurement;
    const measure = (hosts: Hosts) => measurement.measure(hosts, seconds, context);
    const values = isConcurrent ? await Promise.all(all.map(measure)) : [];
    if (!isConcurrent) for (const hosts of all) values.push(await measure(hosts));
    const [current = Number.NaN, reference] = values;
    figures[name] = current;
    if (reference === undefined) continue;
    figures[`${name}, reference`] = reference;
    figures[`${name}, ratio`] = current / reference;
  }
  return figures;
}

function warmFleet(
  workers: number,
  options: Pick<FleetOptions, "backend"> = {},
): (context: BenchContext, build: Build) => Promise<Fleet> {
  return async (context, build) => {
    const apps = Number(context.flags.get("apps") ?? APPS);
    const fleet = await startFleet(context, { ...options, build, workers, apps });
    const seconds = Number(context.flags.get("warm-up") ?? WARM_UP_SECONDS);
    await sendSteadily(fleet, { perSecond: WARM_UP_PER_SECOND, seconds });
    return fleet;
  };
}

async function observedEdge(context: BenchContext, build: Build): Promise<Changes> {
  const changes = await startEdges(context, ["edge"], {}, build);
  for (let at = 0; at < 200; at++) await changes.move();
  return changes;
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

async function isolatedLatencyMs(changes: Changes, seconds: number): Promise<number> {
  const latencies: number[] = [];
  while (latencies.length < seconds * 10) {
    await sleep(ISOLATION_MS * (1 + Math.random() / 2));
    latencies.push(last(await changes.move()));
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
/** Long enough for V8 to optimize the code, which an edge encourages from its 30th second. */
const WARM_UP_SECONDS = 40;
const WARM_UP_PER_SECOND = 200;
/** Stays below the API's limit of 128 concurrent requests. */
const PENDING_MAX = 100;
/** Pause before a change, which is long enough that nothing is being batched. */
const ISOLATION_MS = 70;
