/** Tests hedged retests with a real data plane. The test makes a retest due, and then controls both responses. */
import { once } from "node:events";
import { mkdtemp, readFile, rm } from "node:fs/promises";
import type { IncomingMessage, ServerResponse } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, expect, test, vi } from "vitest";
import { type MachineFacts, settingsRow } from "#routing/rows-fixture.ts";
import { AVERAGE, HEALTH, TIME } from "#routing/table/cells/health-cells.ts";
import { answererOf, TestEdge, type TestRequest } from "../../testing/test-edge.ts";
import { TestStack } from "../../testing/test-stack.ts";

const stack = new TestStack();
afterEach(() => stack.close());

/** A machine that holds each request until the test responds. */
class HeldMachine {
  readonly responses: ServerResponse[] = [];
  /** If true, the machine responds immediately. */
  isAutomatic = false;
  readonly listener = (_: IncomingMessage, response: ServerResponse): void => {
    this.responses.push(response);
    if (this.isAutomatic) response.end("ok");
  };

  next(): Promise<ServerResponse> {
    return vi.waitUntil(() => this.responses.shift(), { timeout: 20_000, interval: 5 });
  }
}

interface Options {
  readonly settings?: Record<string, unknown>;
  readonly proxy?: Parameters<typeof TestEdge.start>[1];
  readonly healthy?: MachineFacts;
}

/** Starts an app whose machine `bad` has been failing, and is due for a retest. */
async function startApp({ settings = {}, proxy, healthy = {} }: Options = {}) {
  const edge = await TestEdge.start(stack, proxy);
  const bad = new HeldMachine();
  const good = new HeldMachine();
  await edge.machine("bad", bad.listener);
  const { reader } = edge.table;
  const candidate = reader.pick("a.test", [], 0).candidate!;
  await edge.machine("good", good.listener, healthy);
  edge.apply([settingsRow({ hedge_retests: true, ...settings })]);
  const { health, cells } = reader;
  const at = health.need(candidate);
  health.floats[at + AVERAGE.unsuccessful] = health.floats[at + AVERAGE.failures] = 0.6;
  health.words[at + HEALTH.isUnusual] = 1;
  health.setTime(at, TIME.reported, Number.MAX_SAFE_INTEGER);
  health.setTime(at, TIME.turn, -1);
  health.setTime(at, TIME.retest, 0);
  const ask = (request?: TestRequest) => edge.ask("/", request);
  const isIdle = (): boolean => cells.inFlight(candidate.cell) === 0;
  const awaitIdle = () => vi.waitUntil(isIdle, { timeout: 60_000 });
  return { edge, bad, badKey: candidate.key, good, ask, health, at, isIdle, awaitIdle };
}

test.each(["GET", "OPTIONS"])(
  "a late %s retest is served by a healthy machine, and runs until its first body byte",
  async (method) => {
    const { bad, good, ask, health, at, isIdle, awaitIdle } = await startApp();
    const reply = ask({ method });
    const late = await bad.next();
    (await good.next()).end("from good");
    expect(await reply).toMatchObject({ status: 200, body: "from good" });
    late.flushHeaders();
    await vi.waitUntil(() => health.time(at, TIME.responded) > 0, { timeout: 20_000 });
    expect(isIdle()).toBe(false);
    late.write("x");
    await Promise.all([once(late, "close"), awaitIdle()]);
    expect(health.average(at, AVERAGE.unsuccessful)).toBeLessThan(0.59);
  },
);

test("a retest that responds before its hedge is relayed completely, after an interim response", async () => {
  const { bad, good, ask, awaitIdle } = await startApp();
  const reply = ask();
  const [retest, hedge] = [await bad.next(), await good.next()];
  const body = "x".repeat(300_000);
  retest.writeEarlyHints({ link: "</a.css>; rel=preload" });
  retest.end(body);
  const response = await reply;
  expect([answererOf(response), response.body === body]).toEqual(["bad", true]);
  hedge.write("unused");
  await Promise.all([once(hedge, "close"), awaitIdle()]);
});

const FAILURES = {
  "a 500": (response: ServerResponse) => void response.writeHead(500).end("no"),
  "a 503 without the end of its body": (response: ServerResponse) =>
    void response.writeHead(503).write("no"),
  "a reset": (response: ServerResponse) => void response.socket!.resetAndDestroy(),
  "an invalid head": (response: ServerResponse) => void response.socket!.write("nonsense\r\n\r\n"),
};

test.each(Object.entries(FAILURES))(
  "if one attempt of a hedged request ends with %s, the visitor gets the other's response",
  async (_, fail) => {
    for (const failing of ["bad", "good"] as const) {
      const app = await startApp();
      const reply = app.ask();
      const held = { bad: await app.bad.next(), good: await app.good.next() };
      const closed = once(held[failing], "close");
      const { socket } = held[failing];
      fail(held[failing]);
      await Promise.all([closed, vi.waitUntil(() => socket!.destroyed, { timeout: 20_000 })]);
      const other = failing === "bad" ? "good" : "bad";
      held[other].end(other);
      expect(await reply).toMatchObject({ status: 200, body: other });
      await app.awaitIdle();
    }
  },
);

test("a retest that gets a server error is sent to a healthy machine, whose error is final", async () => {
  const { bad, good, ask, awaitIdle } = await startApp();
  const reply = ask();
  (await bad.next()).writeHead(500).end("from bad");
  await awaitIdle();
  (await good.next()).writeHead(502).end("from good");
  expect(await reply).toMatchObject({ status: 502, body: "from good" });
});

test("a retest that never responds ends at the response timeout, and counts as a failure", async () => {
  const { good, ask, health, at, awaitIdle } = await startApp({
    settings: { response_timeout_ms: 2_000 },
  });
  good.isAutomatic = true;
  expect(answererOf(await ask())).toBe("good");
  await awaitIdle();
  expect(health.words[at + HEALTH.consecutiveFailures]).toBe(1);
});

test("a retest that hangs is abandoned long before the response timeout", async () => {
  const { good, ask, awaitIdle, isIdle } = await startApp({
    settings: { response_timeout_ms: 3_600_000 },
  });
  good.isAutomatic = true;
  expect(answererOf(await ask())).toBe("good");
  await awaitIdle();
  expect(isIdle()).toBe(true);
});

test("both attempts end after the visitor has disconnected", async () => {
  const { edge, bad, good, awaitIdle } = await startApp();
  const client = await stack.client(edge);
  client.write("GET / HTTP/1.1\r\nhost: a.test\r\n\r\n");
  const [retest, hedge] = [await bad.next(), await good.next()];
  client.socket.resetAndDestroy();
  await once(hedge, "close");
  retest.end("unused");
  await awaitIdle();
  expect(good.responses).toEqual([]);
});

test.each<[string, Options, TestRequest]>([
  ["a POST", {}, { body: "x" }],
  ["a GET with a body", {}, { method: "GET", body: "x" }],
  ["a DELETE", {}, { method: "DELETE" }],
  ["a request with NTLM", {}, { headers: { authorization: "NTLM x" } }],
  ["an upgrade", {}, { headers: { connection: "upgrade", upgrade: "websocket" } }],
  ["an app with the default settings", { settings: { hedge_retests: null } }, {}],
  [
    "an app that opts out of the edge's default",
    { settings: { hedge_retests: false }, proxy: { app_defaults: { hedge_retests: true } } },
    {},
  ],
  ["an edge without retries", { proxy: { attempts_max: 1 } }, {}],
  ["a steered request", { settings: { preferred_regions: ["ams"] } }, {}],
  [
    "an app that stays in its region",
    { settings: { region_overflow: false }, healthy: { region: "syd" } },
    {},
  ],
])("the retest of %s is not hedged", async (_, options, request) => {
  const { bad, good, ask } = await startApp(options);
  good.isAutomatic = true;
  const reply = ask(request);
  (await bad.next()).writeHead(500).end();
  expect([(await reply).status, good.responses.length]).toEqual([500, 0]);
});

test("an auth check is not hedged, although the auth app has hedging", async () => {
  const { edge, bad, good } = await startApp({ settings: { auth_from: ["shop"] } });
  good.isAutomatic = true;
  await edge.machine("web", (_, response) => response.end(), { app: "shop" });
  edge.apply([settingsRow({ forward_auth: { app: "a", path: "/verify" } }, "shop")]);
  const reply = edge.ask("/", { host: "shop.test" });
  (await bad.next()).writeHead(500).end();
  expect([answererOf(await reply), good.responses.length]).toEqual(["AUTH_UNAVAILABLE", 0]);
});

test.each([
  ["bad", "nearest"],
  ["good", "hedge"],
] as const)("the access log marks a hedged request that %s serves", async (winner, pick) => {
  const directory = await mkdtemp(join(tmpdir(), "patina-hedge-"));
  stack.defer(() => rm(directory, { recursive: true }));
  const path = join(directory, "access.log");
  const { bad, good, ask } = await startApp({ proxy: { access_log: path } });
  const reply = ask();
  const held = { bad: await bad.next(), good: await good.next() };
  held[winner].end();
  await reply;
  await expect
    .poll(async () => JSON.parse(await readFile(path, "utf8")), { timeout: 20_000 })
    .toMatchObject({ machine: winner, pick, attempts: 2, hedged: true });
});

test("a retest is not hedged to a machine at its hard limit", async () => {
  const { edge, bad, badKey, ask } = await startApp({ healthy: { hard: 1 } });
  const { reader } = edge.table;
  expect(reader.started(reader.pick("a.test", [badKey], 0).candidate!)).toBe(true);
  const reply = ask();
  (await bad.next()).writeHead(500).end();
  expect((await reply).status).toBe(500);
});

test("a request that is not a retest is not hedged", async () => {
  const edge = await TestEdge.start(stack, { app_defaults: { hedge_retests: true } });
  let received = 0;
  for (const id of ["one", "two"]) {
    await edge.machine(id, (_, response) => {
      received += 1;
      response.writeHead(500).end();
    });
  }
  await edge.answerers(4);
  expect(received).toBe(4);
});
