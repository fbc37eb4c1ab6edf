import { expect, test } from "vitest";
import { RefreshThrottle } from "./refresh-throttle.ts";

test("a query that was not refreshed recently is due immediately, however slow it is", () => {
  const throttle = new RefreshThrottle();
  expect(throttle.dueMs).toBeLessThan(0);
  throttle.note(1_000, 1_400);
  expect(throttle.dueMs).toBeGreaterThan(1_400);
  throttle.note(10_000, 10_090);
  expect(throttle.dueMs).toBeLessThan(10_090);
});

test("a burst of cheap refreshes is not throttled", () => {
  const throttle = new RefreshThrottle();
  for (let nowMs = 0; nowMs < 250; nowMs += 5) {
    expect(throttle.dueMs).toBeLessThanOrEqual(nowMs);
    throttle.note(nowMs, nowMs + 2);
  }
});

test.each([0.5, 5, 50, 500])(
  "continuous refreshes of %s ms each are limited to a fifth of the time",
  (ms) => {
    const throttle = new RefreshThrottle();
    let nowMs = 0;
    let spentMs = 0;
    while (nowMs < 600_000) {
      nowMs = Math.max(nowMs, throttle.dueMs);
      throttle.note(nowMs, nowMs + ms);
      nowMs += ms;
      spentMs += ms;
    }
    expect(spentMs / nowMs).toBeGreaterThan(0.19);
    expect(spentMs / nowMs).toBeLessThan(0.21);
  },
);
