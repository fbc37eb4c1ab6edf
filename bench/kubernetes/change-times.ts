/**
 * `change-times.ts ROUTES HOSTNAMES RUNS` runs in the sandbox, and prints the times of each run as
 * one line of JSON.
 *
 * It starts a real API server and one edge. Each route has its own Service and EndpointSlice, whose
 * endpoint is an address of this process. The clock starts before the write is sent to the API
 * server. It stops at the first response from the new endpoint or through the new route, with one
 * request every 2 ms.
 */
import { once } from "node:events";
import { createServer } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import { Client } from "undici";
import { Cluster, createNetwork } from "#tests/peers/kubernetes/cluster.ts";
import { Edge, LAB_VALUES } from "#tests/peers/kubernetes/edge.ts";
import {
  gateway,
  GATEWAYS,
  route,
  ROUTES,
  SERVICES,
  SLICES,
} from "#tests/peers/kubernetes/manifests.ts";
import { run } from "#tests/network/lab/namespace.ts";
import { until } from "#tests/support/request-fixture.ts";

const [routeCount = 0, hostCount = 0, runs = 0] = process.argv.slice(2).map(Number);
const ADDRESSES = ["198.18.0.1", "198.18.0.2"] as const;
const CHANGES_PER_RUN = 100;
const PAUSE_MS = 50;
const SETUP_LIMIT_MS = 300_000;

process.on("exit", (code) => code === 0 || Edge.printLogs());
await createNetwork();
await run(["ip", "addr", "add", `${ADDRESSES[1]}/16`, "dev", "wan"]);
await once(
  createServer((request, response) => response.end(request.socket.localAddress)).listen(
    3000,
    "0.0.0.0",
  ),
  "listening",
);
const cluster = await Cluster.start("ams", 1, { hasControllers: false });
await cluster.helm(["install", "--create-namespace", "patina"], {
  ...LAB_VALUES,
  externalNetworks: ["198.18.0.0/24"],
});
await cluster.create(GATEWAYS, gateway());
const pending = Array.from({ length: routeCount }, (_, at) => at).values();
await Promise.all(
  Array.from({ length: 8 }, async () => {
    for (const at of pending) {
      await createService(at);
      await createRoute(at);
    }
  }),
);
const edge = await Edge.create(cluster, 1);
printProgress("the routes exist, and the edge starts");
await edge.start();
const client = new Client(`http://${edge.ip}`);
for (let at = 0; at < routeCount; at++) {
  await until(`route ${at} is served`, () => isServedBy(at, ADDRESSES[0]), SETUP_LIMIT_MS);
}
printProgress("all routes are served");
// Statuses are written in no particular order. A list of all routes would keep the API server busy.
for (let at = 0; at < routeCount; at++) {
  const hasStatus = async (): Promise<boolean> =>
    "status" in (await cluster.api.call<object>(`${ROUTES}/app-${at}`));
  await until(`route ${at} has a status`, hasStatus, SETUP_LIMIT_MS);
}
printProgress("all routes have a status");

for (let round = 0; round < runs; round++) {
  const times = { endpoint: [] as number[], route: [] as number[] };
  for (let change = 0; change < CHANGES_PER_RUN; change++) {
    const at = round * CHANGES_PER_RUN + change;
    const moved = { endpoints: [{ addresses: [ADDRESSES[1]] }] };
    times.endpoint.push(
      await time(at, ADDRESSES[1], () => cluster.patch(`${SLICES}/app-${at}`, moved)),
    );
    await createService(routeCount + at);
    times.route.push(await time(routeCount + at, ADDRESSES[0], () => createRoute(routeCount + at)));
  }
  process.stdout.write(`${JSON.stringify(times)}\n`);
}
process.exit(0);

function printProgress(text: string): void {
  process.stdout.write(`${(performance.now() / 1_000).toFixed(0)} s: ${text}\n`);
}

async function isServedBy(at: number, address: string): Promise<boolean> {
  const { host, path } = targetOf(at);
  const { body } = await client.request({ method: "GET", path, headers: { host } });
  return (await body.text()) === address;
}

function targetOf(at: number): { host: string; path: string } {
  // If every route has its own hostname, so does a new one.
  return { host: `host-${hostCount < routeCount ? at % hostCount : at}.example`, path: `/${at}` };
}

async function createService(at: number): Promise<void> {
  // Allocating cluster IP addresses, which the edge does not use, would only prolong the setup.
  const spec = { clusterIP: "None", ports: [{ port: 80 }] };
  await cluster.create(SERVICES, { metadata: { name: `app-${at}` }, spec });
  await cluster.create(SLICES, {
    metadata: { name: `app-${at}`, labels: { "kubernetes.io/service-name": `app-${at}` } },
    addressType: "IPv4",
    ports: [{ port: 3000 }],
    endpoints: [{ addresses: [ADDRESSES[0]] }],
  });
}

async function createRoute(at: number): Promise<void> {
  await cluster.create(ROUTES, route(`app-${at}`, { ...targetOf(at), service: `app-${at}` }));
}

async function time(at: number, expected: string, write: () => Promise<void>): Promise<number> {
  const { host, path } = targetOf(at);
  await sleep(PAUSE_MS);
  if (await isServedBy(at, expected))
    throw new Error(`${host}${path} had changed before the write`);
  const startMs = performance.now();
  const written = write();
  while (!(await isServedBy(at, expected))) {
    if (performance.now() - startMs > 30_000) throw new Error(`${host}${path} did not change`);
    await sleep(2);
  }
  const elapsedMs = performance.now() - startMs;
  await written;
  return elapsedMs;
}
