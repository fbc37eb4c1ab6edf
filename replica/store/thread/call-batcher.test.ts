import { expect, test } from "vitest";
import { batchCalls } from "./call-batcher.ts";

test("concurrent calls share a send, and fail only with it", async () => {
  const batches: number[][] = [];
  const double = batchCalls((inputs: number[]) => {
    batches.push(inputs);
    return inputs.includes(-1)
      ? Promise.reject(new Error("failed"))
      : Promise.resolve(inputs.map((one) => 2 * one));
  });
  expect(await Promise.all([1, 2, 3].map(double))).toEqual([2, 4, 6]);
  const results = await Promise.allSettled([4, -1, 5].map(double));
  expect(results.map(({ status }) => status)).toEqual(["rejected", "rejected", "rejected"]);
  expect(await double(6)).toBe(12);
  expect(batches).toEqual([[1, 2, 3], [4, -1, 5], [6]]);
});
