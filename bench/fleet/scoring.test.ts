import { expect, test } from "vitest";
import { addTargets } from "./figures.ts";
import { score, type Situation } from "./scoring.ts";
import { type Machine, placementsOf } from "./topology.ts";
import { type Outcome, planVisits } from "./traffic.ts";

/** App 3 runs in ams and iad. */
const MACHINE: Machine = { ...placementsOf(3)[0]!, id: "old", port: 1 };
const CRASH: Situation = {
  affected: [MACHINE],
  canServe: ({ app, host }) => app !== MACHINE.app || host !== MACHINE.host,
};
const WINDOW_MS = 10_000;

test("a stack that fails over within the margin has recovered immediately", () => {
  expect(score([outcome({ latencyMs: 660 })], CRASH, WINDOW_MS)).toMatchObject({
    failed: 0,
    nearestPercent: 100,
    recoveryMs: 0,
    hasRecovered: true,
  });
});

test("recovery lasts until the last slow request ends, even if it began before the fault", () => {
  const outcomes = [
    outcome({ dueMs: -9_000, latencyMs: 8_000 }),
    outcome({ dueMs: -10, latencyMs: 5_010 }),
    outcome({ dueMs: 1_000, latencyMs: 661 }),
  ];
  expect(score(outcomes, CRASH, WINDOW_MS)).toMatchObject({ recoveryMs: 5_000, p99Ms: 5_010 });
});

test("reads and writes recover separately, and the stack has recovered when both have", () => {
  const outcomes = [
    outcome({ dueMs: 100, latencyMs: 900 }),
    outcome({ method: "POST", dueMs: 9_500, latencyMs: 10, failure: "status 502" }),
  ];
  expect(score(outcomes, CRASH, WINDOW_MS)).toMatchObject({
    reads: { recoveryMs: 1_000, hasRecovered: true },
    writes: { recoveryMs: 9_510, hasRecovered: false },
    recoveryMs: 9_510,
    hasRecovered: false,
  });
});

test("a quick failure counts as a timeout in the latency, and not as served from the nearest region", () => {
  const outcomes = [outcome({}), outcome({ method: "POST", failure: "status 502", latencyMs: 1 })];
  expect(score(outcomes, CRASH, WINDOW_MS)).toMatchObject({
    failed: 1,
    failures: { "POST status 502": 1 },
    p99Ms: 10_000,
    nearestPercent: 50,
  });
});

test("an unaffected app's failure is counted, and changes no other figure", () => {
  const outcomes = [outcome({}), outcome({ app: 4, failure: "timeout" })];
  expect(score(outcomes, CRASH, WINDOW_MS)).toMatchObject({ failed: 1, p99Ms: 100, recoveryMs: 0 });
});

test("a request that no machine could have served is not counted", () => {
  const situation = { affected: [MACHINE], canServe: () => false };
  expect(score([outcome({ failure: "timeout" })], situation, WINDOW_MS).failed).toBe(0);
});

test("a deploy has not recovered if an old machine responds at the end of the window", () => {
  const deploy = { affected: [MACHINE], outdated: [MACHINE] };
  const hasRecovered = (dueMs: number): boolean =>
    score([outcome({ dueMs, machine: "old" })], deploy, WINDOW_MS).hasRecovered;
  expect([hasRecovered(8_900), hasRecovered(9_000)]).toEqual([true, false]);
  expect(score([outcome({})], deploy, WINDOW_MS).nearestPercent).toBe(0);
});

test("each target compares Patina with the rival that is better in that figure", () => {
  const sample: Record<string, number> = {
    "crash relay failed": 2,
    "crash traefik failed": 1,
    "crash haproxy failed": 5,
    "crash relay recovery": 1,
    "crash traefik recovery": 9,
    "crash haproxy recovery": 3,
    "slow relay failed": 0,
  };
  addTargets(sample);
  expect(Object.entries(sample).filter(([name]) => name.includes("excess"))).toEqual([
    ["crash excess failed", 1],
    ["crash excess recovery", -2],
  ]);
});

test("the same seed plans the same requests, at 100 per second and region", () => {
  const plan = (seed: number) => planVisits({ seed, apps: 1_000, fromMs: 0, untilMs: 999 });
  expect(plan(1)).toEqual(plan(1));
  expect(plan(1)).not.toEqual(plan(2));
  expect(plan(1).filter(({ from }) => from === "sin")).toHaveLength(100);
});

/** Returns a request to the edge in ams that iad served. */
function outcome(changes: Partial<Outcome> & { readonly machine?: string }): Outcome {
  const visit = { dueMs: 0, from: "ams", app: 3, method: "GET", latencyMs: 100 };
  return { ...visit, failure: null, machine: "new", region: "iad", ...changes } as Outcome;
}
