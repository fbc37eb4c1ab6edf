/** Runs the production picker on a sample of the generated scenarios, and on variations of one of them. */
import { expect, test } from "vitest";
import { roundsOf } from "#tests/support/rounds.ts";
import { percentile } from "../../support/measure.ts";
import { compareOnSeed, geometricMean } from "./random-bench.ts";
import { type RandomResult, runRandom } from "./random-run.ts";
import { drawScenario, type RandomScenario } from "./random-scenario.ts";
import { patina } from "./virtual-edge.ts";
import { leastConnections } from "./virtual-run.ts";

const SEEDS = roundsOf("PATINA_BALANCE_RANDOM_SEEDS", { usual: 25, full: 200 });
const LOCAL = leastConnections(({ region }) => region === "local");

test("the picker keeps up with least-requests on generated scenarios", { timeout: 600_000 }, () => {
  const ratios = Array.from({ length: SEEDS }, (_, at) => compareOnSeed(at + 1));
  const overLocal = ratios.filter(({ toLocal }) => toLocal > 1.2);
  const overBest = ratios.filter(({ toBest }) => toBest > 2);
  expect(overLocal.length).toBeLessThanOrEqual(Math.ceil(0.01 * SEEDS));
  expect(overBest.length).toBeLessThanOrEqual(Math.ceil(0.02 * SEEDS));
  expect(geometricMean(ratios.map(({ toBest }) => toBest))).toBeLessThanOrEqual(1.07);
});

test.each([
  ["a slower release whose paths differ in latency", 2_987],
  ["a slow machine of an app with long polls", 1_737],
  ["streams on machines of different sizes", 1_587],
])("the picker takes less than twice as long as least-requests with %s", (_, seed) => {
  expect(compareOnSeed(seed).toBest).toBeLessThan(2);
});

test("an app that has become much faster does not overflow because of its earlier latency", () => {
  expect(compareOnSeed(1_002).toLocal).toBeLessThan(1.1);
});

test("a seed always generates the same scenario", () => {
  expect(drawScenario(7)).toEqual(drawScenario(7));
  expect(drawScenario(7)).not.toEqual(drawScenario(8));
});

test.each([
  { edges: 1, distribution: "constant" },
  { edges: 1, distribution: "exponential" },
  { edges: 20, distribution: "constant" },
] as const)(
  "a lasting overflow less than doubles a healthy region's own latency: %j",
  (changes) => {
    const scenario: RandomScenario = {
      ...twoRegions({ workers: 8, meanMs: 200, load: 0.4, ownLoad: 0.5 }),
      ...changes,
      event: { kind: "spike", load: 2.25, durationMs: Infinity },
      endMs: 300_000,
    };
    const { visitors, remoteVisitors } = runRandom(scenario, patina(), 1);
    const usual = runRandom(scenario, LOCAL, 1).remoteVisitors;
    expect(medianMs(remoteVisitors.slice(-1_000))).toBeLessThan(2 * medianMs(usual));
    expect(remoteShare(visitors)).toBeGreaterThan(0.1);
  },
);

test.each([
  { durationMs: 1_000, returnMs: 3_000, slowMax: 5 },
  { durationMs: 60_000, returnMs: 15_000, slowMax: 15 },
])("a machine that was slow has its share again soon after it heals: %j", (limits) => {
  const { durationMs, returnMs, slowMax } = limits;
  const base = twoRegions({ workers: 32, meanMs: 20, load: 0.02, ownLoad: 0 });
  const fromMs = base.eventMs + durationMs + returnMs;
  const scenario: RandomScenario = {
    ...base,
    machines: ["healed", "other"].map((name) => Object.assign({}, base.machines[0], { name })),
    distribution: "constant",
    event: { kind: "slowdown", factor: 50, durationMs },
    endMs: fromMs + 2_000,
  };
  const { visitors } = runRandom(scenario, patina(), 1);
  const slow = visitors.filter(({ latencyMs }) => latencyMs > 500);
  expect(slow.length).toBeGreaterThan(0);
  expect(slow.length).toBeLessThanOrEqual(slowMax);
  const last = visitors.filter(({ arrival }) => arrival.atMs >= fromMs);
  const served = last.filter(({ machine }) => machine.name === "healed");
  expect(served.length / last.length).toBeGreaterThan(0.4);
});

test("a small machine's short queues overflow if the work takes much longer than the trip", () => {
  const scenario = twoRegions({ workers: 1, meanMs: 500, load: 0.7, ownLoad: 0 });
  const ours = runRandom(scenario, patina(), 1).visitors;
  expect(medianMs(ours)).toBeLessThan(0.6 * medianMs(runRandom(scenario, LOCAL, 1).visitors));
});

test("long requests stay local if the machine has spare workers", () => {
  const scenario = twoRegions({ workers: 32, meanMs: 1_000, load: 0.3, ownLoad: 0 });
  expect(remoteShare(runRandom(scenario, patina(), 1).visitors)).toBeLessThan(0.03);
});

/** Describes an app with one machine in each of two regions, which are 30 ms apart. */
function twoRegions(
  app: Readonly<Record<"workers" | "meanMs" | "load" | "ownLoad", number>>,
): RandomScenario {
  const { workers, meanMs, load, ownLoad } = app;
  return {
    machines: [
      { name: "near", region: "local", rttMs: 0.3, workers, ownLoad: 0 },
      { name: "far", region: "remote", rttMs: 30, workers, ownLoad },
    ],
    edges: 1,
    hasClusterPerRegion: false,
    load,
    meanMs,
    distribution: "exponential",
    paths: [{ kind: "plain", name: "page", share: 1, method: "GET", meanMs, shape: 1 }],
    requestsPerSecond: (1_000 * load * workers) / meanMs,
    burstMax: 1,
    clientTimeoutMs: 15_000,
    eventMs: 30_000,
    endMs: 600_000,
    event: { kind: "none" },
  };
}

function medianMs(results: readonly RandomResult[]): number {
  return percentile(
    results.map(({ latencyMs }) => latencyMs),
    0.5,
  );
}

function remoteShare(results: readonly RandomResult[]): number {
  return results.filter(({ machine }) => machine.region === "remote").length / results.length;
}
