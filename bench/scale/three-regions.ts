/** Measures three regions at one size: their first publication, everyday work, and the loss and start of edges. */
import { once } from "node:events";
import { Worker } from "node:worker_threads";
import { GLOBAL_SCHEMA } from "#proxy/process/replicas/schema-sources.ts";
import { rankOf } from "#routing/regions/region-summary.ts";
import { poll, send, untilTrue } from "#tests/support/request-fixture.ts";
import { fill } from "../new-edge/filled-store.ts";
import { ADMIN_HEADERS } from "../support/admin-token.ts";
import { type Host, sleep } from "../support/local-cluster.ts";
import { percentile, type Sample } from "../support/measure.ts";
import { childrenOf } from "../support/process-figures.ts";
import { EVERYDAY_WORK, OVERVIEW_CACHE_MS } from "./everyday-work.ts";
import type { FillPlan } from "./fill-thread.ts";
import { appOf, globalData, RECORD, REGIONS } from "./platform-data.ts";
import {
  cpuDuring,
  type Edge,
  statusOf,
  type Testbed,
  untilReady,
  untilStatus,
  WAIT_MS,
} from "./testbed.ts";

/** The first region has two edges, and each of the others has one. */
type Edges = readonly [publisher: Edge, successor: Edge, iad: Edge, syd: Edge];

/** The times that `measureRegions` reports, with their units. */
export const TIMES = {
  "first publication of a region": "s",
  "deploy to another region during it": "ms",
  "deploy to another region": "ms",
  "takeover from a killed publisher": "s",
  "deploy right after the takeover": "ms",
  "delay of a deploy made without a publisher": "s",
  "restart until ready": "s",
  "new edge until ready": "s",
} as const;
type Times = Partial<Record<keyof typeof TIMES, number>>;

export async function measureRegions(bed: Testbed, idleMs: number): Promise<Sample> {
  const edges = await startEdges(bed);
  const sample: Record<string, number> = {};
  const steps = [
    awaitPublication,
    () => measureWork(bed, edges, idleMs),
    killPublisher,
    startFurtherEdges,
  ];
  for (const step of steps) {
    const figures = await step(bed, edges);
    bed.progress(
      Object.entries(figures)
        .map(([name, value]) => `${name} ${value.toFixed(1)}`)
        .join(", "),
    );
    Object.assign(sample, figures);
  }
  await Promise.all(edges.map((edge) => edge.stop()));
  return sample;
}

async function startEdges(bed: Testbed): Promise<Edges> {
  const { apps, machinePort } = bed.options;
  const [first = "", second = ""] = ["ams-a", "ams-b"].toSorted(
    (one, other) => rankOf(one) - rankOf(other),
  );
  bed.progress("filling the databases");
  const platform = { apps, machinePort, record: RECORD };
  const paths = new Map(
    REGIONS.map((one) => [one, bed.databaseOf(one === "ams" ? first : one, "regional")]),
  );
  const workerData: FillPlan = { platform, paths };
  const filled = once(
    new Worker(new URL("fill-thread.ts", import.meta.url), { workerData }),
    "exit",
  );
  fill(bed.databaseOf("iad", "global"), globalData(platform), [GLOBAL_SCHEMA]);
  for (const name of [first, second, "syd"]) await bed.copyDatabase("iad", name, "global");
  await filled;
  await bed.copyDatabase(first, second, "regional");
  bed.progress("starting the edges");
  const iad = await bed.start("iad", "iad", []);
  const syd = await bed.start("syd", "syd", [iad]);
  await Promise.all([iad, syd].map(untilReady));
  const publisher = await bed.start(first, "ams", [iad]);
  const successor = await bed.start(second, "ams", [iad, publisher]);
  await untilReady(publisher);
  return [publisher, successor, iad, syd];
}

async function awaitPublication(bed: Testbed, edges: Edges): Promise<Times> {
  const [publisher, , iad] = edges;
  const startMs = performance.now();
  // The first overview makes every edge check all settings, which takes minutes with its pauses.
  await send(iad.apiPort, "/v1/fleet", { headers: ADMIN_HEADERS });
  const missing = sampleOf(bed, "ams", 200);
  const times: number[] = [];
  const isPublished = async (): Promise<boolean> => {
    times.push(await timeDeploy(bed, publisher, iad));
    while (missing.length > 0 && (await statusOf(iad, missing.at(-1) as string)) === 200)
      missing.pop();
    return missing.length === 0;
  };
  await untilTrue(isPublished, { limitMs: WAIT_MS, pauseMs: 1_000 });
  return {
    "first publication of a region": secondsSince(startMs),
    "deploy to another region during it": percentile(times, 0.5),
  };
}

/** Returns the CPU time of all edges for each kind of work. */
async function measureWork(bed: Testbed, edges: Edges, idleMs: number): Promise<Sample> {
  const [edge, , iad] = edges;
  await Promise.all(edges.map(untilReady));
  await awaitStartupScans(bed, edges);
  const app = await bed.deploy(edge);
  await untilStatus(iad, app);
  const timesByName = new Map<string, number[]>();
  const measure = async (name: string, work: () => Promise<unknown>) =>
    timesByName.getOrInsert(name, []).push(await cpuDuring(edges, work));
  for (let round = 0; round < ROUNDS; round += 1) {
    for (const [name, work] of Object.entries(EVERYDAY_WORK)) {
      await sleep(/status|overview/.test(name) ? OVERVIEW_CACHE_MS : 50);
      await measure(name, () => work({ ...edge, headers: ADMIN_HEADERS }, app));
    }
  }
  const idle = await cpuDuring(edges, () => sleep(idleMs));
  // Each deploy has a complete second, which includes the work that edges defer.
  const deploys = await cpuDuring(edges, async () => {
    for (let count = 0; count < 10; count += 1) await Promise.all([bed.deploy(edge), sleep(1_000)]);
  });
  return {
    ...Object.fromEntries(
      timesByName.entries().map(([name, times]) => [name, percentile(times, 0.5)]),
    ),
    "a second with a deploy": deploys / 10,
    "an idle minute": (idle * 60_000) / idleMs,
  };
}

/** Waits for the passes over all certificates and settings, which each edge makes once after its startup. */
async function awaitStartupScans(bed: Testbed, edges: Edges): Promise<void> {
  await Promise.all(
    edges.map(({ apiPort }) => send(apiPort, "/v1/fleet", { headers: ADMIN_HEADERS })),
  );
  const isQuiet = async () =>
    (await cpuDuring(edges, () => sleep(5_000), /query|certificate/)) < 50;
  if (await poll(isQuiet, { limitMs: 180_000 })) return bed.progress("the edges are idle");
  bed.options.context.note(
    `With ${bed.options.apps} apps, the CPU times include scans that began at startup.`,
  );
}

async function killPublisher(bed: Testbed, [publisher, successor, iad]: Edges): Promise<Times> {
  const usualMs = await timeDeploys(bed, publisher, iad);
  for (const pid of [publisher.pid, ...childrenOf(publisher.pid)]) process.kill(pid, "SIGKILL");
  const startMs = performance.now();
  const unpublished = await bed.deploy(successor);
  const isPublishing = async (): Promise<boolean> => {
    const app = await bed.deploy(successor);
    await sleep(500);
    return (await statusOf(iad, app)) === 200;
  };
  await untilTrue(isPublishing, { limitMs: WAIT_MS });
  const takeover = secondsSince(startMs);
  const afterMs = await timeDeploys(bed, successor, iad);
  await untilStatus(iad, unpublished);
  return {
    "deploy to another region": usualMs,
    "takeover from a killed publisher": takeover,
    "deploy right after the takeover": afterMs,
    "delay of a deploy made without a publisher": secondsSince(startMs),
  };
}

/** Restarts the killed edge and adds an empty one. Both must apply the changes that they have missed. */
async function startFurtherEdges(bed: Testbed, [killed, peer, iad]: Edges): Promise<Times> {
  const closed = [appOf("ams", 1), appOf("iad", 1)];
  const open = REGIONS.flatMap((region) => sampleOf(bed, region, 20));
  for (const [at, edge] of [peer, iad].entries()) {
    await edge.put(`apps/${closed[at]}?take_over=true`, {
      settings: { ip_allow: ["192.0.2.0/24"] },
    });
    open.unshift(await bed.deploy(edge));
  }
  for (const app of closed) await untilStatus(peer, app, 403);
  for (const app of open) await untilStatus(peer, app);
  const timeStart = async (edge: Host): Promise<number> => {
    await untilReady(edge);
    const seconds = secondsSince(edge.startedMs);
    for (const app of closed) await bed.expectStatus(edge, app, 403);
    for (const app of open) await bed.expectStatus(edge, app, 200);
    await edge.stop();
    return seconds;
  };
  const restarted = await bed.options.cluster.start({
    ...killed.spec,
    bootstrap: [peer],
    after: killed,
  });
  return {
    "restart until ready": await timeStart(restarted),
    "new edge until ready": await timeStart(await bed.start("ams-new", "ams", [peer, iad])),
  };
}

/** Returns evenly spread apps of a region. Their numbers are even. */
function sampleOf(bed: Testbed, region: (typeof REGIONS)[number], count: number): string[] {
  return Array.from({ length: count }, (_, at) =>
    appOf(region, 2 * Math.floor((at * bed.options.apps) / count / 2)),
  );
}

async function timeDeploys(bed: Testbed, from: Host, to: Host): Promise<number> {
  const times: number[] = [];
  while (times.length < 5) times.push(await timeDeploy(bed, from, to));
  return percentile(times, 0.5);
}

async function timeDeploy(bed: Testbed, from: Host, to: Host): Promise<number> {
  const startMs = performance.now();
  await untilStatus(to, await bed.deploy(from));
  return performance.now() - startMs;
}

function secondsSince(startMs: number): number {
  return (performance.now() - startMs) / 1_000;
}

/** The median omits the first round, which loads code. */
const ROUNDS = 3;
