import { expect, test } from "vitest";
import { serialQueue, serialTask } from "./serial-task.ts";

test("calls during a run share one further run, which starts even if the first one fails", async () => {
  const first = Promise.withResolvers<void>();
  let runs = 0;
  const run = serialTask(() => (++runs === 1 ? first.promise : Promise.resolve()));
  const calls = [run(), run(), run()];
  expect(runs).toBe(1);
  first.reject(new Error("failed"));
  const results = await Promise.allSettled(calls);
  expect(results.map(({ status }) => status)).toEqual(["rejected", "fulfilled", "fulfilled"]);
  expect(runs).toBe(2);
});

test("a queue starts each task after the previous one has settled, even if that one fails", async () => {
  const enqueue = serialQueue();
  const first = Promise.withResolvers<void>();
  let hasSecondStarted = false;
  const failed = enqueue(() => first.promise);
  const second = enqueue(() => Promise.resolve((hasSecondStarted = true)));
  await new Promise((resolve) => setImmediate(resolve));
  expect(hasSecondStarted).toBe(false);
  first.reject(new Error("failed"));
  await expect(failed).rejects.toThrow("failed");
  expect(await second).toBe(true);
});
