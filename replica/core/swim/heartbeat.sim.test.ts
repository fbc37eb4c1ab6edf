/** The default timing around the globe: dead hosts are found soon, and no others. */
import { describe, expect, test } from "vitest";
import { IS_FULL, roundsOf } from "../../../tests/rounds.ts";
import { corrosionPreset, type SwimConfig, wanPreset } from "./config.ts";
import { createWan, falselyAccused, timeCrashes } from "./wan-fixture.ts";

const SEEDS = roundsOf("PATINA_HEARTBEAT_SEEDS", { usual: 1, full: 10 });

describe.each(Array.from({ length: SEEDS }, (_, at) => at + 1))("seed %i", (seed) => {
  test.each([3, IS_FULL ? 300 : 50])("99 %% of %i know a dead host within 10 s", (size) => {
    const net = createWan(seed, size);
    net.lossShare = 0.01;
    expect(timeCrashes(net, [seed % size])[0]).toBeLessThan(10_000);
    expect(falselyAccused(net)).toEqual([]);
  });

  test("two dead hosts that monitored each other are known within 10 s", () => {
    const net = createWan(seed, 30);
    expect(Math.max(...timeCrashes(net, [29, 0]))).toBeLessThan(10_000);
  });

  test("a dead host between two others is known within 20 s", () => {
    const net = createWan(seed, 30);
    expect(Math.max(...timeCrashes(net, [3, 4, 5]))).toBeLessThan(20_000);
  });

  test("pauses of 4 s have nobody held down", () => {
    const net = createWan(seed, 10);
    for (const { index } of net.living) {
      net.pause(index, 4_000);
      net.runFor(7_300);
    }
    expect(falselyAccused(net)).toEqual([]);
  });

  test("a pause of all replicas together has nobody held down", () => {
    const net = createWan(seed, 10);
    for (const { index } of net.living) net.pause(index, 20_000 + 200 * index);
    net.runFor(40_000);
    expect(falselyAccused(net)).toEqual([]);
  });

  test("a replica that pauses for 15 s is held down, and is back 5 s later", () => {
    const net = createWan(seed, 10);
    net.pause(3, 15_000);
    net.runFor(20_000);
    expect(falselyAccused(net)).toEqual([3]);
    expect(net.incompleteViews()).toEqual([]);
  });

  test("20 % loss has nobody held down", () => {
    const net = createWan(seed, 30);
    net.lossShare = 0.2;
    net.runFor(40_000);
    expect(net.packetsLost).toBeGreaterThan(200);
    expect(falselyAccused(net)).toEqual([]);
  });

  test("a broken path between two that monitor each other has neither held down", () => {
    const net = createWan(seed, 10);
    net.delayMs = (source, target) => (source + target === 1 ? Infinity : 50);
    net.runFor(60_000);
    expect(net.packetsLost).toBeGreaterThan(20);
    expect(falselyAccused(net)).toEqual([]);
  });

  test("a replica that reads every packet 9 s late holds nobody down, and is not held down", () => {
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
  ])("when %i of 6 are cut off for 20 s only a majority holds anybody down", (count, accused) => {
    const net = createWan(seed, 6);
    net.cut = (index) => index < count;
    net.runFor(20_000);
    expect(falselyAccused(net)).toEqual(accused);
    net.cut = () => true;
    net.runFor(60_000);
    expect(net.incompleteViews()).toEqual([]);
  });

  test("a restart that nobody is told of is found out, and not taken for a death", () => {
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

test("heartbeats cost a replica at most one ping and one ack in 3 s", () => {
  const packetsAtRest = (config: SwimConfig): number => {
    const net = createWan(1, 20, config);
    const before = net.packetsSent;
    net.runFor(30_000);
    return (net.packetsSent - before) / 20;
  };
  expect(packetsAtRest(wanPreset) - packetsAtRest(corrosionPreset)).toBeLessThanOrEqual(20);
});
