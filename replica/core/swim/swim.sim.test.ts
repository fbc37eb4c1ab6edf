import { describe, expect, test } from "vitest";
import { IS_FULL } from "#tests/support/rounds.ts";
import { corrosionPreset, lanPreset, type SwimConfig } from "./config.ts";
import { Network } from "./network-fixture.ts";

/**
 * Simulates entire clusters in virtual time, on a seeded network with delay, loss and partitions.
 * Joining, failure detection, restarts and recovery from false positives must complete within the
 * stated times for any seed.
 */
const SEEDS = IS_FULL ? [1, 2, 3] : [1];
const SIZE = 30;

describe.each(SEEDS)("seed %i", (seed) => {
  test("30 replicas with one bootstrap address discover each other within 10 s", () => {
    const net = new Network(seed, lanPreset);
    net.startAll(SIZE);
    net.runFor(10_000);
    expect(net.incompleteViews()).toEqual([]);
    expect(net.countEvents("memberDown")).toBe(0);
  });

  test("all replicas detect a crash within 15 s, and no other replica is marked down", () => {
    const net = new Network(seed, lanPreset);
    net.startAll(SIZE);
    net.runFor(10_000);
    const crashed = net.crash(7);
    net.runFor(15_000);
    for (const replica of net.living) {
      expect(replica.swim.memberById(crashed.id)?.state).toBe("down");
    }
    const down = net.events.filter(({ event }) => event.kind === "memberDown");
    expect(down).toHaveLength(SIZE - 1);
    expect(new Set(down.map(({ event }) => "actor" in event && event.actor.id))).toEqual(
      new Set([crashed.id]),
    );
    expect(net.countEvents("identityRenewed")).toBe(0);
  });

  test("after a quick restart, all replicas know the new identity within 5 s", () => {
    const net = new Network(seed, lanPreset);
    net.startAll(SIZE);
    net.runFor(10_000);
    const before = net.crash(7);
    net.runFor(200);
    net.start(7);
    net.runFor(5_000);
    const after = net.replica(7).swim.self;
    expect(after.ts > before.ts).toBe(true);
    for (const replica of net.living.filter(({ swim }) => swim.self.id !== before.id)) {
      expect(replica.swim.memberById(before.id)?.actor).toEqual(after);
      expect(net.eventsOf(replica.index, "renamed")).toContainEqual(
        expect.objectContaining({ before, after }),
      );
    }
    expect(net.incompleteViews()).toEqual([]);
  });

  test("an unannounced restart is detected after a failed probe", () => {
    const net = new Network(seed, lanPreset);
    net.startAll(SIZE);
    net.runFor(10_000);
    net.crash(7);
    // Without a bootstrap address, the replica can only be found by the others.
    net.start(7, []);
    net.runFor(12_000);
    expect(net.incompleteViews()).toEqual([]);
  });

  test("with 20 % loss, every false suspicion is refuted or followed by a rejoin", () => {
    const net = new Network(seed, lanPreset);
    net.startAll(SIZE);
    net.runFor(10_000);
    net.lossShare = 0.2;
    net.runFor(40_000);
    expect(net.packetsLost).toBeGreaterThan(1_000);
    expect(net.countEvents("memberSuspect")).toBeGreaterThan(0);
    expect(net.countEvents("refuted")).toBeGreaterThan(0);
    net.lossShare = 0;
    net.runFor(20_000);
    expect(net.incompleteViews()).toEqual([]);
  });

  test("two halves that marked each other down merge within 60 s after the partition heals", () => {
    const net = new Network(seed, lanPreset);
    net.startAll(10);
    net.runFor(10_000);
    net.cut = (index) => index < 5;
    net.runFor(30_000);
    for (const replica of net.living) expect(replica.swim.members).toHaveLength(4);
    net.cut = () => true;
    net.runFor(60_000);
    expect(net.incompleteViews()).toEqual([]);
  });

  test("a replica that stalls for 4 s suspects no member and keeps its identity", () => {
    const net = new Network(seed, lanPreset);
    net.startAll(10);
    net.runFor(10_000);
    net.pause(3, 4_000);
    net.runFor(30_000);
    const { swim } = net.replica(3);
    expect(swim.stats.oversleeps).toBeGreaterThan(0);
    expect(net.eventsOf(3, "memberSuspect")).toEqual([]);
    expect(net.countEvents("memberDown")).toBe(0);
    expect(net.incompleteViews()).toEqual([]);
  });

  test("a replica that leaves is marked down everywhere within 2 s, without being suspected", () => {
    const net = new Network(seed, lanPreset);
    net.startAll(SIZE);
    net.runFor(10_000);
    const gone = net.replica(7).swim.self;
    net.leave(7);
    net.runFor(2_000);
    for (const replica of net.living) {
      expect(replica.swim.memberById(gone.id)?.state).toBe("down");
    }
    expect(net.countEvents("memberSuspect")).toBe(0);
  });
});

describe.each(SEEDS)("seed %i, one of 30 replicas reads every packet 9 s late", (seed) => {
  /** Runs the scenario and collects the false down events for the 29 healthy replicas. */
  const run = (config: SwimConfig, forMs: number) => {
    const net = new Network(seed, config);
    net.startAll(SIZE);
    net.runFor(10_000);
    const late = net.replica(7);
    late.lagMs = 9_000;
    net.runFor(forMs);
    const falseDowns = net.events.filter(
      ({ event }) => event.kind === "memberDown" && event.actor.id !== late.swim.self.id,
    );
    return { net, late, falseDowns };
  };

  test("no healthy replica is marked down", () => {
    const { net, late, falseDowns } = run(lanPreset, 120_000);
    expect(falseDowns).toEqual([]);
    expect(late.swim.awareness).toBe(lanPreset.awarenessMax);
    late.lagMs = 0;
    net.runFor(120_000);
    expect(net.incompleteViews()).toEqual([]);
    expect(late.swim.awareness).toBeLessThan(3);
  });

  test("without the local health multiplier, healthy replicas are marked down", () => {
    const { falseDowns } = run({ ...lanPreset, awarenessMax: 0 }, 30_000);
    expect(falseDowns.length).toBeGreaterThan(0);
  });
});

test("a replica whose clock went back by an hour rejoins within 10 s of its restart", () => {
  const net = new Network(5, lanPreset);
  net.startAll(10);
  net.runFor(10_000);
  const before = net.crash(4);
  net.clockOffsetMs = -3_600_000;
  net.start(4);
  net.runFor(10_000);
  expect(net.replica(4).swim.self.ts > before.ts).toBe(true);
  expect(net.incompleteViews()).toEqual([]);
});

test("two replicas with the same ID alternate identities without flooding the network", () => {
  const net = new Network(6, lanPreset);
  net.startAll(5);
  net.runFor(10_000);
  const before = net.packetsSent;
  net.start(5, undefined, 3);
  net.runFor(10_000);
  expect(net.countEvents("identityRenewed")).toBeGreaterThan(2);
  // Each replica can renew its identity at most once per probe period.
  expect(net.countEvents("identityRenewed")).toBeLessThanOrEqual(2 * 11);
  expect(net.packetsSent - before).toBeLessThan(6 * 10 * 60);
});

test("with Corrosion's timing, all of 10 replicas detect a crash within 75 s", () => {
  const net = new Network(11, corrosionPreset);
  net.startAll(10);
  net.runFor(30_000);
  expect(net.incompleteViews()).toEqual([]);
  const crashed = net.crash(4);
  net.runFor(75_000);
  for (const replica of net.living) {
    expect(replica.swim.memberById(crashed.id)?.state).toBe("down");
  }
});

test("the same seed produces an identical packet trace", () => {
  const trace = (seed: number) => {
    const net = new Network(seed, lanPreset);
    net.startAll(12);
    net.lossShare = 0.1;
    net.runFor(15_000);
    net.crash(3);
    net.runFor(15_000);
    return net.traceHash;
  };
  expect(trace(42)).toBe(trace(42));
  expect(trace(42)).not.toBe(trace(43));
});

test("idle replicas in a large cluster each send fewer than four packets per second", () => {
  const size = IS_FULL ? 200 : 100;
  const net = new Network(1, lanPreset);
  net.startAll(size);
  net.runFor(20_000);
  expect(net.incompleteViews()).toEqual([]);
  const before = net.packetsSent;
  net.runFor(5_000);
  expect((net.packetsSent - before) / size / 5).toBeLessThan(4);
});
