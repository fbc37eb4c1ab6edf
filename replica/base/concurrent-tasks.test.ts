import { expect, test } from "vitest";
import { mapConcurrently } from "./concurrent-tasks.ts";

test("mapConcurrently keeps the order of the results, and runs no more tasks than its limit", async () => {
  let running = 0;
  let most = 0;
  const values = await mapConcurrently([5, 1, 3, 0, 2], 2, async (steps) => {
    running += 1;
    most = Math.max(most, running);
    for (let step = 0; step < steps; step += 1) await Promise.resolve();
    running -= 1;
    return steps;
  });
  expect([values, most]).toEqual([[5, 1, 3, 0, 2], 2]);
});

test("after a failure, mapConcurrently finishes the running tasks and starts no other", async () => {
  const finished: number[] = [];
  const result = mapConcurrently([0, 1, 2], 2, async (item) => {
    if (item === 0) throw new Error("failed");
    for (let step = 0; step < 10; step += 1) await Promise.resolve();
    finished.push(item);
  });
  await expect(result).rejects.toThrow("failed");
  expect(finished).toEqual([1]);
});
