/** A noisy app saturates one shared resource after another, and a quiet app's requests still succeed. */
import { once } from "node:events";
import type { ServerResponse } from "node:http";
import { connect } from "node:net";
import { afterEach, expect, test } from "vitest";

import { ROOM, tableRowsOf } from "#routing/regions/global-rows.ts";
import { hostnameRow, rowOf, settingsRow } from "#routing/rows-fixture.ts";
import { ProcessLimits } from "../exchange/core/process-limits.ts";
import { answererOf, TestEdge } from "../testing/test-edge.ts";
import { ask, http2Client } from "../testing/test-http2.ts";
import { startRegions } from "../testing/test-regions.ts";
import { TestStack } from "../testing/test-stack.ts";
import { connectionCountsOf } from "./connection-counts.ts";
import { ConnectionSlots } from "../upstream/core/connection-slots.ts";
import { delayedSocket } from "../upstream/delayed-socket.ts";

const stack = new TestStack();
afterEach(() => stack.close());

const NOISY = { host: "noisy.test" };
const PATIENT = {
  queue_timeout_ms: 600_000,
  connect_timeout_ms: 60_000,
  connect_total_timeout_ms: 60_000,
};

test("upstream connections: long polls of one app leave some for another", async () => {
  const held: ServerResponse[] = [];
  const noisy = await stack.http((_request, response) => held.push(response));
  const quiet = await stack.http((_request, response) => response.end("quiet"));
  const limits = new ProcessLimits(ProcessLimits.allocate([1, 2]), {
    upstreamConnections: 10,
    appShare: 0.8,
  });
  const connectionCounts = connectionCountsOf(
    new ConnectionSlots(ConnectionSlots.allocate({})),
    limits,
  );
  const proxy = await stack.proxy({
    ports: [],
    portByRoute: { noisy, quiet },
    connectionCounts,
    times: { queueMs: 600_000 },
  });
  const client = await http2Client(stack, proxy);
  const polls = Promise.all(
    Array.from({ length: 30 }, () => ask(client, { ":authority": "noisy" })),
  );
  await proxy.queued(22);
  expect(String((await ask(client, { ":authority": "quiet" })).body)).toBe("quiet");
  for (let ended = 0; ended < 30; ended += 1) {
    while (held.length === ended) await proxy.turn();
    held[ended]?.end();
  }
  expect(new Set((await polls).map(({ headers }) => headers[":status"]))).toEqual(new Set([200]));
});

test("client connections: one app's idle clients leave some for another, and release their share on close", async () => {
  const edge = await twoApps({ connections_max: 40 });
  const clients = [];
  for (;;) {
    const client = await stack.client(edge);
    client.write("GET / HTTP/1.1\r\nhost: noisy.test\r\n\r\n");
    const response = await client.response();
    if (response.status === 200) clients.push(client);
    else {
      expect([answererOf(response), String(await client.ended())]).toEqual(["APP_CONNECTIONS", ""]);
      break;
    }
  }
  expect([clients.length, answererOf(await edge.ask())]).toEqual([33, "a1"]);
  for (const { socket } of clients) socket.destroy();
  await expect
    .poll(async () => answererOf(await edge.ask("/", NOISY)), { timeout: 60_000 })
    .toBe("n1");
});

test("request queue: an app cannot take all of it by raising its own queue_share", async () => {
  const edge = await TestEdge.start(stack, { ...PATIENT, queued_max: 10 });
  const waiting: ServerResponse[] = [];
  await edge.machine("n1", () => undefined, { app: "noisy", hard: 1 });
  await edge.machine(
    "a1",
    ({ url }, response) => (url === "/hold" ? waiting.push(response) : response.end()),
    { hard: 1 },
  );
  edge.apply([settingsRow({ queue_share: 1 }, "noisy")]);
  const client = await http2Client(stack, edge);
  const flood = Array.from({ length: 12 }, () => ask(client, { ":authority": NOISY.host }));
  expect((await flood[9])?.headers["patina-error"]).toBe("ROUTE_ALL_FULL");
  const both = Promise.all(
    ["/hold", "/"].map((path) => ask(client, { ":authority": "a.test", ":path": path })),
  );
  await expect.poll(() => waiting.length, { timeout: 60_000 }).toBe(1);
  waiting[0]?.end();
  expect((await both).map(({ headers }) => headers[":status"])).toEqual([200, 200]);
});

test("retry budget: an app that keeps failing leaves retries for another", async () => {
  const edge = await TestEdge.start(stack, {
    ...PATIENT,
    retry_share: 0,
    retries_per_second: 0,
    outliers: { ejected_share_max: 0 },
  });
  for (const id of ["n1", "n2"])
    await edge.machine(id, ({ socket }) => socket.destroy(), { app: "noisy" });
  await failOnce(edge);
  for (let count = 0; count < 20; count += 1) await edge.ask("/", NOISY);
  expect((await edge.ask()).status).toBe(200);
});

test.each([
  { what: "kept bodies", proxy: { kept_bodies_max: 10 } },
  { what: "body memory", proxy: { buffers_bytes_max: 10 * 16_384 } },
])(
  "$what: one app's pending uploads do not prevent another app's upload from being retried",
  async ({ proxy }) => {
    const edge = await TestEdge.start(stack, { ...PATIENT, ...proxy });
    let arrived = 0;
    await edge.machine("n1", (request) => request.resume().on("end", () => (arrived += 1)), {
      app: "noisy",
    });
    await failOnce(edge);
    const client = await http2Client(stack, edge);
    for (let count = 0; count < 20; count += 1)
      void ask(client, { ":method": "PUT", ":authority": NOISY.host }, "noise");
    await expect.poll(() => arrived, { timeout: 60_000 }).toBe(20);
    expect(
      (await ask(client, { ":method": "PUT", ":authority": "a.test" }, "body")).headers[":status"],
    ).toBe(200);
  },
);

test("HTTP/2 window memory: it is limited per app, and returned when streams end", async () => {
  const edge = await TestEdge.start(stack, { ...PATIENT, http2_window_bytes_max: 16 * 65_536 });
  const { total } = new ProcessLimits(edge.limits, {}).windows;
  let peak = 0;
  await edge.machine("a1", (request, response) => {
    request.on("data", () => (peak = Math.max(peak, total.count))).on("end", () => response.end());
  });
  const client = await http2Client(stack, { port: await delayedPort(edge.port) });
  const upload = () =>
    ask(client, { ":method": "POST", ":authority": "a.test" }, Buffer.alloc(600_000));
  while (peak === 0) await Promise.all(Array.from({ length: 6 }, upload));
  expect(peak).toBeLessThanOrEqual(8);
  expect(total.count).toBe(0);
});

test("the connection between regions: cancelled requests and stuck uploads of one app do not affect another", async () => {
  const { near, far } = await startRegions(stack, { near: PATIENT, far: PATIENT });
  const events = Promise.withResolvers<ServerResponse>();
  await far.machine("a1", (request, response) => {
    if (request.url === "/events") events.resolve(response.writeHead(200));
    else request.pipe(response);
  });
  await far.machine("n1", () => undefined, { app: "noisy", hard: 1 });
  const presence = rowOf("patina_region_apps", ["noisy", "ams"], {
    app_id: "noisy",
    region: "ams",
    room: ROOM.some,
  });
  near.apply([hostnameRow("noisy"), presence].flatMap((row) => tableRowsOf(row, "syd")));
  const quiet = await http2Client(stack, near);
  const stream = ask(quiet, { ":authority": "a.test", ":path": "/events" });
  const response = await events.promise;
  for (let round = 0; round < 4; round += 1) {
    const noisy = await http2Client(stack, near);
    const request = (method: string) =>
      noisy.request({ ":method": method, ":authority": NOISY.host }).on("error", () => undefined);
    for (let count = 0; count < 20; count += 1) request("POST").write(Buffer.alloc(200_000));
    for (let batch = 0; batch < 6; batch += 1) {
      const streams = Array.from({ length: 100 }, () => request("GET"));
      await new Promise((resolve) => noisy.ping(resolve));
      await Promise.all(streams.map((one) => once(one.destroy(), "close")));
    }
  }
  const echoed = await ask(
    quiet,
    { ":method": "POST", ":authority": "a.test" },
    Buffer.alloc(500_000),
  );
  response.end("still open");
  expect([echoed.body.length, String((await stream).body)]).toEqual([500_000, "still open"]);
});

async function twoApps(proxy: Parameters<typeof TestEdge.start>[1]): Promise<TestEdge> {
  const edge = await TestEdge.start(stack, { ...PATIENT, ...proxy });
  await edge.machine("a1", (_request, response) => response.end());
  await edge.machine("n1", (_request, response) => response.end(), { app: "noisy" });
  return edge;
}

/**
 * Gives the quiet app two machines. Whichever receives a request first drops it without responding.
 */
async function failOnce(edge: TestEdge): Promise<void> {
  let hasFailed = false;
  for (const id of ["a1", "a2"]) {
    await edge.machine(id, (request, response) => {
      request.resume().on("end", () => {
        if (hasFailed) response.end();
        else request.socket.destroy();
        hasFailed = true;
      });
    });
  }
}

/** Returns a port that forwards to another port with a round-trip time of 40 ms. */
function delayedPort(port: number): Promise<number> {
  return stack.raw((near) => {
    const far = delayedSocket(connect(port, "127.0.0.1"), 20);
    near
      .on("close", () => far.destroy())
      .pipe(far.on("error", () => near.destroy()))
      .pipe(near);
  });
}
