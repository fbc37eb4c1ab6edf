import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { sharedResult } from "./shared-result.ts";

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

test("concurrent and repeated callers share one result until it is old", async () => {
  let calls = 0;
  const read = sharedResult(1_000, () => Promise.resolve(++calls));
  expect([...(await Promise.all([read(), read()])), await read()]).toEqual([1, 1, 1]);
  vi.advanceTimersByTime(1_000);
  expect(await read()).toBe(2);
});
