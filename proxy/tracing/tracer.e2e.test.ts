/** Tests sampling, propagation and the spans' contents through real data planes. */
import type { IncomingHttpHeaders, RequestListener } from "node:http";
import { afterEach, expect, test, vi } from "vitest";
import { RecordRing } from "#base/shared-memory/record-ring.ts";
import { machineRows, settingsRow } from "#routing/rows-fixture.ts";
import type { TracingConfig } from "../config/tracing-section.ts";
import { TestEdge } from "../testing/test-edge.ts";
import { startRegions } from "../testing/test-regions.ts";
import { TestStack } from "../testing/test-stack.ts";

const stack = new TestStack();
afterEach(async () => {
  vi.restoreAllMocks();
  await stack.close();
});

const TRACE = "4bf92f3577b34da6a3ce929d0e0e4736";
const PARENT = "00f067aa0ba902b7";
const SAMPLED = `00-${TRACE}-${PARENT}-01`;
const UNSAMPLED = `00-${TRACE}-${PARENT}-00`;
const TRUSTED = { trusted_clients: ["127.0.0.1"] };
const [INTERNAL, SERVER, CLIENT] = [1, 2, 3];

test("a traced request has a server span and a client span, which the machine gets as its parent", async () => {
  const edge = await startEdge();
  const port = await edge.machine("m1", echo);
  const beforeMs = Date.now();
  const response = await edge.ask("/a?token=secret", { headers: { "user-agent": 'u"a' } });
  const [server, client] = await spansOf(edge, 2);
  expect(server).toMatchObject({ name: "GET", kind: SERVER });
  expect(server).not.toHaveProperty("parentSpanId");
  expect(server).not.toHaveProperty("status");
  expect(server.attributes).toEqual({
    "http.request.method": "GET",
    "http.response.status_code": "200",
    "url.scheme": "http",
    "url.path": "/a",
    "server.address": "a.test",
    "client.address": "127.0.0.1",
    "network.peer.address": "127.0.0.1",
    "network.protocol.version": "1.1",
    "user_agent.original": 'u"a',
    "patina.request_id": response.headers.get("x-request-id"),
    "patina.app": "a",
  });
  expect(client).toMatchObject({
    kind: CLIENT,
    traceId: server.traceId,
    parentSpanId: server.spanId,
  });
  expect(client.attributes).toMatchObject({
    "url.full": `http://127.0.0.1:${port}/a`,
    "server.port": String(port),
    "patina.machine": "m1",
  });
  expect(seenBy(response).traceparent).toBe(`00-${server.traceId}-${client.spanId}-01`);
  const times = [server.startTimeUnixNano, client.endTimeUnixNano, server.endTimeUnixNano];
  expect(times).toEqual(times.toSorted());
  expect(Number(server.startTimeUnixNano) / 1e6).toBeCloseTo(beforeMs, -6);
});

test("a retry and a replay each get a client span, and only the failed attempt is an error", async () => {
  const edge = await startEdge();
  await edge.machine("first", (_, response) =>
    response.writeHead(409, { "fly-replay": "app=b" }).end(),
  );
  edge.apply([
    settingsRow({ replay_from: ["a"] }, "b"),
    ...machineRows("dead", { app: "b", port: await stack.deadPort() }),
  ]);
  await edge.machine("last", echo, { app: "b", region: "syd" });
  const response = await edge.ask("/", { body: "hi" });
  const [server, ...clients] = await spansOf(edge, 4);
  expect(clients.map(({ parentSpanId }) => parentSpanId)).toEqual(Array(3).fill(server.spanId));
  expect(new Set(clients.map(({ spanId }) => spanId)).size).toBe(3);
  const names = ["patina.machine", "http.request.resend_count", "patina.replays", "error.type"];
  expect(clients.map(({ attributes }) => names.map((name) => attributes[name]))).toEqual([
    ["first", undefined, undefined, undefined],
    ["dead", "1", "1", "connect-failed"],
    ["last", "2", "1", undefined],
  ]);
  expect(clients[1]?.status).toEqual({ code: 2, message: "ECONNREFUSED" });
  expect(seenBy(response).traceparent).toContain(clients[2]?.spanId);
});

test.each([
  [404, undefined],
  [500, "500"],
])(
  "status %i fails the client span, and gives the server span the error type %s",
  async (status, type) => {
    const edge = await startEdge();
    await edge.machine("m1", (_, response) => response.writeHead(status).end());
    await edge.ask("/", { method: "PURGE" });
    const spans = await spansOf(edge, 2);
    expect(spans.map(({ attributes }) => attributes["error.type"])).toEqual([type, String(status)]);
    expect(spans[0]).toMatchObject({
      name: "HTTP",
      attributes: { "http.request.method": "_OTHER", "http.request.method_original": "PURGE" },
    });
  },
);

test.each<[string, Partial<TracingConfig>, string, boolean]>([
  ["a public client's sampled flag", { sample_ratio: 0 }, SAMPLED, false],
  ["a trusted client's sampled flag", { sample_ratio: 0, ...TRUSTED }, SAMPLED, true],
  ["a trusted client's invalid header", { sample_ratio: 0, ...TRUSTED }, `${SAMPLED}-x`, false],
  [
    "a trusted flag, not parent-based",
    { sample_ratio: 0, parent_based: false, ...TRUSTED },
    SAMPLED,
    false,
  ],
  ["an unsampled parent", {}, UNSAMPLED, false],
  ["an unsampled parent, not parent-based", { parent_based: false }, UNSAMPLED, true],
])("the sampler evaluates %s", async (...[, tracing, traceparent, isTraced]) => {
  const edge = await startEdge(tracing, { trusted_proxies: ["127.0.0.1"] });
  await edge.machine("m1", echo);
  const headers = { traceparent, tracestate: "a=1", "x-forwarded-sampled": "1" };
  const seen = seenBy(await edge.ask("/", { headers }));
  const [, client] = await spansOf(edge, isTraced ? 2 : 0);
  expect([seen.traceparent, seen["tracestate"], seen["x-forwarded-sampled"]]).toEqual(
    isTraced ? [`00-${TRACE}-${client.spanId}-01`, "a=1", "1"] : [traceparent, "a=1", undefined],
  );
});

test.each<[Record<string, string>, string | undefined, string | undefined]>([
  [
    { traceparent: SAMPLED, tracestate: "a=1 , b@c=x y", TraceState: "d=2" },
    PARENT,
    "a=1,b@c=x y,d=2",
  ],
  [{ traceparent: `01-${TRACE}-${PARENT}-01-future` }, PARENT, undefined],
  [{ traceparent: SAMPLED, tracestate: "a=1,B=2" }, PARENT, undefined],
  [{ traceparent: SAMPLED, tracestate: "a=1,a=2" }, PARENT, undefined],
  [{ traceparent: SAMPLED.toUpperCase(), tracestate: "a=1" }, undefined, undefined],
  [{ traceparent: SAMPLED, TraceParent: SAMPLED, tracestate: "a=1" }, undefined, undefined],
])("the headers %j give the parent %s and the state %s", async (headers, parent, state) => {
  const edge = await startEdge({}, { traceparent: "start" });
  await edge.machine("m1", echo);
  const seen = seenBy(await edge.ask("/", { headers }));
  const [server, client] = await spansOf(edge, 2);
  expect([server.parentSpanId, server.traceState, seen["tracestate"]]).toEqual([
    parent,
    state,
    state,
  ]);
  expect(server.traceId === TRACE).toBe(parent !== undefined);
  expect(seen.traceparent).toBe(`00-${server.traceId}-${client.spanId}-01`);
});

test("the edge of another region follows the first edge's decision, not the client's flag", async () => {
  const endpoint = "http://collector.test";
  const sections = {
    near: { tracing: { endpoint, sample_ratio: 0.5 } },
    far: { tracing: { endpoint, sample_ratio: 0, ...TRUSTED } },
  };
  const { near, far } = await startRegions(stack, {}, sections);
  await far.machine("m1", echo);
  const random = vi.spyOn(Math, "random").mockReturnValue(0.9);
  const headers = { traceparent: SAMPLED, "x-forwarded-sampled": "1" };
  expect(seenBy(await near.ask("/", { headers })).traceparent).toBe(SAMPLED);
  random.mockReturnValue(0.1);
  const seen = seenBy(await near.ask("/", { headers }));
  const spans = [...(await spansOf(near, 2)), ...(await spansOf(far, 2))];
  const ids = spans.map(({ spanId }) => spanId);
  expect(spans.map(({ parentSpanId }) => parentSpanId)).toEqual([PARENT, ...ids.slice(0, 3)]);
  expect(spans[1]?.attributes).toMatchObject({
    "patina.region": "ams",
    "patina.gateway": "gateway/edge",
  });
  expect(seen).toMatchObject({
    traceparent: `00-${TRACE}-${ids[3]}-01`,
    "x-forwarded-sampled": "1",
  });
});

test("a forward auth check is an internal span below its request", async () => {
  const edge = await startEdge();
  await edge.machine("m1", echo);
  await edge.machine("gate", echo, { app: "auth" });
  edge.apply([
    settingsRow({ forward_auth: { app: "auth", path: "/verify" } }),
    settingsRow({ route_from: ["a"] }, "auth"),
  ]);
  const seen = seenBy(await edge.ask());
  const [check, checkAttempt, server, client] = await spansOf(edge, 4);
  expect(check).toMatchObject({
    kind: INTERNAL,
    traceId: server?.traceId,
    parentSpanId: server?.spanId,
  });
  expect(checkAttempt.parentSpanId).toBe(check.spanId);
  expect(seen.traceparent).toBe(`00-${server?.traceId}-${client?.spanId}-01`);
});

test("spans that do not fit in the exporter's ring are counted, and the request succeeds", async () => {
  const edge = await startEdge();
  await edge.machine("m1", echo);
  const ring = new RecordRing(edge.outputs.traces!.ring);
  while (ring.push(new Uint8Array(200)));
  expect((await edge.ask()).status).toBe(200);
  const dropped = () =>
    edge.metrics
      .snapshot()
      .find(({ declaration }) => declaration.name === "patina_trace_spans_dropped_total");
  await expect
    .poll(() => dropped()?.series[0])
    .toEqual({ labels: { reason: "queue-full" }, value: 2 });
});

interface Span {
  readonly traceId: string;
  readonly spanId: string;
  readonly parentSpanId?: string;
  readonly traceState?: string;
  readonly startTimeUnixNano: string;
  readonly endTimeUnixNano: string;
  readonly status?: object;
  readonly attributes: Readonly<Record<string, string>>;
}

function startEdge(
  tracing: Partial<TracingConfig> = {},
  proxy: Parameters<typeof TestEdge.start>[1] = {},
): Promise<TestEdge> {
  return TestEdge.start(stack, proxy, {
    tracing: { endpoint: "http://collector.test", ...tracing },
  });
}

/** Waits for exactly `count` spans, and returns them with their attributes as an object. */
async function spansOf(edge: TestEdge, count: number): Promise<[Span, Span, ...Span[]]> {
  const ring = new RecordRing(edge.outputs.traces!.ring);
  const records: Uint8Array[] = [];
  await expect.poll(() => records.push(...ring.takeAll()), { timeout: 30_000 }).toBe(count);
  return records.map((record) => {
    const span = JSON.parse(Buffer.from(record).toString());
    const pairs = span.attributes as { key: string; value: object }[];
    const entries = pairs.map(({ key, value }) => [key, Object.values(value)[0]]);
    return { ...span, attributes: Object.fromEntries(entries) } as Span;
  }) as [Span, Span];
}

function echo(...[request, response]: Parameters<RequestListener>): void {
  response.end(JSON.stringify(request.headers));
}

function seenBy({
  body,
}: {
  readonly body: string;
}): IncomingHttpHeaders & { traceparent?: string } {
  return JSON.parse(body);
}
