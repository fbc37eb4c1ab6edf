/** Tests the connect timeout of a request whose relay connection or own thread is late. */
import { afterEach, expect, test } from "vitest";
import { untilTrue } from "#tests/support/request-fixture.ts";
import { TestStack } from "../../testing/test-stack.ts";
import { ConnectBudget } from "../../upstream/core/connect-budget.ts";
import { dial } from "../../upstream/dial.ts";
import type { HostDial } from "../../upstream/host-dialer.ts";

const stack = new TestStack();
afterEach(() => stack.close());

test("a connect outlasts its total timeout while the host sends data, and fails when that stops", async () => {
  let checkCount = 0;
  const proxy = await stack.proxy({
    ports: [await stack.deadPort()],
    times: { connectMs: 50, connectTotalMs: 50 },
    hosts: {
      probeSession: () => null,
      firstHopOf: (upstream) => upstream,
      dial: (_upstream, _options, events) => {
        events.mayBeLate = () => (checkCount += 1) <= 3;
      },
    },
  });
  const client = await stack.client(proxy);
  client.write("GET / HTTP/1.1\r\nHost: a\r\n\r\n");
  expect((await client.response()).headers.get("patina-error")).toBe("UPSTREAM_CONNECT_TIMEOUT");
  await untilTrue(() => proxy.connectFailures.length > 0);
  expect(checkCount).toBe(4);
});

test("a pause of the edge's thread during a connect does not count against the machine", async () => {
  let dialCount = 0;
  const proxy = await stack.proxy({
    ports: [await stack.http((_request, response) => response.end("ok"))],
    times: { connectMs: 200, connectTotalMs: 200 },
  });
  const { pool } = proxy.engine;
  const connect = pool.dial.bind(pool);
  pool.dial = (...parameters) => {
    dialCount += 1;
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 400);
    return connect(...parameters);
  };
  const client = await stack.client(proxy);
  client.write("GET / HTTP/1.1\r\nHost: a\r\n\r\n");
  expect([(await client.response()).body, dialCount, proxy.connectFailures]).toEqual(["ok", 1, []]);
});

test("after two machines have timed out, each gets another attempt", async () => {
  const ports = [await stack.deadPort(), await stack.deadPort()];
  const dialled: number[] = [];
  const proxy = await stack.proxy({
    ports,
    times: { connectMs: 50, connectTotalMs: 6_000 },
    hosts: {
      probeSession: () => null,
      firstHopOf: (upstream) => upstream,
      dial: ({ port }) => void dialled.push(port),
    },
  });
  (await stack.client(proxy)).write("GET / HTTP/1.1\r\nHost: a\r\n\r\n");
  await untilTrue(() => dialled.length === 4);
  expect(dialled).toEqual([...ports, ...ports]);
});

test.each([
  ["times out", () => undefined],
  ["refuses the connection", (events: HostDial) => events.onFailure("ECONNREFUSED")],
])("a request returns to a host that it has not waited for, if the other %s", async (_, fail) => {
  const latePort = await stack.http((_request, response) => response.end("late"));
  const ports = [latePort, await stack.deadPort()];
  const dialled: number[] = [];
  const proxy = await stack.proxy({
    ports,
    times: { connectMs: 500, connectTotalMs: 20_000 },
    hosts: {
      probeSession: () => null,
      firstHopOf: (upstream) => upstream,
      dial: ({ port }, options, events) => {
        dialled.push(port);
        if (port !== latePort) return fail(events);
        // The owner is set after the dial has begun.
        setImmediate(() => {
          if (events.claimAlternative()) events.onFailure("RELAY_NO_SESSION");
          else events.onSocket(dial(options));
        });
      },
    },
  });
  const client = await stack.client(proxy);
  client.write("GET / HTTP/1.1\r\nHost: a\r\n\r\n");
  expect((await client.response()).status).toBe(200);
  expect(dialled).toEqual([...ports, latePort]);
});

test("the extension of one attempt leaves the other machines their share of the total timeout", () => {
  const budget = new ConnectBudget({ connectMs: 1_000, connectTotalMs: 5_000 });
  budget.reset(Infinity);
  let nowMs = budget.start(0, { rttMs: 0, isLast: true, laterCount: 1 });
  while (nowMs < 10_000) nowMs += budget.extend(nowMs);
  budget.stop(nowMs);
  expect(budget.start(nowMs, { rttMs: 0, isLast: true })).toBe(2_500);
});

test.each([
  [Infinity, 25_000],
  [6_100, 6_100],
])("a request with the deadline %d gets extensions until %d ms", (deadlineMs, endMs) => {
  const budget = new ConnectBudget({ connectMs: 5_000, connectTotalMs: 5_000 });
  budget.reset(deadlineMs);
  let nowMs = budget.start(0, { rttMs: 0, isLast: true });
  while (budget.extend(nowMs) > 0) nowMs += budget.extend(nowMs);
  expect(nowMs).toBe(endMs);
});
