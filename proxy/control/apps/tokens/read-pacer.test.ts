import { setImmediate as nextIteration } from "node:timers/promises";
import { expect, onTestFinished, test, vi } from "vitest";
import { ReadPacer } from "./read-pacer.ts";

test("eight polling clients of one app get a fifth of the time, and another app's read does not wait", async () => {
  vi.useFakeTimers({ toFake: ["setTimeout", "performance"] });
  onTestFinished(() => void vi.useRealTimers());
  const pacer = new ReadPacer();
  const startMs = performance.now();
  let busyMs = 0;
  const read = async (): Promise<void> => {
    await Promise.resolve();
    vi.advanceTimersByTime(5);
    busyMs += 5;
    throw new Error("a failed read counts too");
  };
  const poll = async (): Promise<void> => {
    while (performance.now() - startMs < 5_000) await Promise.allSettled([pacer.run("shop", read)]);
  };
  const clients = Promise.all(Array.from({ length: 8 }, poll));
  await nextIteration();
  const pausedAtMs = performance.now();
  expect(await pacer.run("blog", async () => performance.now())).toBe(pausedAtMs);
  await vi.runAllTimersAsync();
  await clients;
  expect(busyMs / (performance.now() - startMs)).toBeCloseTo(0.22, 1);
});
