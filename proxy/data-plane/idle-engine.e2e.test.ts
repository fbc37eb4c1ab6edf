/** Tests the engine's timer, which slows down while there is no connection. */
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { TestStack } from "../testing/test-stack.ts";

const stack = new TestStack();
beforeEach(() => {
  vi.useFakeTimers({ toFake: ["setInterval", "clearInterval", "performance", "Date"] });
});
afterEach(async () => {
  await stack.close();
  vi.useRealTimers();
});

test("an engine ticks once a second while it has no connection, and otherwise ten times", async () => {
  const proxy = await stack.proxy({ ports: [await stack.http((_, response) => response.end())] });
  const tick = vi.spyOn(proxy.engine, "tick");
  const countTicks = (): number => {
    vi.advanceTimersByTime(3_000);
    tick.mockClear();
    vi.advanceTimersByTime(1_000);
    return tick.mock.calls.length;
  };
  expect(countTicks()).toBe(1);
  const client = await stack.client(proxy);
  client.write("GET / HTTP/1.1\r\nhost: a\r\n\r\n");
  await client.response();
  expect(countTicks()).toBe(10);
  client.socket.destroy();
  await expect.poll(() => proxy.engine.connectionCount).toBe(0);
  expect([proxy.engine.pool.idleCount, countTicks()]).toEqual([1, 10]);
  vi.advanceTimersByTime(60_000);
  await expect.poll(countTicks).toBe(1);
});

test("the first connection after an idle period gets its full timeout", async () => {
  const proxy = await stack.proxy({ ports: [], config: { head_timeout_ms: 500 } });
  // The last tick is now 900 ms old.
  vi.advanceTimersByTime(10_900);
  const progressed = proxy.nextProgress();
  const client = await stack.client(proxy);
  client.write("GET / HTTP/1.1\r\n");
  await progressed;
  await proxy.turn();
  vi.advanceTimersByTime(400);
  client.write("host: a\r\n\r\n");
  expect((await client.response()).status).not.toBe(408);
});
