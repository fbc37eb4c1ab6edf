import { expect, test } from "vitest";
import { RateBucket } from "./rate-bucket.ts";

/** Milliseconds of work, limited to a fifth of the time. */
const WORK_MS_RATE = { burst: 100, perSecond: 200 };

test("a bucket starts full, refills at its rate and never exceeds its burst", () => {
  const bucket = new RateBucket({ burst: 4, perSecond: 2 });
  expect(bucket.tokens(0)).toBe(4);
  bucket.spend(5, 0);
  expect([0, 750, 60_000].map((nowMs) => bucket.tokens(nowMs))).toEqual([-1, 0.5, 4]);
  expect(bucket.availableAtMs(1)).toBe(1_000);
});

test("a debt is capped at the longest wait that the caller allows", () => {
  const bucket = new RateBucket(WORK_MS_RATE);
  bucket.spend(1e6, 50, 1_000);
  expect(bucket.availableAtMs(0)).toBe(1_050);
});

test("work that has not run recently is due immediately, however slow it is", () => {
  const bucket = new RateBucket(WORK_MS_RATE);
  expect(bucket.availableAtMs(0)).toBeLessThan(0);
  bucket.spend(400, 1_000);
  expect(bucket.availableAtMs(0)).toBeGreaterThan(1_400);
  bucket.spend(90, 10_000);
  expect(bucket.availableAtMs(0)).toBeLessThan(10_090);
});

test("a burst of cheap work is not throttled", () => {
  const bucket = new RateBucket(WORK_MS_RATE);
  for (let nowMs = 0; nowMs < 250; nowMs += 5) {
    expect(bucket.availableAtMs(0)).toBeLessThanOrEqual(nowMs);
    bucket.spend(2, nowMs);
  }
});

test.each([0.5, 5, 50, 500])("continuous work of %s ms per run is limited to its share", (ms) => {
  const bucket = new RateBucket(WORK_MS_RATE);
  let nowMs = 0;
  let spentMs = 0;
  while (nowMs < 600_000) {
    nowMs = Math.max(nowMs, bucket.availableAtMs(0));
    bucket.spend(ms, nowMs);
    nowMs += ms;
    spentMs += ms;
  }
  expect(spentMs / nowMs).toBeGreaterThan(0.19);
  expect(spentMs / nowMs).toBeLessThan(0.21);
});
