import { expect, test } from "vitest";
import { evictOldest, setNewest } from "./bounded-map.ts";

test("evictOldest deletes as many of the first entries as exceed the limit", () => {
  const entries = new Set([1, 2, 3, 4]);
  evictOldest(entries, 4);
  expect(entries.size).toBe(4);
  evictOldest(entries, 2);
  expect([...entries]).toEqual([3, 4]);
});

test("setNewest evicts the entry that was written least recently", () => {
  const map = new Map<string, number>();
  for (const [at, key] of ["a", "b", "a", "c"].entries()) setNewest(map, key, at, 2);
  expect(Object.fromEntries(map)).toEqual({ a: 2, c: 3 });
});
