/**
 * Tests when stale edges withdraw from service. The minimum number of ready edges is checked
 * whenever an edge changes its state.
 */
import { expect, test } from "vitest";
import { createPrng } from "#base/prng.ts";
import { roundsOf } from "#tests/support/rounds.ts";
import { ALONE_LIMIT_MS, BUDGET_MS, Fleet } from "./freshness-fixture.ts";

const SEEDS = roundsOf("PATINA_FRESHNESS_SEEDS", { usual: 3, full: 100 });
const THREE = { edges: 3, workers: 2 };
const ALL_FRESH = ["fresh", "fresh", "fresh"];
/** The budget, plus three probe periods to learn of a version and evaluate it. */
const NOTICED_MS = 1.3 * BUDGET_MS;

test("a partitioned edge withdraws after its budget, and returns only when it has caught up", () => {
  const fleet = new Fleet(THREE);
  fleet.partition((at) => Number(at === 1));
  fleet.run(0.8 * BUDGET_MS);
  expect(fleet.states).toEqual(ALL_FRESH);
  fleet.run(0.3 * BUDGET_MS);
  expect(fleet.states).toEqual(["fresh", "alone 503", "fresh"]);
  fleet.stallStores((at) => at === 1);
  fleet.partition(() => 0);
  for (let second = 0; second < 30; second++) {
    fleet.run(1_000);
    expect(fleet.states[1]).not.toBe("fresh");
  }
  expect(fleet.states).toEqual(["fresh", "behind 503", "fresh"]);
  fleet.stallStores(() => false);
  fleet.run(BUDGET_MS / 2);
  expect(fleet.states).toEqual(ALL_FRESH);
});

test("an edge stops pausing its merges before its lag makes it withdraw, until it has caught up", () => {
  const fleet = new Fleet(THREE);
  fleet.stallStores((at) => at === 1);
  fleet.run(0.4 * BUDGET_MS);
  expect(fleet.mayPauseMerges).toEqual([true, true, true]);
  fleet.run(0.5 * BUDGET_MS);
  expect([fleet.states, fleet.mayPauseMerges]).toEqual([ALL_FRESH, [true, false, true]]);
  fleet.stallStores(() => false);
  fleet.run(BUDGET_MS / 2);
  expect(fleet.mayPauseMerges).toEqual([true, true, true]);
});

test("a region's only edge also stops pausing its merges before it becomes stale", () => {
  const fleet = new Fleet({ edges: 1, workers: 2 });
  fleet.stallStores((at) => at === 0);
  fleet.run(0.9 * BUDGET_MS);
  expect([fleet.states, fleet.mayPauseMerges]).toEqual([["fresh"], [false]]);
});

test("edges that are partitioned off together withdraw although they can reach each other", () => {
  const fleet = new Fleet(THREE);
  fleet.partition((at) => Number(at === 1 || at === 2));
  fleet.run(3 * BUDGET_MS);
  expect(fleet.states).toEqual(["fresh", "alone 503", "alone 503"]);
});

test.each([
  { edges: 1, minReadyPercent: 0, ready: 1 },
  { edges: 3, minReadyPercent: 0, ready: 1 },
  { edges: 7, minReadyPercent: 33, ready: 3 },
  { edges: 3, minReadyPercent: 100, ready: 3 },
])("when all hosts are isolated, $ready of $edges edges stay ready", ({ ready, ...setup }) => {
  const fleet = new Fleet({ ...setup, workers: 2 });
  fleet.partition((at) => at);
  fleet.run(4 * BUDGET_MS);
  expect(fleet.states.filter((state) => state === "alone")).toHaveLength(ready);
  expect(fleet.mostWithdrawn).toBe(setup.edges - ready);
});

test.each([
  { how: "crash", beforeMs: BUDGET_MS / 2 },
  { how: "leave", beforeMs: 0 },
  { how: "drain", beforeMs: BUDGET_MS / 5 },
] as const)(
  "an edge does not count towards the ready minimum after its $how",
  ({ how, beforeMs }) => {
    const fleet = new Fleet(THREE);
    fleet[how](0);
    fleet.run(beforeMs);
    fleet.partition((at) => at);
    fleet.run(NOTICED_MS);
    expect(fleet.states.slice(-2)).toEqual(["alone", "alone 503"]);
  },
);

test("when all edges are lagging, all stay ready", () => {
  const fleet = new Fleet(THREE);
  fleet.stallStores(() => true);
  fleet.run(2 * BUDGET_MS);
  expect(fleet.states).toEqual(["behind", "behind", "behind"]);
  expect(fleet.mostWithdrawn).toBe(0);
});

test("a lagging edge withdraws regardless of its ID, and returns before the last fresh edge withdraws", () => {
  const fleet = new Fleet({ edges: 2, workers: 1 });
  fleet.stallStores((at) => at === 0);
  fleet.run(NOTICED_MS);
  expect(fleet.states).toEqual(["behind 503", "fresh"]);
  fleet.partition((at) => Number(at === 1));
  fleet.run(NOTICED_MS);
  expect(fleet.states).toEqual(["behind", "alone 503"]);
  expect(fleet.mostWithdrawn).toBe(1);
});

test("no edge withdraws when all worker hosts die, or when an edge dies afterwards", () => {
  const fleet = new Fleet({ edges: 3, workers: 2 });
  for (const at of [3, 4]) fleet.crash(at);
  fleet.run(NOTICED_MS);
  fleet.crash(0);
  fleet.run(NOTICED_MS);
  expect(fleet.states).toEqual(["alone", "alone"]);
  expect(fleet.mostWithdrawn).toBe(0);
});

test("edges stay fresh when one worker host dies, and when the last one leaves", () => {
  const fleet = new Fleet(THREE);
  fleet.crash(4);
  fleet.run(2 * BUDGET_MS);
  expect(fleet.states).toEqual(ALL_FRESH);
  fleet.leave(3);
  fleet.run(2 * BUDGET_MS);
  expect(fleet.states).toEqual(ALL_FRESH);
});

test("an edge whose only peer dies stays ready", () => {
  const fleet = new Fleet({ edges: 2, workers: 0 });
  fleet.crash(0);
  fleet.run(NOTICED_MS);
  expect(fleet.states).toEqual(["alone"]);
});

test("the only survivor of a simultaneous crash withdraws as isolated, until the isolation limit", () => {
  const fleet = new Fleet({ edges: 2, workers: 1 });
  for (const at of [0, 2]) fleet.crash(at);
  fleet.run(ALONE_LIMIT_MS);
  expect(fleet.states).toEqual(["alone 503"]);
  fleet.run(NOTICED_MS);
  expect(fleet.states).toEqual(["alone"]);
});

test("with an isolation limit of 0, a withdrawn edge returns when the others crash, and stays ready", () => {
  const fleet = new Fleet({ edges: 2, workers: 1, aloneLimitMs: 0 });
  fleet.stallStores((at) => at === 1);
  fleet.run(2 * BUDGET_MS);
  expect(fleet.states).toEqual(["fresh", "behind 503"]);
  for (const at of [0, 2]) fleet.crash(at);
  fleet.run(BUDGET_MS / 2);
  fleet.mostWithdrawn = 0;
  fleet.run(2 * BUDGET_MS);
  expect([fleet.states, fleet.mostWithdrawn]).toEqual([["alone"], 0]);
});

test("under random partitions, stalled stores and loss, one edge is always ready and all recover", () => {
  let withdrawn = 0;
  for (let seed = 1; seed <= SEEDS; seed++) {
    const prng = createPrng(seed);
    const [edges, workers] = [2 + prng.below(4), prng.below(3)];
    const heartbeatLoss = 0.1 * prng.next();
    const fleet = new Fleet({ seed, edges, workers, heartbeatLoss, minReadyPercent: 0 });
    for (let step = 0; step < 8; step++) {
      const groups = prng.pick([1, 2, 100]) ?? 1;
      if (prng.next() < 0.5) fleet.partition(() => prng.below(groups));
      else fleet.stallStores(() => prng.next() < 0.6);
      fleet.run(prng.below(2 * BUDGET_MS));
    }
    fleet.partition(() => 0);
    fleet.stallStores(() => false);
    fleet.run(5 * BUDGET_MS);
    expect(fleet.mostWithdrawn, `seed ${seed}`).toBeLessThan(edges);
    expect(new Set(fleet.states), `seed ${seed}`).toEqual(new Set(["fresh"]));
    withdrawn += fleet.mostWithdrawn;
  }
  expect(withdrawn).toBeGreaterThan(0);
});
