import { expect, test } from "vitest";
import { backoffMs } from "./backoff.ts";

const BACKOFF = { firstMs: 100, maxMs: 1_000 };

test("backoffMs doubles the first delay until it reaches the maximum", () => {
  const delays = [0, 1, 2, 3, 4, 5].map((steps) => backoffMs(steps, BACKOFF));
  expect(delays).toEqual([100, 200, 400, 800, 1_000, 1_000]);
});

test("backoffMs grows by the given factor", () => {
  const delays = [0, 1, 2].map((steps) => backoffMs(steps, { ...BACKOFF, factor: 1.5 }));
  expect(delays).toEqual([100, 150, 225]);
});

test("backoffMs returns the first delay for a negative number of steps", () => {
  expect(backoffMs(-1, BACKOFF)).toBe(100);
});

test("backoffMs stays within its limits after any number of steps", () => {
  expect(backoffMs(5_000, BACKOFF)).toBe(1_000);
  expect(backoffMs(5_000, { firstMs: 0, maxMs: 1_000 })).toBe(0);
});

test("backoffMs applies the jitter after the maximum, so that the longest delays are spread too", () => {
  expect([0, 0.5, 1].map((random) => backoffMs(9, BACKOFF, random))).toEqual([500, 750, 1_000]);
});
