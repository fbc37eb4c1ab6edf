/** Tests the requests that start over, after a restarted edge's first sync or a new access rule. */
import type { RequestListener } from "node:http";
import { text } from "node:stream/consumers";
import { afterEach, expect, test, vi } from "vitest";
import { freePorts } from "#cli/demo/ports.ts";
import { hostnameRow, machineRows, rowOf, settingsRow } from "#routing/rows-fixture.ts";
import { until } from "#tests/support/request-fixture.ts";
import { Pipeline } from "../exchange/pipeline.ts";
import { APP_SETTINGS } from "../filters/settings.ts";
import { answererOf, TestEdge } from "../testing/test-edge.ts";
import { TestStack } from "../testing/test-stack.ts";
import { claimRow, dialPeer, ONE_PORT, tcpMachine, tcpPortOf } from "../testing/test-tcp.ts";

const stack = new TestStack();
afterEach(() => stack.close());
afterEach(() => void vi.restoreAllMocks());

const REMOVE_OLD = [rowOf("machines", ["old"], null), rowOf("services", ["old", "web"], null)];

test.each([
  ["GET", undefined, {}],
  ["POST", "order 1", {}],
  ["POST", "order 1", { buffer_bytes_max: 1024 }],
])(
  "a %s with the body %j and the settings %j is sent to the machine that the sync brings",
  async (method, body, settings) => {
    const { edge, waitFor, finishSync } = await startRestartedEdge(settings);
    const response = edge.ask("/cart", { method, ...(body && { body }) });
    await waitFor(1);
    const received: string[] = [];
    await edge.machine("new", recordInto(received));
    edge.apply(REMOVE_OLD);
    finishSync();
    expect(answererOf(await response)).toBe("new");
    expect(received).toEqual([`${method} /cart ${body ?? ""}`]);
  },
);

test("a request for an unknown hostname gets the rules of the app that the sync brings", async () => {
  const { edge, waitFor, finishSync } = await startRestartedEdge();
  const responses = ["/", "/admin"].map((path) => edge.ask(path, { host: "b.test" }));
  await waitFor(2);
  const routes = [{ match: { path_prefix: "/admin" }, respond: { status: 451 } }];
  edge.apply([settingsRow({ routes }, "b")]);
  await edge.machine("b1", (_, response) => response.end(), { app: "b" });
  finishSync();
  expect((await Promise.all(responses)).map(({ status }) => status)).toEqual([200, 451]);
});

test("a request that the old rule has admitted is denied by the rule that the sync brings", async () => {
  const { edge, waitFor, finishSync } = await startRestartedEdge({ ip_allow: ["127.0.0.1"] });
  const response = edge.ask();
  await waitFor(1);
  edge.apply([settingsRow({ ip_allow: ["192.0.2.1"] })]);
  await edge.machine("new", (_, one) => one.end());
  finishSync();
  expect(answererOf(await response)).toBe("IP_DENIED");
});

test("a request that starts over is rewritten once, and counts once against a rate limit", async () => {
  const { edge, waitFor, finishSync } = await startRestartedEdge({
    routes: [{ match: { path_prefix: "/api" }, strip_prefix: true }],
    rate_limits: [{ requests: 1, window_ms: 3_600_000 }],
  });
  const response = edge.ask("/api/api/users");
  await waitFor(1);
  const received: string[] = [];
  await edge.machine("new", recordInto(received));
  finishSync();
  expect(answererOf(await response)).toBe("new");
  expect(received).toEqual(["GET /api/users "]);
  expect((await edge.ask()).status).toBe(429);
});

test("a request fails if the sync brings no machine, and later requests do not wait", async () => {
  const { edge, waits, waitFor, finishSync } = await startRestartedEdge();
  const response = edge.ask();
  await waitFor(1);
  finishSync();
  expect((await response).status).toBeGreaterThanOrEqual(502);
  expect(await edge.answerers(1, { host: "b.test" })).toEqual(["ROUTE_NO_APP"]);
  expect(waits).toHaveBeenCalledOnce();
});

test("a request gets its original error if the sync does not finish", async () => {
  const { edge, waits } = await startRestartedEdge();
  expect(await edge.answerers(1)).toEqual(["UPSTREAM_CONNECT"]);
  expect(waits).toHaveBeenCalledOnce();
}, 30_000);

test("a request that a machine has received and lost does not wait", async () => {
  const { edge, waits } = await startRestartedEdge();
  let count = 0;
  await edge.machine("crashing", ({ socket }) => void (count++, socket.destroy()), { app: "b" });
  const [port] = await freePorts(1);
  edge.apply(machineRows("dead", { app: "b", port: port!, region: "syd" }));
  expect((await edge.ask("/", { host: "b.test" })).status).toBe(502);
  expect([count, waits.mock.calls.length]).toEqual([1, 0]);
});

test("a TCP connection waits with its first bytes for the machine that the sync brings", async () => {
  const { edge, waitFor, finishSync } = await startRestartedEdge({}, ONE_PORT);
  const port = tcpPortOf(edge);
  const [deadPort] = await freePorts(1);
  edge.apply([claimRow(`:${port}`), ...machineRows("old", { port: deadPort!, protocol: "tcp" })]);
  const client = dialPeer(stack, port);
  client.socket.end("hello");
  await waitFor(1);
  const received = Promise.withResolvers<string>();
  edge.apply(await tcpMachine(stack, "new", (socket) => received.resolve(text(socket))));
  edge.apply(REMOVE_OLD);
  finishSync();
  expect(await received.promise).toBe("hello");
});

test.each([
  ["127.0.0.1", "m"],
  ["192.0.2.1", "IP_DENIED"],
])("a queued request whose app begins to allow only %s gets %s", async (allowed, answerer) => {
  const edge = await TestEdge.start(stack);
  const first = Promise.withResolvers<() => void>();
  const holdFirst: RequestListener = ({ url }, response) =>
    url === "/first" ? first.resolve(() => response.end()) : response.end();
  await edge.machine("m", holdFirst, { hard: 1 });
  const held = edge.ask("/first");
  const release = await first.promise;
  const queued = edge.ask();
  await until(
    "the request is queued",
    () => edge.metrics.value("patina_http_queued_requests") === 1,
  );
  edge.apply([allowOnly(allowed)]);
  release();
  expect((await Promise.all([held, queued])).map(answererOf)).toEqual(["m", answerer]);
});

test.each([
  ["GET", "127.0.0.1", 1, "m", 2],
  ["GET", "192.0.2.1", 1, "IP_DENIED", 1],
  ["GET", "127.0.0.1", 3, "UPSTREAM_RESET", 2],
  ["POST", "127.0.0.1", 1, "UPSTREAM_RESET", 1],
])(
  "a lost %s whose app begins to allow only %s, and which crashes %i machines, gets %s after %i deliveries",
  async (method, allowed, crashing, answerer, deliveries) => {
    const edge = await TestEdge.start(stack);
    const received: string[] = [];
    const rule = allowOnly(allowed);
    for (const machine of ["m1", "m2", "m3"]) {
      const respond: RequestListener = ({ socket }, response) => {
        if (received.push(machine) === 1) edge.apply([rule]);
        if (received.length <= crashing) socket.destroy();
        else response.end();
      };
      await edge.machine(machine, respond);
    }
    const response = await edge.ask("/", { method, ...(method === "POST" && { body: "order 1" }) });
    expect(answererOf(response)).toBe(answerer === "m" ? received.at(-1) : answerer);
    expect(new Set(received).size).toBe(deliveries);
    expect(received).toHaveLength(deliveries);
  },
);

test.each([
  ["127.0.0.0/8", 200, 2],
  ["192.0.2.1", 403, 1],
])(
  "a lost GET whose app's allow list changes to %s gets %i after %i deliveries",
  async (allowed, status, deliveries) => {
    const edge = await TestEdge.start(stack);
    edge.apply([allowOnly("127.0.0.1")]);
    let count = 0;
    const respond: RequestListener = ({ socket }, response) => {
      if (++count > 1) return void response.end();
      edge.apply([allowOnly(allowed)]);
      socket.destroy();
    };
    for (const machine of ["m1", "m2"]) await edge.machine(machine, respond);
    expect([(await edge.ask()).status, count]).toEqual([status, deliveries]);
  },
);

function allowOnly(network: string) {
  return settingsRow(JSON.parse(APP_SETTINGS.toColumn({ ip_allow: [network] })!));
}

/** Starts an edge whose only machine of the app `a` has stopped. */
async function startRestartedEdge(settings = {}, proxy = {}) {
  const waits = vi.spyOn(Pipeline.prototype, "startOverAfter");
  const edge = await TestEdge.start(stack, proxy);
  const [port] = await freePorts(1);
  edge.apply([settingsRow(settings), hostnameRow(), ...machineRows("old", { port: port! })]);
  edge.plane.handleUpdate({ kind: "firstSync", isAwaited: true });
  return {
    edge,
    waits,
    waitFor: (count: number) => until("the requests wait", () => waits.mock.calls.length === count),
    finishSync: () => edge.plane.handleUpdate({ kind: "firstSync", isAwaited: false }),
  };
}

function recordInto(received: string[]): RequestListener {
  return (request, response) =>
    void text(request).then((body) => {
      received.push(`${request.method} ${request.url} ${body}`);
      response.end();
    });
}
