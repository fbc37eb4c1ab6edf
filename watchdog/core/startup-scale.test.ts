import { expect, test } from "vitest";
import { StartupScale, parseStartupScale } from "./startup-scale.ts";

const DAY_MS = 24 * 3_600_000;

test("StartupScale doubles after each timeout, up to 16", () => {
  const scale = new StartupScale();
  const factors = Array.from({ length: 6 }, (_, nowMs) => {
    scale.recordTimeout(scale.factorAt(nowMs), nowMs);
    return scale.factorAt(nowMs);
  });
  expect(factors).toEqual([2, 4, 8, 16, 16, 16]);
});

test("StartupScale rises once when several starts time out with the same factor", () => {
  const scale = new StartupScale();
  expect([scale.recordTimeout(1, 0), scale.recordTimeout(1, 5)]).toEqual([true, false]);
  expect(scale.factorAt(5)).toBe(2);
});

test("StartupScale halves after each day without a timeout, down to 1", () => {
  const scale = new StartupScale();
  scale.recordTimeout(4, 100);
  const days = [0.9, 1, 2, 3, 5_000];
  expect(days.map((day) => scale.factorAt(100 + day * DAY_MS))).toEqual([8, 4, 2, 1, 1]);
});

test("parseStartupScale returns a factor from 1 to 16 for any text", () => {
  const texts = [undefined, "", "x", "0", "4", "1e9"];
  expect(texts.map(parseStartupScale)).toEqual([1, 1, 1, 1, 4, 16]);
});
