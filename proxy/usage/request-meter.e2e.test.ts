/** Sends requests through real data planes, and compares their counters with the bytes on the wire. */
import type { RequestListener, ServerResponse } from "node:http";
import { afterEach, expect, test } from "vitest";
import { hostnameRow, machineRows, rowOf, settingsRow } from "#routing/rows-fixture.ts";
import { LIMIT_MS } from "#tests/support/request-fixture.ts";
import { TestEdge } from "../testing/test-edge.ts";
import { ask, http2Client } from "../testing/test-http2.ts";
import { startRegions } from "../testing/test-regions.ts";
import { TestStack } from "../testing/test-stack.ts";
import { UNATTRIBUTED } from "./usage-layout.ts";
import { UsageReader } from "./usage-reader.ts";
import { APP, REJECTIONS, requestsOf, CACHE_RESULTS } from "./usage-counters.ts";

const stack = new TestStack();
afterEach(() => stack.close());

const PATIENT = { timeout: LIMIT_MS };
const GET = "GET / HTTP/1.1\r\nhost: a.test\r\n\r\n";
const ok: RequestListener = (request, response) =>
  void request.resume().on("end", () => response.end("hello"));

test("an app is charged exactly the bytes that its client sent and received", async () => {
  const edge = await TestEdge.start(stack);
  await edge.machine("m", ok);
  const client = await stack.client(edge);
  const post = "POST / HTTP/1.1\r\nhost: a.test\r\ntransfer-encoding: chunked\r\n\r\n";
  for (const request of [GET, `${post}3\r\nabc\r\n0\r\n\r\n`, GET]) {
    client.write(request);
    await client.response();
  }
  await expect
    .poll(() => countsOf(edge), PATIENT)
    .toMatchObject({
      statuses: [0, 3, 0, 0, 0, 0],
      received: client.socket.bytesWritten,
      sent: client.socket.bytesRead,
      inFlight: 0,
    });
});

test("cache hits and misses count for their app, and a background refresh counts for nothing", async () => {
  const edge = await TestEdge.start(stack);
  let received = 0;
  await edge.machine("m", (_request, response) => {
    const age = (received += 1) === 1 ? "60" : "0";
    response
      .writeHead(200, { "cache-control": "max-age=60, stale-while-revalidate=600", age })
      .end();
  });
  edge.apply([settingsRow({ cache: true })]);
  for (const headers of [{}, {}, {}, { "if-match": "*" }]) await edge.ask("/", { headers });
  await expect.poll(() => received, PATIENT).toBe(3);
  expect(countsOf(edge)).toMatchObject({ requests: 4, cacheHits: 2, cacheMisses: 1, inFlight: 0 });
});

test("HTTP/2 streams of one connection count for their own apps, and unknown hosts for none", async () => {
  const edge = await TestEdge.start(stack);
  await edge.machine("m", ok);
  await edge.machine("b1", ok, { app: "b" });
  const client = await http2Client(stack, edge);
  await Promise.all(
    ["a", "b", "b", "c"].map((app) => ask(client, { ":authority": `${app}.test` })),
  );
  await expect.poll(() => requestsByApp(edge), PATIENT).toEqual({ a: 1, b: 2 });
});

test("a retried request counts once, with a failure for the machine that refused it", async () => {
  const edge = await TestEdge.start(stack);
  // Unlike a free port, port 1 cannot be taken by another test.
  edge.apply(machineRows("dead", { port: 1 }));
  await edge.machine("far", ok, { region: "syd" });
  expect(await edge.answerers(1)).toEqual(["far"]);
  await expect.poll(() => requestsByApp(edge), PATIENT).toEqual({ a: 1 });
  expect(machinesOf(edge)).toEqual({ dead: [1, 1, 0], far: [1, 0, 0] });
});

test("server errors count as failures of the machine, and so does its ejection", async () => {
  const edge = await TestEdge.start(stack, { outliers: { consecutive_failures: 2 } });
  await edge.machine("bad", (_request, response) => void response.writeHead(500).end());
  expect(await edge.answerers(1)).toEqual(["bad"]);
  await edge.machine("good", ok);
  // The ejection needs a success of the peer.
  const answerers = ["bad"];
  while (!edge.logged.some(({ event }) => event === "outlier-ejected"))
    answerers.push(...(await edge.answerers(1, { body: "x" })));
  const { bad = [], good = [] } = Object.groupBy(answerers, (id) => id);
  await expect
    .poll(() => machinesOf(edge), PATIENT)
    .toEqual({ bad: [bad.length, bad.length, 1], good: [good.length, 0, 0] });
});

test("a request that crosses regions counts at the first edge, and its attempt at the second", async () => {
  const { near, far } = await startRegions(stack);
  await far.machine("m", ok);
  expect(await near.answerers(1)).toEqual(["m"]);
  await expect.poll(() => requestsByApp(near), PATIENT).toEqual({ a: 1 });
  await expect.poll(() => machinesOf(far), PATIENT).toEqual({ m: [1, 0, 0] });
  expect(countsOf(far)).toMatchObject({ requests: 0, received: 0, sent: 0, inFlight: 0 });
  expect(machinesOf(near)).toEqual({});
});

test("a replayed request counts for the last app, unless that app does not exist", async () => {
  const edge = await TestEdge.start(stack, { app_defaults: { replay_from: ["*"] } });
  await edge.machine("m", ({ url = "" }, response) => {
    response.writeHead(409, { "fly-replay": `app=${url.slice(1)}` }).end();
  });
  await edge.machine("b1", ok, { app: "b" });
  expect((await edge.ask("/b")).status).toBe(200);
  await expect.poll(() => requestsByApp(edge), PATIENT).toEqual({ a: 0, b: 1 });
  expect(countsOf(edge)).toMatchObject({ received: 0, sent: 0, inFlight: 0 });
  await edge.ask("/missing");
  await expect.poll(() => requestsByApp(edge), PATIENT).toEqual({ a: 1, b: 1 });
});

test("a forward auth check counts only as an attempt on the auth app's machine", async () => {
  const edge = await TestEdge.start(stack);
  await edge.machine("m", ok);
  await edge.machine("sso1", ok, { app: "sso" });
  edge.apply([
    settingsRow({ forward_auth: { app: "sso", path: "/" } }),
    settingsRow({ route_from: ["a"] }, "sso"),
  ]);
  expect(await edge.answerers(1)).toEqual(["m"]);
  await expect.poll(() => requestsByApp(edge), PATIENT).toEqual({ a: 1, sso: 0 });
  expect(machinesOf(edge)).toEqual({ m: [1, 0, 0], sso1: [1, 0, 0] });
});

test("a request that a rate limit rejects counts as a 4xx response and a rejection", async () => {
  const edge = await TestEdge.start(stack);
  await edge.machine("m", ok);
  edge.apply([settingsRow({ rate_limits: [{ requests: 1, window_ms: 3_600_000 }] })]);
  expect(await edge.answerers(2)).toEqual(["m", "RATE_LIMITED"]);
  await expect
    .poll(() => countsOf(edge), PATIENT)
    .toMatchObject({ statuses: [0, 1, 0, 1, 0, 0], rejections: ["rate_limit"] });
});

test("queued requests are in flight, and an aborted request counts once", async () => {
  const edge = await TestEdge.start(stack, { queue_timeout_ms: 600_000 });
  const held: ServerResponse[] = [];
  await edge.machine("m", (_request, response) => held.push(response), { hard: 1 });
  const [first, second] = [await stack.client(edge), await stack.client(edge)];
  first.write(GET);
  await expect.poll(() => held.length, PATIENT).toBe(1);
  second.write(GET);
  await expect.poll(() => countsOf(edge), PATIENT).toMatchObject({ inFlight: 2, requests: 0 });
  first.socket.resetAndDestroy();
  await expect.poll(() => held.length, PATIENT).toBe(2);
  held[1]!.end();
  await expect
    .poll(() => countsOf(edge), PATIENT)
    .toMatchObject({ inFlight: 0, statuses: [0, 1, 0, 0, 0, 1], received: 2 * GET.length });
  expect(countsOf(edge).queueMs).toBeGreaterThan(0);
});

test("a tunnel is counted while it is open, and not again when it closes", async () => {
  const edge = await TestEdge.start(stack);
  const upgrade = "connection: upgrade\r\nupgrade: echo\r\n\r\n";
  const port = await stack.raw((socket) => {
    socket.once("data", () => {
      socket.write(`HTTP/1.1 101 Switching Protocols\r\n${upgrade}`);
      socket.pipe(socket);
    });
  });
  edge.apply([hostnameRow(), ...machineRows("m", { port })]);
  const client = await stack.client(edge);
  client.write(`GET / HTTP/1.1\r\nhost: a.test\r\n${upgrade}`);
  await client.until("\r\n\r\n");
  client.write("ping");
  await client.until("ping");
  const { bytesWritten: received, bytesRead: sent } = client.socket;
  const counts = { statuses: [1, 0, 0, 0, 0, 0], received, sent };
  await expect.poll(() => countsOf(edge), PATIENT).toMatchObject({ ...counts, inFlight: 1 });
  client.socket.destroy();
  await expect.poll(() => countsOf(edge), PATIENT).toMatchObject({ ...counts, inFlight: 0 });
});

test("an app that takes over a deleted app's hostname and machine ID inherits none of its counts", async () => {
  const edge = await TestEdge.start(stack);
  const port = await edge.machine("m", ok);
  await edge.answerers(2);
  edge.apply([rowOf("hostnames", ["a.test"], null), rowOf("machines", ["m"], null)]);
  edge.apply([
    rowOf("hostnames", ["a.test"], { hostname: "a.test", app_id: "b" }),
    ...machineRows("m", { app: "b", port }),
  ]);
  await edge.answerers(1);
  await expect.poll(() => requestsByApp(edge), PATIENT).toEqual({ a: 2, b: 1 });
  expect(machinesOf(edge, ["b"])).toEqual({ m: [1, 0, 0] });
});

function countsOf(edge: TestEdge) {
  const reader = new UsageReader(edge.usage);
  reader.apps();
  const counters = reader.read("a");
  return {
    requests: requestsOf(counters),
    statuses: [...counters.subarray(APP.statuses, APP.buckets)],
    received: counters[APP.receivedBytes],
    sent: counters[APP.sentBytes],
    inFlight: counters[APP.inFlight],
    queueMs: counters[APP.queueMs],
    cacheHits: counters[APP.cacheLookups + CACHE_RESULTS.indexOf("hit")],
    cacheMisses: counters[APP.cacheLookups + CACHE_RESULTS.indexOf("miss")],
    rejections: Object.keys(REJECTIONS).filter((_name, at) => counters[APP.rejections + at] === 1),
  };
}

function requestsByApp(edge: TestEdge): Record<string, number> {
  const reader = new UsageReader(edge.usage);
  const apps = [...reader.apps().keys()].filter((app) => app !== UNATTRIBUTED);
  return Object.fromEntries(apps.map((app) => [app, requestsOf(reader.read(app))]));
}

function machinesOf(edge: TestEdge, apps?: readonly string[]): Record<string, readonly number[]> {
  const reader = new UsageReader(edge.usage);
  const all = reader.apps().keys();
  const machines = [...reader.machinesOf(apps ?? all)];
  return Object.fromEntries(machines.map(({ machineId, counts }) => [machineId, counts]));
}
