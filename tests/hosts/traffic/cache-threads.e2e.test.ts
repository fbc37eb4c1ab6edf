/** Tests that the threads of a real edge share one copy of each response. */
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { get, type IncomingMessage } from "node:http";
import { expect, onTestFinished, test } from "vitest";
import type { TestClient } from "#proxy/testing/test-client.ts";
import { TestStack } from "#proxy/testing/test-stack.ts";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import { until } from "../../support/request-fixture.ts";
import { roundsOf } from "../../support/rounds.ts";

const THREADS = roundsOf("PATINA_CACHE_THREADS", { usual: 3, full: 32 });
/** The probability that a given thread receives none of these connections is below e^-20. */
const CLIENTS = 20 * THREADS;
const SLOW_READERS = 20;
/** Each thread loads its own copy of the code, which takes minutes for 32 threads on a busy host. */
const BOOT_LIMIT_MS = 400_000;
/** More than the kernel buffers for a client that does not read. */
const LARGE_BYTES = 8_000_000;
/** Has space for only four large bodies. */
const CACHE = { bytes_max: 33 * 2 ** 20, app_share: 1 };

test(
  `${THREADS} threads serve one stored copy, which stays intact for slow readers after a purge and a thread's crash`,
  { timeout: 600_000 },
  async () => {
    const stack = new TestStack();
    onTestFinished(() => stack.close());
    let [fetches, large] = [0, randomBytes(LARGE_BYTES)];
    const port = await stack.http(({ url = "" }, response) => {
      response.setHeader("cache-control", "max-age=3600");
      if (url === "/small") response.end(String((fetches += 1)));
      else response.end(url.startsWith("/large") ? large : "shop");
    });
    const edge = await startEdge(stack, port);
    const connect = () =>
      Promise.all(Array.from({ length: CLIENTS }, () => stack.client({ port: edge.httpPort })));
    const clients = await connect();
    await edge.request("shop.test", "/small");
    expect(await smallBodiesOf(clients)).toEqual(new Set(["1"]));

    const original = large;
    await edge.request("shop.test", "/large");
    const readers = await Promise.all(Array.from({ length: SLOW_READERS }, () => open(edge)));
    for (const { headers } of readers) expect(headers["cache-status"]).toContain("; hit");
    large = randomBytes(LARGE_BYTES);
    const purge = await edge.api("POST", "/v1/apps/shop/purge?timeout=60s", { all: true });
    expect(purge.status).toBe(200);
    await edge.request("shop.test", "/small");
    expect(await smallBodiesOf(clients)).toEqual(new Set(["2"]));

    for (const client of clients) client.write("GET /crash HTTP/1.1\r\nhost: other.test\r\n\r\n");
    await edge.logged("data-plane-replaced");
    expect(await smallBodiesOf(await connect())).toEqual(new Set(["2"]));

    // These bodies would overwrite the purged one if its memory had been freed.
    for (let at = 0; at < 5; at += 1) await edge.request("shop.test", `/large/${at}`);
    const bodies = await Promise.all(readers.map(readAvailable));
    for (const body of bodies) expect(body.equals(original.subarray(0, body.length))).toBe(true);
    // The readers on the crashed thread have lost their connections.
    expect(bodies.some(({ length }) => length === LARGE_BYTES)).toBe(true);
    expect((await readAvailable(await open(edge))).equals(large)).toBe(true);
  },
);

async function startEdge(stack: TestStack, port: number): Promise<TestHost> {
  const config = {
    proxy: {
      threads: THREADS,
      drain_wait_ms: 0,
      body_timeout_ms: 600_000,
      overload: { loop_delay_ms: 0 },
    },
    cache: CACHE,
    fault: { enabled: true, crash_path: "/crash", loop: "data-plane-1" },
    watchdog: { allow_fault_injection: true, replace_ms: 60_000, boot_ms: BOOT_LIMIT_MS },
  };
  const cluster = await Cluster.create([{ name: "edge", kind: "edge", config }]);
  stack.defer(() => cluster.close());
  const edge = cluster.host("edge");
  edge.start();
  const events = () => edge.log.map(({ event }) => event);
  await expect.poll(events, { timeout: BOOT_LIMIT_MS, interval: 250 }).toContain("edge-ready");
  await until("the API listens", async () => (await edge.api("GET", "/v1/status")).status === 200);
  await edge.put("/v1/apps/shop", { settings: { cache: true } });
  await edge.put("/v1/hostnames/shop.test", { app: "shop" });
  const services = [{ name: "web", address: `127.0.0.1:${port}` }];
  await edge.put("/v1/machines/shop", { app: "shop", region: "test", state: "started", services });
  await edge.routes("shop.test", "shop");
  return edge;
}

async function smallBodiesOf(clients: readonly TestClient[]): Promise<Set<string>> {
  for (const client of clients) client.write("GET /small HTTP/1.1\r\nhost: shop.test\r\n\r\n");
  const responses = await Promise.all(clients.map((client) => client.response()));
  return new Set(responses.map(({ body }) => body));
}

/** Requests the large body, and leaves it unread. */
async function open({ httpPort: port }: TestHost): Promise<IncomingMessage> {
  const headers = { host: "shop.test" };
  const request = get({ host: "127.0.0.1", port, path: "/large", headers, agent: false });
  const [response] = (await once(request, "response")) as [IncomingMessage];
  // A lost connection shows as a short body.
  request.on("error", () => undefined);
  return response;
}

/** Returns the body, or the part of it that arrives before the connection is lost. */
async function readAvailable(response: IncomingMessage): Promise<Buffer> {
  const chunks: Buffer[] = [];
  response.on("data", (chunk: Buffer) => chunks.push(chunk));
  if (!response.closed) await new Promise((resolve) => response.once("close", resolve));
  return Buffer.concat(chunks);
}
