/**
 * Tests random writes under random faults, with clusters of many sizes and with seeds that once
 * failed. It also checks determinism. `npm run test:full` adds 300 seeds with 12 replicas, in
 * sweep-first.sim.test.ts and sweep-second.sim.test.ts.
 */
import { readFileSync } from "node:fs";
import { describe, expect, test } from "vitest";
import { IS_FULL } from "#tests/support/rounds.ts";
import { SITUATIONS, SMALL_CLUSTER_SITUATIONS } from "./situations.ts";
import { checkSeed } from "./sweep-fixture.ts";

const ALL_SEEDS = Array.from({ length: 150 }, (_, at) => at + 1);
/** The seeds for `npm test` are quick, and together they cover all required situations. */
const SEEDS = IS_FULL
  ? ALL_SEEDS.slice(0, 40)
  : [1, 3, 4, 6, 14, 17, 19, 21, 22, 23, 30, 31, 36, 37, 39];

describe("random writes under random faults", () => {
  test("clusters of 2 to 30 replicas keep their invariants and converge after healing, covering every situation", () => {
    const missing = new Set([...SITUATIONS, ...SMALL_CLUSTER_SITUATIONS]);
    // A change to the random draws may lose a situation, so continue with more seeds until all are
    // covered.
    const others = ALL_SEEDS.filter((seed) => !SEEDS.includes(seed));
    for (const [at, seed] of [...SEEDS, ...others].entries()) {
      if (at >= SEEDS.length && missing.size === 0) break;
      for (const mark of checkSeed(seed).marks) missing.delete(mark);
      // Most seeds draw few replicas.
      if (seed % 2 === 0) for (const mark of checkSeed(seed, 12).marks) missing.delete(mark);
    }
    expect([...missing]).toEqual([]);
  }, 900_000);

  test.each(regressionSeeds())("seed %d, kept because %s", (seed) => {
    checkSeed(seed);
  });

  test("the same seed produces an identical run", () => {
    for (const seed of IS_FULL ? [3, 17, 42, 99, 143] : [3, 17]) {
      const [first, second] = [checkSeed(seed), checkSeed(seed)];
      expect(second.hash).toBe(first.hash);
      expect(second.events).toBe(first.events);
    }
  });

  test("different seeds give different runs", () => {
    expect(checkSeed(1).hash).not.toBe(checkSeed(2).hash);
  });
});

/** Returns the regression seeds, each with a description of the bug that it found. */
function regressionSeeds(): [seed: number, story: string][] {
  const text = readFileSync(new URL("../../tests/sim/seeds.txt", import.meta.url), "utf8");
  return text
    .split("\n")
    .filter((line) => /^\d/.test(line))
    .map((line) => {
      const [seed, ...story] = line.split(" ");
      return [Number(seed), story.join(" ").trim()];
    });
}
