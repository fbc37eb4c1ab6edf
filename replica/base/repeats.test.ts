import { expect, test } from "vitest";
import { Repeats } from "./repeats.ts";

test("Repeats reports counts that are powers of ten, and resets after a minute without events", () => {
  const repeats = new Repeats();
  const reported = Array.from({ length: 1_500 }, (_, at) => repeats.count(at)).filter(
    (times) => times > 0,
  );
  expect(reported).toEqual([1, 10, 100, 1_000]);
  expect(repeats.count(1_499 + 60_000)).toBe(0);
  expect(repeats.count(1_499 + 120_001)).toBe(1);
});
