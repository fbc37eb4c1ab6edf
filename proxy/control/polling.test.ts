import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { pollUntil } from "./polling.ts";

beforeEach(() => void vi.useFakeTimers({ now: 0 }));
afterEach(() => void vi.useRealTimers());

test("pollUntil polls with growing pauses until it has a result", async () => {
  const polledAtMs: number[] = [];
  const result = pollUntil({ firstMs: 20, maxMs: 50 }, () =>
    Promise.resolve(polledAtMs.push(Date.now()) === 5 ? "done" : undefined),
  );
  await vi.advanceTimersByTimeAsync(1_000);
  expect(await result).toBe("done");
  expect(polledAtMs).toEqual([0, 20, 60, 110, 160]);
});

test("pollUntil polls again immediately if it is woken during a pause", async () => {
  const wakes: (() => void)[] = [];
  const result = pollUntil({ firstMs: 1_000, maxMs: 1_000 }, (wake) =>
    Promise.resolve(wakes.push(wake) === 2 ? Date.now() : undefined),
  );
  await vi.advanceTimersByTimeAsync(10);
  wakes[0]!();
  expect(await result).toBe(10);
});
