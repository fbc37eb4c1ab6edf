import { expect, test } from "vitest";
import { LoadShedder } from "./load-shedder.ts";

test("the refused share grows while the loop is late, and falls to none when it is not", () => {
  expect(refusedAfter([400, 400, 400, 400, 0, 400, 0, 0, 0, 0, 0])).toEqual([
    0, 0, 10, 20, 15, 25, 20, 15, 10, 5, 0,
  ]);
});

test("some requests are always served", () => {
  expect(refusedAfter(Array(30).fill(400)).at(-1)).toBe(90);
});

test("single long turns, and a late loop with few requests, refuse nothing", () => {
  expect(Math.max(...refusedAfter([5_000, 0, 5_000, 5_000, 0]))).toBe(0);
  expect(Math.max(...refusedAfter(Array(30).fill(400), 99))).toBe(0);
});

/** How many requests are refused after each tick. */
function refusedAfter(delaysMs: readonly number[], requests = 100): number[] {
  const shedder = new LoadShedder({ loopDelayMs: 100, exemptPaths: [] });
  const send = () =>
    Array.from({ length: requests }).filter(() => shedder.refuses({ target: "/" })).length;
  send();
  return delaysMs.map((delayMs) => {
    shedder.tick(delayMs);
    return send();
  });
}
