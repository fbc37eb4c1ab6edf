/**
 * Simulates the default preset with worldwide latencies, to check that dead hosts are detected
 * quickly and without false positives.
 */
import { describe, expect, test } from "vitest";
import { IS_FULL, roundsOf } from "#tests/support/rounds.ts";
import { corrosionPreset, type SwimConfig, wanPreset } from "./config.ts";
import { createWan, falselyAccused, timeCrashes } from "./wan-fixture.ts";

const SEEDS = roundsOf("PATINA_HEARTBEAT_SEEDS", { usual: 1, full: 10 });

describe.each(Array.from({ length: SEEDS }, (_, at) => at + 1))("seed %i", (seed) => {
  test.each([3, IS_FULL ? 300 : 50])(
    "99 %% of %i replicas detect a dead host within 10 s",
    (size) => {
      const net = createWan(seed, size);
      net.lossShare = 0.01;
      expect(timeCrashes(net, [seed % size])[0]).toBeLessThan(10_000);
      expect(falselyAccused(net)).toEqual([]);
    },
  );

  test("two dead hosts that monitored each other are detected within 10 s", () => {
    const net = createWan(seed, 30);
    expect(Math.max(...timeCrashes(net, [29, 0]))).toBeLessThan(10_000);
  });

  test("three adjacent dead hosts are detected within 20 s", () => {
    const net = createWan(seed, 30);
    expect(Math.max(...timeCrashes(net, [3, 4, 5]))).toBeLessThan(20_000);
  });

  test("4 s pauses do not get any replica marked down", () => {
    const net = createWan(seed, 10);
    for (const { index } of net.living) {
      net.pause(index, 4_000);
      net.runFor(7_300);
    }
    expect(falselyAccused(net)).toEqual([]);
  });

  test("a simultaneous pause of all replicas does not get any of them marked down", () => {
    const net = createWan(seed, 10);
    for (const { index } of net.living) net.pause(index, 20_000 + 200 * index);
    net.runFor(40_000);
    expect(falselyAccused(net)).toEqual([]);
  });

  test("a replica that pauses for 15 s is marked down, and rejoins within 5 s", () => {
    const net = createWan(seed, 10);
    net.pause(3, 15_000);
    net.runFor(20_000);
    expect(falselyAccused(net)).toEqual([3]);
    expect(net.incompleteViews()).toEqual([]);
  });

  test("20 % packet loss does not get any replica marked down", () => {
    const net = createWan(seed, 30);
    net.lossShare = 0.2;
    net.runFor(40_000);
    expect(net.packetsLost).toBeGreaterThan(200);
    expect(falselyAccused(net)).toEqual([]);
  });

  test("a broken path between two neighbours does not get either marked down", () => {
    const net = createWan(seed, 10);
    net.delayMs = (source, target) => (source + target === 1 ? Infinity : 50);
    net.runFor(60_000);
    expect(net.packetsLost).toBeGreaterThan(20);
    expect(falselyAccused(net)).toEqual([]);
  });

  test("a replica that reads every packet 9 s late marks no member down and is not marked down", () => {
    const net = createWan(seed, 10);
    net.replica(7).lagMs = 9_000;
    net.runFor(120_000);
    expect(net.replica(7).swim.stats.probesFailed).toBeGreaterThan(0);
    expect(falselyAccused(net)).toEqual([]);
  });

  test.each([
    [1, [0]],
    [2, [0, 1]],
    [3, []],
  ])(
    "when %i of 6 replicas are partitioned for 20 s, only a majority side marks members down",
    (count, accused) => {
      const net = createWan(seed, 6);
      net.cut = (index) => index < count;
      net.runFor(20_000);
      expect(falselyAccused(net)).toEqual(accused);
      net.cut = () => true;
      net.runFor(60_000);
      expect(net.incompleteViews()).toEqual([]);
    },
  );

  test("an unannounced restart is detected as a new identity and not as a failure", () => {
    const net = createWan(seed, 10);
    net.crash(7);
    net.start(7, []);
    net.runFor(30_000);
    expect(net.replica(6).swim.members.map(({ actor }) => actor)).toContainEqual(
      net.replica(7).swim.self,
    );
    expect(net.eventsOf(6, "renamed")).toHaveLength(1);
    expect(falselyAccused(net)).toEqual([]);
  });
});

test("heartbeats cost each replica at most one ping and one ack every 3 s", () => {
  const packetsAtRest = (config: SwimConfig): number => {
    const net = createWan(1, 20, config);
    const before = net.packetsSent;
    net.runFor(30_000);
    return (net.packetsSent - before) / 20;
  };
  expect(packetsAtRest(wanPreset) - packetsAtRest(corrosionPreset)).toBeLessThanOrEqual(20);
});
