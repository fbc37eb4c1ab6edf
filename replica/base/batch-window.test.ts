import { expect, test } from "vitest";
import { BATCH_WINDOW_MS, BatchWindow, msUntilWindowEnds } from "./batch-window.ts";
import { createPrng } from "./prng.ts";

test("changes that are 60 ms apart never wait", () => {
  expect(Math.max(...openLoop(() => 60, 200).waitsMs)).toBe(0);
});

test("a burst that lasts less than a quarter of a second never waits", () => {
  expect(Math.max(...openLoop(() => 1, 240).waitsMs)).toBe(0);
});

test("a steady stream of 100 changes per second forms batches of 5, and no change waits longer than the window", () => {
  const { waitsMs, batches } = openLoop(() => 10, 1_025);
  expect(batches).toBeLessThanOrEqual(25 + 201);
  expect(Math.max(...waitsMs)).toBeLessThanOrEqual(BATCH_WINDOW_MS);
});

test("changes at random times are batched almost as well as evenly spaced ones", () => {
  const prng = createPrng(7);
  const { batches } = openLoop(() => -10 * Math.log((1 + prng.below(9_999)) / 10_000), 10_000);
  expect(batches).toBeLessThan(2_400);
});

test("a change after a pause does not wait, although a steady stream preceded it", () => {
  const { waitsMs } = openLoop((at) => (at === 200 ? 130 : 10), 201);
  expect(Math.max(...waitsMs)).toBeGreaterThan(0);
  expect(waitsMs.at(-1)).toBe(0);
});

test.each([1, 2, 8, 15, 16])(
  "%i clients that each wait for their previous change keep 95%% of their throughput",
  (clients) => {
    const window = new BatchWindow({ sizeMax: 16, blocksSenders: true });
    let [nowMs, waitedMs] = [0, 0];
    while (nowMs < 20_000) {
      for (let at = 0; at < clients; at++) {
        nowMs += 0.2;
        window.add(nowMs, msUntilWindowEnds(nowMs, nowMs));
      }
      const waitMs = Math.max(0, window.dueMs - nowMs);
      window.released();
      waitedMs += waitMs;
      nowMs += waitMs + 2;
    }
    expect(waitedMs / nowMs).toBeLessThan(0.05);
  },
);

test("a sequential client that follows a batched stream waits for less than 5% of its first second", () => {
  const { window, nowMs: startMs } = openLoop((at) => (at < 200 ? 10 : 1), 1_000);
  let waitedMs = 0;
  for (let nowMs = startMs; nowMs < startMs + 1_000; nowMs += 1) {
    window.add(nowMs, msUntilWindowEnds(nowMs, nowMs));
    const waitMs = Math.max(0, window.dueMs - nowMs);
    window.released();
    waitedMs += waitMs;
    nowMs += waitMs;
  }
  expect(waitedMs).toBeGreaterThan(0);
  expect(waitedMs).toBeLessThan(50);
});

test("1,000 changes per second at random times still form full batches", () => {
  const prng = createPrng(7);
  const { batches } = openLoop(() => -Math.log((1 + prng.below(9_999)) / 10_000), 20_000);
  expect(batches).toBeLessThan(2_000);
});

test("a change that may not wait makes the entire batch due", () => {
  const window = new BatchWindow({ sizeMax: 1_000, blocksSenders: false });
  for (let nowMs = 0; nowMs < 300; nowMs += 10) {
    window.add(nowMs, 0);
    window.released();
  }
  window.add(300, 40);
  expect(window.dueMs).toBe(340);
  window.add(301, null);
  expect(window.dueMs).toBeLessThanOrEqual(301);
});

test("msUntilWindowEnds is 0 for a change from an earlier window, and bounded for one from the future", () => {
  expect(msUntilWindowEnds(1_010, 1_020)).toBe(30);
  expect(msUntilWindowEnds(1_049, 1_052)).toBe(0);
  expect(msUntilWindowEnds(9_000, 1_020)).toBe(30);
});

/** Adds changes after the given gaps, and releases each batch when it is due. */
function openLoop(gapMsBefore: (at: number) => number, count: number) {
  const window = new BatchWindow({ sizeMax: 16, blocksSenders: true });
  const waitsMs: number[] = [];
  let [nowMs, batches] = [1, 1];
  for (let at = 0; at < count; at++) {
    nowMs += gapMsBefore(at);
    if (window.dueMs <= nowMs) {
      window.released();
      batches += 1;
    }
    window.add(nowMs, msUntilWindowEnds(nowMs, nowMs));
    waitsMs.push(Math.max(0, window.dueMs - nowMs));
  }
  return { waitsMs, batches, window, nowMs };
}
