import { getEventListeners } from "node:events";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { pause, withinLimit } from "./time-limit.ts";

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

test("withinLimit returns the fallback if the operation is still pending at the limit", async () => {
  const result = withinLimit(new Promise(() => undefined), 100, "late");
  await vi.advanceTimersByTimeAsync(100);
  expect(await result).toBe("late");
});

test("a pause that runs to its end leaves no listener on the signal", async () => {
  const { signal } = new AbortController();
  const paused = pause(100, signal);
  await vi.advanceTimersByTimeAsync(99);
  expect(getEventListeners(signal, "abort")).toHaveLength(1);
  await vi.advanceTimersByTimeAsync(1);
  await paused;
  expect(getEventListeners(signal, "abort")).toEqual([]);
});

test("an abort ends the current pause and all later ones, and leaves no timer", async () => {
  const controller = new AbortController();
  const paused = pause(100, controller.signal);
  controller.abort();
  await paused;
  await pause(100, controller.signal);
  expect(vi.getTimerCount()).toBe(0);
});
