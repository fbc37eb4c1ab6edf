/**
 * Tests the ejection of failing machines, panic mode (routing to unhealthy machines when too few
 * are healthy) and overload, with a real data plane and real machines.
 */
import type { RequestListener, ServerResponse } from "node:http";
import { afterEach, expect, test, vi } from "vitest";
import { machineRows } from "#routing/rows-fixture.ts";
import { answererOf, TestEdge } from "../testing/test-edge.ts";
import { TestStack } from "../testing/test-stack.ts";

const stack = new TestStack();
afterEach(() => stack.close());

const answers =
  (status: number): RequestListener =>
  (_, response) =>
    void response.writeHead(status).end();
/** An ejection time long enough that no ejected machine returns during a test. */
const outliers = { ejection_ms: 300_000 };

/** An ejection needs a failure after a peer's success, which a retry provides sooner than a retest. */
async function askUntilEjected(edge: TestEdge): Promise<void> {
  while (!edge.logged.some(({ event }) => event === "outlier-ejected")) await edge.ask();
}

test.each<[string, RequestListener]>([
  ["answers 500", answers(500)],
  ["resets its connections", (request) => void request.socket.resetAndDestroy()],
  ["sends invalid HTTP", (request) => void request.socket.end("what?\r\n\r\n")],
])("a machine that %s is ejected, but not before five requests", async (_, listener) => {
  const edge = await TestEdge.start(stack, { outliers });
  let seen = 0;
  await edge.machine("bad", (request, response) => {
    seen += 1;
    listener(request, response);
  });
  await edge.machine("good", answers(200), { region: "syd" });
  await askUntilEjected(edge);
  const seenBefore = seen;
  expect(seenBefore).toBeGreaterThanOrEqual(5);
  expect(await edge.answerers(7)).toEqual(Array(7).fill("good"));
  expect(seen).toBe(seenBefore);
  expect(edge.logged).toMatchObject([
    { event: "outlier-ejected", app: "a", machine: "bad", cause: "consecutive-failures" },
  ]);
});

test.each([404, 429, 501])("responses with status %i do not eject a machine", async (status) => {
  const edge = await TestEdge.start(stack);
  await edge.machine("near", answers(status));
  await edge.machine("far", answers(200), { region: "syd" });
  expect(await edge.answerers(8)).toEqual(Array(8).fill("near"));
});

test.each([
  ["use_all", "bad"],
  ["fail", "ROUTE_UNHEALTHY"],
] as const)(
  "when an app has no healthy machine, a request with the panic setting %s results in %s",
  async (mode, answerer) => {
    const edge = await TestEdge.start(stack, { outliers, panic: { mode } });
    await edge.machine("bad", answers(500));
    await edge.machine("good", answers(200), { region: "syd" });
    await askUntilEjected(edge);
    expect(edge.metrics.value("patina_route_panics_total")).toBe(0);
    edge.apply(machineRows("good", { state: "stopped" }));
    expect(await edge.answerers(2)).toEqual([answerer, answerer]);
    expect(edge.metrics.value("patina_route_panics_total")).toBe(2);
  },
);

test("below healthy_share_min, healthy and unhealthy machines share the traffic", async () => {
  const edge = await TestEdge.start(stack, { outliers, panic: { healthy_share_min: 0.6 } });
  await edge.machine("bad", answers(500));
  await edge.machine("good", answers(200));
  await edge.answerers(10);
  expect((await edge.answerers(4)).toSorted()).toEqual(["bad", "bad", "good", "good"]);
  expect(edge.metrics.value("patina_route_panics_total")).toBeGreaterThanOrEqual(4);
});

test("an app that has used its share of the queue leaves space for another app", async () => {
  const edge = await TestEdge.start(stack, { queued_max: 4, queue_timeout_ms: 100_000 });
  const opened = Promise.withResolvers<void>();
  const held: RequestListener = (_, response) => void opened.promise.then(() => response.end());
  await edge.machine("a1", held, { hard: 1 });
  await edge.machine("b1", held, { hard: 1, app: "b" });
  const queued = () =>
    expect.poll(() => edge.metrics.value("patina_http_queued_requests"), { timeout: 60_000 });
  const waiting = [1, 2, 3].map(() => edge.ask());
  await queued().toBe(2);
  expect(answererOf(await edge.ask())).toBe("ROUTE_ALL_FULL");
  waiting.push(...[1, 2].map(() => edge.ask("/", { host: "b.test" })));
  await queued().toBe(3);
  opened.resolve();
  expect((await Promise.all(waiting)).map(answererOf)).toEqual(["a1", "a1", "a1", "b1", "b1"]);
});

test("a lagging event loop sheds new requests, but not exempt paths or open streams", async () => {
  // Fake the engine's timer so that only the test calls `tick`.
  vi.useFakeTimers({ toFake: ["setInterval"] });
  stack.defer(() => void vi.useRealTimers());
  const opened = Promise.withResolvers<ServerResponse>();
  const port = await stack.http(({ url }, response) => {
    if (url === "/stream") opened.resolve(response);
    else response.end();
  });
  const proxy = await stack.proxy({
    ports: [port],
    config: { overload: { loop_delay_ms: 100, exempt_paths: ["/healthz"] } },
  });
  const [client, streaming] = [await stack.client(proxy), await stack.client(proxy)];
  const refused = async (path: string): Promise<number> => {
    client.write(`GET ${path} HTTP/1.1\r\nhost: a\r\n\r\n`.repeat(100));
    const codes: string[] = [];
    while (codes.length < 100) codes.push(answererOf(await client.response()));
    return codes.filter((code) => code === "PROXY_OVERLOAD").length;
  };
  streaming.write("GET /stream HTTP/1.1\r\nhost: a\r\n\r\n");
  const stream = await opened.promise;
  let nowMs = performance.now();
  for (let tick = 0; tick < 3; tick += 1) {
    expect(await refused("/")).toBe(0);
    proxy.engine.tick((nowMs += 500));
  }
  expect(await refused("/")).toBe(10);
  expect(await refused("/healthz?from=balancer")).toBe(0);
  stream.end("whole");
  expect((await streaming.response()).body).toBe("whole");
  proxy.engine.tick((nowMs += 100));
  proxy.engine.tick(nowMs + 100);
  expect(await refused("/")).toBe(0);
});
