/**
 * Runs an edge, a worker host and an outbound-only host inside the lab's sandbox. It prints a line when they are
 * ready, and the `Results` after a line of input. Its arguments are the parts to measure.
 */
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { Pool } from "undici";
import { type Host, PORTS } from "#tests/network/lab/host.ts";
import { Namespace } from "#tests/network/lab/namespace.ts";
import { Network } from "#tests/network/lab/network.ts";
import { assertInSandbox } from "#tests/network/lab/sandbox.ts";
import { joinOutboundOnly, startSecureCluster } from "#tests/network/lab/secure-cluster.ts";
import { until } from "#tests/support/request-fixture.ts";
import { startCpuMeter, treeMemoryKiB, waitUntilQuiet } from "../proxy/process-tree.ts";
import {
  createHost,
  requestAtRate,
  supervisorOf,
  timeDownload,
  timeRequest,
} from "../relay/lab-tools.ts";
import { percentile } from "../support/measure.ts";
import { childrenOf } from "../support/process-figures.ts";
import type { Part, Results } from "./outbound.ts";
import { loadLine, openConnections } from "./slow-lines.ts";

const MODES = ["reachable", "outbound"] as const;
type Mode = (typeof MODES)[number];
/** The rate is that of the `relay` benchmark. */
const LOAD = { rate: 2_000, count: 4_000 };
const CPU_WINDOWS = { warmUp: 2, measured: 3 };
const SATURATION_MS = 3_000;
const IDLE_HOSTS = 1_000;
const OUTAGE_MS = 20_000;
const LINE_APPS = ["relayed-files", "relayed-pages", "direct-files", "direct-pages"];
const PARTS: Record<Part, () => Promise<Results>> = {
  requests: measureRequests,
  capacity: async () => {
    const [small, large] = [await saturate("/", 64), await saturate("/large", 4)];
    return {
      requestRate: small.rate,
      hubUs: small.hubMs * 1_000,
      downloadRate: large.rate,
      hubMsPerMiB: large.hubMs,
    };
  },
  "2mbit": () => onSlowLine(2, measureBusyLine),
  "10mbit": () => onSlowLine(10, measureBusyLine),
  outage: () => onSlowLine(5, measureOutage),
  download: async () => {
    await network.delay([edge], [worker, home], 100);
    // A session sizes its windows by its shortest round trip, so both hosts need new ones.
    for (const host of [worker, home]) process.kill(relayOf(host), "SIGKILL");
    for (const mode of MODES) await untilServed(`relayed-${mode}`);
    const rates = await alternate(1, (mode) => timeDownload(pool, `relayed-${mode}`, sleep(5_000)));
    return { rateRatio: rates.outbound / rates.reachable };
  },
  address: measureAddressChange,
  idle: measureIdleHosts,
};

assertInSandbox();
const network = await Network.create(1);
const edge = await createHost(network, "ams-edge1");
const worker = await createHost(network, "ams-worker1");
const home = await createHost(network, "ams-worker2");
// The standby would otherwise warm up during the measurements, and its CPU time would count.
await startSecureCluster([edge, worker], ({ isEdge }) =>
  isEdge ? ["proxy.threads=1", 'proxy.warm_up="never"'] : [],
);
await joinOutboundOnly(edge, home, "relayed-outbound", "relayed-files", "relayed-pages");
const edgePid = await supervisorOf(edge);
const supervisorPids = new Map<Host, number>();
for (const host of [edge, worker, home]) supervisorPids.set(host, await supervisorOf(host));
const pool = new Pool(`http://${edge.managementIp}:${PORTS.http}`, { connections: 64 });
await Promise.all([deploy(worker, "relayed-reachable"), deploy(home, "relayed-outbound")]);
let lineApps: Promise<unknown> | undefined;
await waitUntilQuiet(edgePid);
process.stdout.write("null\n");
await once(process.stdin, "data");
const results: Results = {};
for (const part of process.argv.slice(2)) Object.assign(results, await PARTS[part as Part]());
process.stdout.write(`${JSON.stringify(results)}\n`);
await once(process.stdin, "end");
process.exit(0);

async function measureRequests(): Promise<Results> {
  const cpuUs = async (mode: Mode): Promise<number> => {
    const readMs = startCpuMeter(edgePid);
    await requestAtRate(LOAD, () => request(mode));
    return (1_000 * readMs()) / LOAD.count;
  };
  await alternate(CPU_WINDOWS.warmUp, cpuUs);
  const cpu = await alternate(CPU_WINDOWS.measured, cpuUs);
  const latency = await alternate(1_000, request);
  return {
    reachableMs: latency.reachable,
    addedMs: latency.outbound - latency.reachable,
    reachableUs: cpu.reachable,
    cpuRatio: cpu.outbound / cpu.reachable,
  };
}

/** Alternates between the hosts, and returns the median of each. */
async function alternate(rounds: number, measure: (mode: Mode) => Promise<number>) {
  const values: Record<Mode, number[]> = { reachable: [], outbound: [] };
  for (let round = 0; round < rounds; round++)
    for (const mode of MODES) values[mode].push(await measure(mode));
  return {
    reachable: percentile(values.reachable, 0.5),
    outbound: percentile(values.outbound, 0.5),
  };
}

/** Returns the highest rate of requests, and the CPU time that the edge's relay needs for each. */
async function saturate(path: string, clients: number): Promise<{ rate: number; hubMs: number }> {
  const readMs = startCpuMeter(relayOf(edge));
  const startMs = performance.now();
  let count = 0;
  const loop = async (): Promise<void> => {
    for (; performance.now() - startMs < SATURATION_MS; count += 1) await request("outbound", path);
  };
  await Promise.all(Array.from({ length: clients }, loop));
  return { rate: (1_000 * count) / (performance.now() - startMs), hubMs: readMs() / count };
}

/** Gives the home a line with a round trip of 40 ms and a queue of 300 ms, and Linux's default congestion control. */
async function onSlowLine(mbit: number, measure: (mbit: number) => Promise<Results>) {
  const route = `route replace 10.0.0.0/16 via ${home.ip.replace(/2$/, "1")}`;
  await (lineApps ??= Promise.all(LINE_APPS.map((app, at) => deploy(home, app, 3001 + at))));
  await home.namespace.ip([`${route} congctl cubic`]);
  await network.delay([home], [edge], 40, { mbit, queueMs: 300 });
  // A session sizes its windows by its shortest round trip, so the host needs a new one.
  process.kill(relayOf(home), "SIGKILL");
  await sleep(1_000);
  for (const app of LINE_APPS) await untilServed(app);
  const results = await measure(mbit);
  await home.namespace.ip([route]);
  return results;
}

async function measureBusyLine(mbit: number): Promise<Results> {
  const direct = await loadLine(pool, "direct");
  const relayed = await loadLine(pool, "relayed");
  return {
    [`failures${mbit}`]: relayed.failures - direct.failures,
    [`pageMs${mbit}`]: direct.pageMs,
    [`pageRatio${mbit}`]: relayed.pageMs / direct.pageMs,
    [`rateRatio${mbit}`]: relayed.rate / direct.rate,
  };
}

async function measureOutage(): Promise<Results> {
  const counters = [await openConnections(pool, "relayed"), await openConnections(pool, "direct")];
  await sleep(1_000);
  await Promise.all(LINE_APPS.map(untilServed));
  await network.isolate([home]);
  // These requests fail, and must not affect the connections.
  const requests = Promise.allSettled(LINE_APPS.map((app) => timeRequest(pool, app)));
  await sleep(OUTAGE_MS);
  await network.heal();
  const [relayed = 0, direct = 0] = await Promise.all(counters.map((count) => count()));
  await requests;
  return { cutConnections: relayed - direct };
}

/** Drops all packets of the old address. That is the worst case, because neither end receives a reset. */
async function measureAddressChange(): Promise<Results> {
  const next = "10.0.200.1";
  const gateway = home.ip.replace(/2$/, "1");
  await new Namespace("lab1-router").ip([`route add ${next} via ${home.ip}`]);
  await home.namespace.ip([
    `address add ${next} dev wan`,
    `route replace 10.0.0.0/16 via ${gateway} src ${next}`,
  ]);
  await request("outbound");
  const startMs = performance.now();
  await network.isolate([home]);
  await untilServed("relayed-outbound");
  return { recoverySeconds: (performance.now() - startMs) / 1_000 };
}

async function measureIdleHosts(): Promise<Results> {
  const script = join(import.meta.dirname, "idle-hosts.ts");
  const hosts = edge.namespace.start([
    process.execPath,
    script,
    join(edge.directory, "patina.toml"),
    String(IDLE_HOSTS),
  ]);
  hosts.stderr.pipe(process.stderr);
  hosts.on("exit", () => process.exit(1));
  const readAfterStep = async (): Promise<number> => {
    hosts.stdin.write("\n");
    await once(hosts.stdout, "data");
    await sleep(3_000);
    return treeMemoryKiB(edgePid) / IDLE_HOSTS;
  };
  const before = await readAfterStep();
  const sessionKiB = (await readAfterStep()) - before;
  return { sessionKiB, uplinkKiB: (await readAfterStep()) - before };
}

function relayOf(host: Host): number {
  const children = childrenOf(supervisorPids.get(host)!);
  return children.find((pid) => readFileSync(`/proc/${pid}/cmdline`).includes("relay-main"))!;
}

function request(mode: Mode, path?: string): Promise<number> {
  return timeRequest(pool, `relayed-${mode}`, path);
}

async function untilServed(app: string): Promise<void> {
  await until(`${app} is served`, () => timeRequest(pool, app).then(Boolean, () => false), 60_000);
}

/** The edge publishes a `direct` app at the host's address, like a port that a router forwards. */
async function deploy(host: Host, app: string, port = 3000): Promise<void> {
  await host.namespace.startServer(join(import.meta.dirname, "../relay/machine.ts"), [`${port}`]);
  const [{ regional, region }, ip] = app.startsWith("direct")
    ? [edge, host.ip]
    : [host, "127.0.0.1"];
  const services = [{ name: "web", address: `${ip}:${port}` }];
  await edge.regional.put(`/v1/hostnames/${app}.test`, { app });
  await regional.put(`/v1/machines/${app}`, { app, region, state: "started", services });
  await untilServed(app);
}
