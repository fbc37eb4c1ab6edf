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

test("the pacer forgets an app once it has earned its reads, but not during a later read", async () => {
  vi.useFakeTimers({ toFake: ["setTimeout", "performance"] });
  onTestFinished(() => void vi.useRealTimers());
  const pacer = new ReadPacer();
  const read = async (): Promise<void> => void vi.advanceTimersByTime(10);
  for (const app of ["shop", "blog"]) await pacer.run(app, read);
  expect(pacer.size).toBe(2);
  const { promise, resolve } = Promise.withResolvers<void>();
  const slow = pacer.run("shop", () => promise);
  await vi.runAllTimersAsync();
  expect(pacer.size).toBe(1);
  resolve();
  await slow;
  await vi.runAllTimersAsync();
  expect(pacer.size).toBe(0);
});
