/**
 * Sends requests for many apps through two edges with two data-plane threads each, of which only one
 * counts usage and traces. It then times scrapes, and compares the edges' resident memory. Both
 * start from a saved routing table, because the garbage of loading rows would hide the difference.
 */
import { once } from "node:events";
import { type AddressInfo, createServer } from "node:net";
import { Client } from "undici";
import type { UsagePage } from "#proxy/usage/usage-types.ts";
import { ADMIN_HEADERS } from "../support/admin-token.ts";
import { type Host, LocalCluster, sleep } from "../support/local-cluster.ts";
import type { BenchContext, FigureSpec, Sample } from "../support/measure.ts";
import { residentMemory } from "../support/process-figures.ts";
import { treeOf } from "../proxy/process-tree.ts";
import { type Side, startCollector } from "./collector.ts";
import { hostnameOf, startCopy, startLargeEdge } from "./large-edge.ts";

export const ACTIVE_APPS_FIGURES: readonly FigureSpec[] = [
  { name: "scrape", unit: "ms", target: { atMost: 500 } },
  { name: "slowest request during scrapes", unit: "ms" },
  { name: "slowest request without scrapes", unit: "ms" },
  { name: "usage totals of all active apps", unit: "ms" },
  { name: "extra memory", unit: "MiB", target: { atMost: 32 } },
];

export async function measureActiveApps(context: BenchContext): Promise<Sample[]> {
  const { flags, stack, runs } = context;
  const apps = Number(flags.get("apps") ?? 200_000);
  const active = Math.min(apps, Number(flags.get("active") ?? 10_000));
  const collector = await startCollector(stack);
  const size = { apps, machines: active, address: await startClosingMachine(stack) };
  const cluster = await LocalCluster.create(context);
  const loaded = await startLargeEdge(cluster, size);
  await loaded.stop();
  const start = (side: Side) =>
    startCopy(cluster, loaded, { ...collector.configs[side], proxy: PROXY });
  const [on, off] = [await start("on"), await start("off")];
  await Promise.all([on, off].map((edge) => sendToAll(edge, active)));
  const samples: Record<string, number>[] = [];
  let sent = active * PASSES;
  while (samples.length < runs) {
    const scrapeMs = await timeOf(() => get(on, "/v1/metrics/apps"));
    const scraping = await probe(on, () => get(on, "/v1/metrics/apps"));
    const quiet = await probe(on, () => sleep(10));
    sent += scraping.requests + quiet.requests;
    samples.push({
      scrape: scrapeMs,
      "slowest request during scrapes": scraping.slowestMs,
      "slowest request without scrapes": quiet.slowestMs,
      "usage totals of all active apps": await timeOf(() => get(on, "/v1/usage?limit=10000")),
    });
  }
  await sleep(REST_MS);
  const [onMiB, offMiB] = [memoryOf(on), memoryOf(off)];
  collector.assertReceived();
  const counted = await countRequests(on);
  if (counted !== sent) throw new Error(`${sent} requests were sent, but ${counted} were counted`);
  context.note(
    `${apps} apps, ${active} active, ${sent} requests counted exactly; resident memory ` +
      `${onMiB.toFixed(0)} MiB with both on and ${offMiB.toFixed(0)} MiB with both off, measured once`,
  );
  return [{ ...samples[0], "extra memory": onMiB - offMiB }, ...samples.slice(1)];
}

/** The machine closes each connection, so that thousands of pooled ones do not dominate memory. */
async function startClosingMachine(stack: AsyncDisposableStack): Promise<string> {
  const server = createServer((socket) => {
    // A failed connection reaches the benchmark as the edge's error response.
    socket.on("error", () => socket.destroy());
    socket.once("data", () => socket.end(RESPONSE));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  stack.defer(() => void server.close());
  return `127.0.0.1:${(server.address() as AddressInfo).port}`;
}

/** Sends each app's requests on different connections, so that most apps reach both threads. */
async function sendToAll(edge: Host, active: number): Promise<void> {
  let next = 0;
  const work = async (): Promise<void> => {
    const client = new Client(`http://127.0.0.1:${edge.httpPort}`);
    while (next < active * PASSES) await send(client, Math.floor(next++ / PASSES));
    await client.close();
  };
  await Promise.all(Array.from({ length: CONNECTIONS }, work));
}

/** Sends one request after another on several connections, while `background` runs repeatedly. */
async function probe(edge: Host, background: () => Promise<unknown>) {
  const endMs = performance.now() + PROBE_MS;
  const result = { requests: 0, slowestMs: 0 };
  const sendUntilEnd = async (): Promise<void> => {
    const client = new Client(`http://127.0.0.1:${edge.httpPort}`);
    await send(client, 0);
    for (result.requests++; performance.now() < endMs; result.requests++) {
      const ms = await timeOf(() => send(client, 0));
      result.slowestMs = Math.max(result.slowestMs, ms);
      await sleep(PROBE_PAUSE_MS);
    }
    await client.close();
  };
  const probing = Promise.all(Array.from({ length: PROBE_CONNECTIONS }, sendUntilEnd));
  const repeat = async (): Promise<void> => {
    while (performance.now() < endMs) await background();
  };
  await Promise.all([probing, repeat()]);
  return result;
}

async function send(client: Client, app: number): Promise<void> {
  const headers = { host: hostnameOf(app) };
  const { statusCode, body } = await client.request({ method: "GET", path: "/", headers });
  await body.dump();
  if (statusCode !== 200) throw new Error(`${headers.host} failed with status ${statusCode}`);
}

async function get({ api }: Host, path: string): Promise<string> {
  const { statusCode, body } = await api.request({ method: "GET", path, headers: ADMIN_HEADERS });
  const text = await body.text();
  if (statusCode !== 200) throw new Error(`${path} failed with status ${statusCode}: ${text}`);
  return text;
}

async function countRequests(edge: Host): Promise<number> {
  let requests = 0;
  for (let after: string | null = ""; after !== null;) {
    const page = JSON.parse(await get(edge, `/v1/usage?after=${after}`)) as UsagePage;
    for (const app of page.usage) requests += app.requests;
    after = page.next;
  }
  return requests;
}

async function timeOf(work: () => Promise<unknown>): Promise<number> {
  const startedMs = performance.now();
  await work();
  return performance.now() - startedMs;
}

function memoryOf({ pid }: Host): number {
  return Math.max(...treeOf(pid).map((one) => residentMemory(one).nowMiB));
}

const PROXY = { threads: 2, overload: { loop_delay_ms: 0 } };
const RESPONSE = "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 2\r\n\r\nok";
const PASSES = 3;
const CONNECTIONS = 32;
const PROBE_CONNECTIONS = 8;
const PROBE_MS = 400;
const PROBE_PAUSE_MS = 2;
/** Idle time before measuring, so that V8 can release garbage. It includes a save of the totals. */
const REST_MS = 20_000;
