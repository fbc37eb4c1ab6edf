/** Tests sync, with and without broadcasts. */
import { describe, expect, test } from "vitest";
import { IS_FULL } from "#tests/support/rounds.ts";
import { BRAKE_DEFAULTS } from "../core/brake/brake.ts";
import { startStory } from "./scenarios.ts";
import { drawSetup, type SimulationSetup } from "./setup.ts";
import type { SimReplica } from "./sim-replica.ts";
import { runSimulation, type SimulationResult } from "./simulation.ts";

describe("sync without reliable broadcasts", () => {
  test("delivers every change when all broadcasts are lost", () => {
    for (let seed = 1001; seed <= (IS_FULL ? 1030 : 1004); seed += 1) {
      const drawn = drawSmall(seed);
      const setup = { ...drawn, network: { ...drawn.network, uniLoss: 1 } };
      expect(check(setup).marks).toContain("client: done");
    }
  });

  test("completes although streams break repeatedly", () => {
    for (let seed = 2001; seed <= (IS_FULL ? 2020 : 2004); seed += 1) {
      const drawn = drawSmall(seed);
      const setup = { ...drawn, network: { ...drawn.network, uniLoss: 0.7, streamBreak: 0.2 } };
      expect(check(setup).marks).toContain("client: broken");
    }
  });
});

describe("a replica that starts empty", () => {
  const versions = IS_FULL ? 20_000 : 6_000;

  test(`fetches ${versions} versions in one round from several servers, each version once`, () => {
    const { newcomer, servers, tookMs } = catchUp({ versions, seed: 5 });
    const stats = newcomer.core?.syncClient.stats;
    expect(stats).toMatchObject({ versionsRequested: versions, versionsReceived: versions });
    expect(stats?.changesetsDropped).toBe(0);
    const served = servers.filter((each) => (each.core?.syncServer.stats.changesetsSent ?? 0) > 0);
    expect(served.length).toBeGreaterThan(1);
    // Merging takes 100 us per version, which is the lower bound.
    expect(tookMs).toBeLessThan(versions * 0.1 + 1_500);
  });
});

function drawSmall(seed: number): SimulationSetup {
  const drawn = drawSetup(seed);
  // Broadcasts are irrelevant here, so use the default write rate limit.
  const traits = { ...drawn.traits, brake: BRAKE_DEFAULTS };
  return { ...drawn, traits, replicas: Math.min(drawn.replicas, 6) };
}

/** Runs a setup. A failure prints the setup, so that it can be reproduced. */
function check(setup: SimulationSetup): SimulationResult {
  const result = runSimulation(setup);
  expect(result.failures, JSON.stringify(setup)).toEqual([]);
  return result;
}

/**
 * Starts three replicas that have one actor's versions, and times an empty fourth as it catches up.
 */
function catchUp(of: { versions: number; seed: number }): {
  newcomer: SimReplica;
  servers: SimReplica[];
  tookMs: number;
} {
  const world = startStory({
    seed: of.seed,
    replicas: 3,
    hasLatecomer: true,
    network: { latencyMs: { min: 20, max: 60 } },
    traits: { storeMs: 1 },
  });
  const { queue } = world;
  const [first, second, third, newcomer] = world.replicas as [
    SimReplica,
    SimReplica,
    SimReplica,
    SimReplica,
  ];
  const servers = [first, second, third];
  for (const server of servers) server.crash();
  for (let at = 0; at < of.versions; at += 1) {
    const pk = new Uint8Array([1, 17, at & 255, at >> 8]);
    const commit = first.store.transact([{ table: "t", pk, columns: { v: "x" } }], 1n);
    for (const other of [second, third]) other.store.apply(commit?.changesets ?? []);
  }
  for (const server of servers) server.start();
  queue.runUntil(queue.nowMs + 5_000);
  newcomer.start();
  const startedMs = queue.nowMs;
  const isDone = (): boolean =>
    newcomer.core?.bookkeeping.head(first.actorId) === of.versions &&
    !newcomer.core.bookkeeping.isLacking();
  while (!isDone() && queue.nowMs < startedMs + 60_000) queue.runUntil(queue.nowMs + 50);
  return { newcomer, servers, tookMs: queue.nowMs - startedMs };
}
