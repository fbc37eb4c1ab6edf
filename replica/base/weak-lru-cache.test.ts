import { setImmediate as nextIteration } from "node:timers/promises";
import { queryObjects } from "node:v8";
import { expect, test } from "vitest";
import { WeakLruCache } from "./weak-lru-cache.ts";

test("a full WeakLruCache evicts the least recently used value, and creates it again on demand", () => {
  const evicted: number[] = [];
  const cache = new WeakLruCache<object, number>(2, (value) => evicted.push(value));
  const [a, b, c] = [{}, {}, {}];
  let created = 0;
  const values = [a, b, a, c, a, b].map((key) => cache.obtain(key, () => ++created));
  expect(values).toEqual([1, 2, 1, 3, 1, 4]);
  expect(evicted).toEqual([2, 3]);
});

test("a WeakLruCache frees the value of an unreachable key, even if the value refers to the key", async () => {
  const evicted: Parsed[] = [];
  const cache = new WeakLruCache<object, Parsed>(2, (value) => evicted.push(value));
  const obtain = (key: object): void => void cache.obtain(key, () => new Parsed(key));
  const keys = [{}, {}];
  keys.forEach(obtain);
  keys.shift();
  // A WeakRef retains its target until the current job has finished.
  await nextIteration();
  expect(queryObjects(Parsed, { format: "count" })).toBe(keys.length);
  obtain({});
  expect(evicted).toEqual([]);
});

class Parsed {
  readonly key: object;

  constructor(key: object) {
    this.key = key;
  }
}
