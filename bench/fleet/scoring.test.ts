import { expect, test } from "vitest";
import { addTargets } from "./figures.ts";
import { FAIR_SHARE_LIMIT_MS, score, type Situation, timeToFairShareMs } from "./scoring.ts";
import { type Machine, placementsOf, range } from "./topology.ts";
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

test("slow requests count within the window, and failures also after it", () => {
  const outcomes = [
    outcome({ latencyMs: 660 }),
    outcome({ dueMs: WINDOW_MS - 1, latencyMs: 661 }),
    outcome({ dueMs: WINDOW_MS, latencyMs: 5_000 }),
    outcome({ dueMs: WINDOW_MS, failure: "timeout" }),
  ];
  expect(score(outcomes, CRASH, WINDOW_MS)).toMatchObject({ slow: 1, failed: 1, p99Ms: 661 });
});

test("a healed machine's fair share starts when it serves about every second request, not at a retest", () => {
  const outcomes = range(200).map((at) => {
    const isServed = at < 50 || at === 60 || at === 75 || (at >= 100 && at % 2 === 0);
    return outcome({ dueMs: 100 * at, machine: isServed ? "old" : "new" });
  });
  expect(timeToFairShareMs(outcomes, [MACHINE], 5_000)).toBe(5_000);
});

test("the time to a fair share is at its limit if one healed machine keeps a small share", () => {
  const other = { ...MACHINE, id: "new" };
  const outcomes = range(200).map((at) => outcome({ dueMs: at, machine: at % 3 ? "new" : "old" }));
  expect(timeToFairShareMs(outcomes, [other], 0)).toBe(1);
  expect(timeToFairShareMs(outcomes, [other, MACHINE], 0)).toBe(FAIR_SHARE_LIMIT_MS);
});

test("the targets for slow machines compare with HAProxy and with a fixed time", () => {
  const sample: Record<string, number> = {
    "slow relay slow": 30,
    "slow traefik slow": 5,
    "slow haproxy slow": 20,
    "slow relay fair share": 8,
  };
  addTargets(sample);
  expect(sample).toMatchObject({ "slow excess slow": 10, "slow excess fair share": 8 });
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
