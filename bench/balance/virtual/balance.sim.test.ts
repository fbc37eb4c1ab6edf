/** Runs the production picker on the benchmark's scenarios in virtual time, beside models of the rivals. */
import { describe, expect, test } from "vitest";
import { roundsOf } from "#tests/support/rounds.ts";
import { percentile } from "../../support/measure.ts";
import type { Endpoint, Phase, Scenario } from "../scenario.ts";
import { SCENARIOS } from "../scenarios.ts";
import { patina } from "./virtual-edge.ts";
import { leastConnections, runVirtually, type VirtualResult } from "./virtual-run.ts";

type Results = readonly VirtualResult[];

const ROUNDS = roundsOf("PATINA_BALANCE_SEEDS", { usual: 1, full: 5 });
const LOCAL = leastConnections(({ region }) => region === "local");
const GLOBAL = leastConnections(() => true);

describe.each(Array.from({ length: ROUNDS }, (_, at) => at + 1))("with seed %i", (seed) => {
  const run = (name: string, changes: Partial<Scenario> = {}, balancer = patina()): Results =>
    runVirtually({ ...scenarioOf(name), ...changes }, balancer, seed);

  test.each(SCENARIOS)("the picker meets the targets of the scenario $name", (scenario) => {
    const { name, latencyTarget, machines } = scenario;
    const [ours, local, global] = [run(name), run(name, {}, LOCAL), run(name, {}, GLOBAL)];
    // A rival that detects a broken machine immediately fails no request.
    const isBroken = machines.some(({ fault }) => fault?.kind === "hang" || fault?.kind === "fail");
    const fewestFailed = isBroken ? 0 : Math.min(failedShare(local), failedShare(global));
    expect(failedShare(ours)).toBeLessThanOrEqual(fewestFailed + 0.01);
    for (const endpoint of scenario.endpoints.filter((one) => !one.shouldBypassQueue)) {
      const [localMs, globalMs] = [p99Ms(local, endpoint), p99Ms(global, endpoint)];
      const limitsMs = {
        spike: Math.min(0.1 * localMs, 2 * globalMs),
        "slow-machine": 0.6 * Math.min(localMs, globalMs),
        parity: 1.2 * localMs,
      };
      expect(p99Ms(ours, endpoint)).toBeLessThanOrEqual(limitsMs[latencyTarget]);
    }
    expect(localShare(ours)).toBeGreaterThanOrEqual(scenario.shouldStayLocal ? 0.95 : 0.6);
  });

  test.each(["spike", "spike-clusters"])(
    "overflow is steady and ends with the load in %s",
    (name) => {
      const results = run(name);
      for (let second = 22; second < 50; second += 2) {
        const share = localShare(between(results, second, second + 2));
        expect(Math.abs(share - 2 / 3)).toBeLessThan(0.2);
      }
      expect(localShare(between(results, 53, 60))).toBe(1);
    },
  );

  test.each([{ mayOverflow: false }, { config: { outliers: { latency_factor: 0 } } }])(
    "a spike stays in its region with %j",
    (options) => expect(localShare(run("spike", {}, patina(options)))).toBe(1),
  );

  test("a slow machine keeps the share that its load allows with a latency factor of 0", () => {
    const results = run("slow", {}, patina({ config: { outliers: { latency_factor: 0 } } }));
    expect(shareOf(results, ({ machine }) => machine.name === "a")).toBeGreaterThan(0.1);
  });

  test.each<[string, Scenario["phases"]]>([
    ["is the first traffic that the edge sees", [phase(0, 1), phase(20, 150)]],
    ["grows slowly", [phase(20, 40), ...[80, 90, 100, 110, 120].map((rate) => phase(20, rate))]],
  ])("an overload that %s overflows", (_, phases) => {
    expect(p99Ms(run("spike", { phases }))).toBeLessThan(450);
  });

  test.each([30_000, 2_000])(
    "a load that exceeds all regions does not overload the remote one, if clients wait for %i ms",
    (clientTimeoutMs) => {
      const results = run("spike", { clientTimeoutMs, phases: [phase(20, 40), phase(10, 500)] });
      const remote = results.filter(({ machine }) => machine.region === "remote");
      expect(remote.length).toBeGreaterThan(1_500);
      expect(failedShare(remote)).toBe(0);
      expect(p99Ms(remote)).toBeLessThan(750);
    },
  );

  test("a hung region overflows long before its requests time out", () => {
    const machines = scenarioOf("spike").machines.map((one) =>
      one.region === "local" ? { ...one, fault: { kind: "hang" } as const } : one,
    );
    const results = run("spike", { machines, phases: [phase(20, 40), phase(25, 40)] });
    expect(failedShare(results)).toBeLessThan(0.08);
  });

  test("a spike overflows soon after a start, although each request has another path", () => {
    const endpoints = Array.from({ length: 676 }, (_, at) => ({
      ...scenarioOf("spike").endpoints[0]!,
      name: `blog/${String.fromCodePoint(97 + (at % 26), 97 + Math.floor(at / 26))}`,
      share: 1 / 676,
    }));
    expect(p99Ms(run("spike", { endpoints, phases: [phase(2, 40), phase(20, 150)] }))).toBeLessThan(
      600,
    );
  });

  test("fast and slow requests to the same path stay local", () => {
    const endpoints = scenarioOf("mixed").endpoints.map((one) => ({ ...one, name: "graphql" }));
    expect(localShare(run("mixed", { endpoints }))).toBeGreaterThan(0.99);
  });

  test("at one request per second, a slow machine gets less than with least connections", () => {
    const results = run("slow", { phases: [phase(60, 1), phase(600, 1)] });
    expect(shareOf(results, ({ machine }) => machine.name === "a")).toBeLessThan(0.25);
    expect(localShare(results)).toBe(1);
  });

  test("100 edges, which each see little of a spike, still shorten its queue", () => {
    const changes = { edges: 100 };
    expect(p99Ms(run("spike", changes))).toBeLessThan(p99Ms(run("spike", changes, LOCAL)) / 3);
  });

  test("3,000 machines with one worker each queue few requests at half of their capacity", () => {
    const { machines, endpoints } = scenarioOf("zones");
    const results = run("zones", {
      machines: Array.from({ length: 3_000 }, (_, at) => ({
        ...machines[at % 3]!,
        name: `m${at}`,
        workers: 1,
      })),
      endpoints: [{ ...endpoints[0]!, meanMs: 500 }],
      phases: [phase(2, 3_000), phase(4, 3_000)],
    });
    expect(shareOf(results, (one) => one.latencyMs > one.arrival.serviceMs + 5)).toBeLessThan(0.03);
  });
});

function scenarioOf(name: string): Scenario {
  return SCENARIOS.find((one) => one.name === name)!;
}

function phase(seconds: number, requestsPerSecond: number): Phase {
  return { durationMs: seconds * 1_000, requestsPerSecond };
}

function between(results: Results, fromSecond: number, toSecond: number): Results {
  return results.filter(
    ({ arrival: { atMs } }) => atMs >= fromSecond * 1_000 && atMs < toSecond * 1_000,
  );
}

function p99Ms(results: Results, endpoint?: Endpoint): number {
  const counted = results.filter(
    (one) => one.isSuccess && (!endpoint || one.arrival.endpoint === endpoint),
  );
  return percentile(
    counted.map(({ latencyMs }) => latencyMs),
    0.99,
  );
}

function failedShare(results: Results): number {
  return shareOf(results, ({ isSuccess }) => !isSuccess);
}

function localShare(results: Results): number {
  return shareOf(results, ({ machine }) => machine.region === "local");
}

function shareOf(results: Results, matches: (result: VirtualResult) => boolean): number {
  return results.filter(matches).length / results.length;
}
