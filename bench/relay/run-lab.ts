/**
 * Runs an edge, a near worker host and a distant one inside the lab's sandbox. It prints a line when they are
 * warm, and then the `Results` of one run for each line of input. Its arguments are the parts to measure.
 */
import { join } from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { Pool } from "undici";
import { type Host, PORTS } from "#tests/network/lab/host.ts";
import { Network } from "#tests/network/lab/network.ts";
import { assertInSandbox } from "#tests/network/lab/sandbox.ts";
import { startSecureCluster } from "#tests/network/lab/secure-cluster.ts";
import { until } from "#tests/support/request-fixture.ts";
import { startCpuMeter, waitUntilQuiet } from "../proxy/process-tree.ts";
import { percentile } from "../support/measure.ts";
import {
  createHost,
  type Load,
  requestAtRate,
  supervisorOf,
  timeDownload,
  timeRequest,
} from "./lab-tools.ts";
import type { Part, Results } from "./relay.ts";

const MODES = ["direct", "relayed"] as const;
type Mode = (typeof MODES)[number];
const MACHINE_PORTS = { pooled: 3000, closing: 3001 };
const ROUND_TRIP_MS = 100;
const NEIGHBOUR_BURST = 300;
const LARGE_BURST = 2_000;
const DOWNLOAD_MS = 5_000;
/** The loss in each direction, and the rate and number of the small requests that are timed under it. */
const LOSS = { percent: 0.5, rate: 100, count: 1_500 };
/** Requests per second and their number, for the windows that measure CPU time. */
const LOADS = {
  pooled: { rate: 2_000, count: 4_000 },
  closing: { rate: 100, count: 150 },
  large: { rate: 20, count: 20 },
};
const PARTS: Record<Part, () => Promise<Results>> = {
  pooled: measurePooled,
  connect: measureConnects,
  trips: async () => ({
    firstTrips64,
    trips1: await addedTrips(1),
    trips8: await addedTrips(8),
    trips64: await addedTrips(64),
  }),
  neighbour: async () => {
    const { direct, relayed } = await inBothModes(measureNeighbour);
    return { directNeighbourMs: direct, relayedNeighbourMs: relayed };
  },
  burst: async () => {
    const { direct, relayed } = await inBothModes(countBurstFailures);
    return { directFailures: direct, addedFailures: relayed - direct };
  },
  download: async () => {
    const { direct, relayed } = await inBothModes((mode) => download(mode, sleep(DOWNLOAD_MS)));
    return { directRate: direct, rateRatio: relayed / direct };
  },
  loss: measureLoss,
};

assertInSandbox();
const network = await Network.create(1);
const edge = await createHost(network, "ams-edge1");
const [near, far] = [
  await createHost(network, "ams-worker1"),
  await createHost(network, "iad-worker1"),
];
await network.delay([edge, near], [far], ROUND_TRIP_MS);
// The standby would otherwise warm up during the measurements, and its CPU time would count.
await startSecureCluster([edge, near, far], ({ isEdge, ip }) =>
  isEdge ? ["proxy.threads=1", 'proxy.warm_up="never"'] : [`relay.direct_networks=["${ip}/32"]`],
);
const [edgePid, agentPid] = [await supervisorOf(edge), await supervisorOf(near)];
const pool = new Pool(`http://${edge.managementIp}:${PORTS.http}`, { connections: 64 });
const burstPool = new Pool(`http://${edge.managementIp}:${PORTS.http}`);
await Promise.all([near, far].map(deploy));
await waitUntilQuiet(edgePid);
for (const mode of [...MODES, ...MODES]) await measureCpu(`${mode}-pooled-ams`, LOADS.pooled);
// A burst can leave more sessions open, so only the first one finds the usual number.
const firstTrips64 = await addedTrips(64, 1);
process.stdout.write("null\n");
for await (const _ of createInterface({ input: process.stdin }))
  process.stdout.write(`${JSON.stringify(await measure())}\n`);
process.exit(0);

async function measure(): Promise<Results> {
  const results: Results = {};
  for (const part of process.argv.slice(2)) Object.assign(results, await PARTS[part as Part]());
  return results;
}

async function measurePooled(): Promise<Results> {
  const cpu = await inBothModes((mode) => measureCpu(`${mode}-pooled-ams`, LOADS.pooled));
  const latency = await measureLatency("pooled-ams", { rounds: 1_000, burst: 1 });
  const large = await measureCpu("relayed-pooled-ams", LOADS.large, "/large");
  return {
    directMs: latency.direct,
    addedMs: latency.relayed - latency.direct,
    directUs: cpu.direct.edgeMs * 1_000,
    cpuRatio: cpu.relayed.edgeMs / cpu.direct.edgeMs,
    agentUs: cpu.relayed.agentMs * 1_000,
    agentMsPerMiB: large.agentMs,
  };
}

async function measureConnects(): Promise<Results> {
  const { direct, relayed } = await inBothModes((mode) =>
    measureCpu(`${mode}-closing-ams`, LOADS.closing),
  );
  return {
    directConnectMs: direct.edgeMs,
    relayedConnectMs: relayed.edgeMs,
    agentConnectMs: relayed.agentMs,
    connectRatio: (relayed.edgeMs + relayed.agentMs) / direct.edgeMs,
  };
}

async function measureLoss(): Promise<Results> {
  await network.partition([edge], [far], { protocol: "tcp", percent: LOSS.percent });
  const { direct, relayed } = await inBothModes(async (mode) => {
    // The download leaves its slow start first.
    const timesMs = sleep(1_000).then(() =>
      requestAtRate(LOSS, () => request(`${mode}-pooled-iad`)),
    );
    await download(mode, timesMs);
    return percentile(await timesMs, 0.99);
  });
  await network.heal();
  return { directLossMs: direct, relayedLossMs: relayed, lossRatio: relayed / direct };
}

/** Downloads from the distant host on a new connection until `end` resolves, and returns the rate in MB/s. */
function download(mode: Mode, end: Promise<unknown>): Promise<number> {
  return timeDownload(burstPool, `${mode}-closing-iad`, end);
}

async function countBurstFailures(mode: Mode): Promise<number> {
  const client = new Pool(`http://${edge.managementIp}:${PORTS.http}`);
  const burst = Array.from({ length: LARGE_BURST }, () =>
    request(`${mode}-closing-ams`, "/", client),
  );
  const results = await Promise.allSettled(burst);
  await client.destroy();
  await waitUntilQuiet(edgePid);
  return results.filter(({ status }) => status === "rejected").length;
}

/** Returns the slowest request of one app while another app on its host opens a burst of connections. */
async function measureNeighbour(mode: Mode): Promise<number> {
  let pending = NEIGHBOUR_BURST;
  let slowestMs = 0;
  const burst = Array.from({ length: pending }, async () => {
    await request(`${mode}-closing-ams`, "/", burstPool);
    pending -= 1;
  });
  const isPending = (): boolean => pending > 0;
  while (isPending()) slowestMs = Math.max(slowestMs, await request(`${mode}-pooled-ams`));
  await Promise.all(burst);
  await waitUntilQuiet(edgePid);
  return slowestMs;
}

async function addedTrips(burst: number, rounds = 3): Promise<number> {
  // This request makes the distant host one that is in use.
  await request("relayed-pooled-iad");
  const { direct, relayed } = await measureLatency("closing-iad", { rounds, burst });
  return Math.round((10 * (relayed - direct)) / ROUND_TRIP_MS) / 10;
}

/** Alternates between the modes with bursts of concurrent requests, and returns each mode's median. */
async function measureLatency(apps: string, { rounds, burst }: { rounds: number; burst: number }) {
  const timesMs: Record<Mode, number[]> = { direct: [], relayed: [] };
  for (let round = 0; round < rounds; round++) {
    for (const mode of MODES) {
      const requests = Array.from({ length: burst }, () => request(`${mode}-${apps}`));
      timesMs[mode].push(...(await Promise.all(requests)));
    }
  }
  return { direct: percentile(timesMs.direct, 0.5), relayed: percentile(timesMs.relayed, 0.5) };
}

/** Returns the CPU time per request of all of the edge's processes, and of the near agent's. */
async function measureCpu(app: string, load: Load, path?: string) {
  const [readEdge, readAgent] = [startCpuMeter(edgePid), startCpuMeter(agentPid)];
  await requestAtRate(load, () => request(app, path));
  return { edgeMs: readEdge() / load.count, agentMs: readAgent() / load.count };
}

async function inBothModes<T>(task: (mode: Mode) => Promise<T>): Promise<Record<Mode, T>> {
  return { direct: await task("direct"), relayed: await task("relayed") };
}

/** Returns the request's duration in milliseconds. A failure ends the benchmark. */
function request(app: string, path = "/", client = pool): Promise<number> {
  return timeRequest(client, app, path);
}

/** Publishes each of the machine's ports in both modes, as the app `MODE-KIND-REGION`. */
async function deploy({ namespace, regional, region, ip }: Host): Promise<void> {
  const ports = Object.values(MACHINE_PORTS).map(String);
  await namespace.startServer(join(import.meta.dirname, "machine.ts"), ports);
  for (const [kind, port] of Object.entries(MACHINE_PORTS)) {
    for (const mode of MODES) {
      const app = `${mode}-${kind}-${region}`;
      const services = [
        { name: "web", address: `${mode === "direct" ? ip : "127.0.0.1"}:${port}` },
      ];
      await regional.put(`/v1/machines/${app}`, { app, region, state: "started", services });
      await regional.put(`/v1/hostnames/${app}.test`, { app });
      await until(`${app} is served`, () => request(app).then(Boolean, () => false));
    }
  }
}
