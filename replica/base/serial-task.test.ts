import { expect, test } from "vitest";
import { serialTask } from "./serial-task.ts";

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
