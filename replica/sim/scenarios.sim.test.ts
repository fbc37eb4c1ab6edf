/** Scripted scenarios, each run with several seeds. */
import { describe, expect, test } from "vitest";
import { createPrng } from "#base/prng.ts";
import { IS_FULL } from "#tests/support/rounds.ts";
import {
  eventuallyMembersAgree,
  eventuallyNothingIsMissing,
  eventuallyRowsAgree,
} from "./checkers.ts";
import { runUntilHolds, startStory, watchVersions, writeRow } from "./scenarios.ts";
import { drawSetup } from "./setup.ts";
import type { SimReplica } from "./sim-replica.ts";
import { runSimulation } from "./simulation.ts";
import type { World } from "./world.ts";

/** Number of seeds for each scenario that depends on chance. */
const SEEDS = IS_FULL ? 10 : 4;
/**
 * Number of rows written in the larger cluster. The full run uses as many as Corrosion's stress
 * test.
 */
const ROWS = IS_FULL ? 800 : 300;

describe("a replica that restarts at the same address", () => {
  const restarts = [
    { downMs: 50, hasStatelessReset: true },
    { downMs: 50, hasStatelessReset: false },
    { downMs: 900, hasStatelessReset: true },
    { downMs: 900, hasStatelessReset: false },
    { downMs: 4_000, hasStatelessReset: false },
  ];

  test.each(restarts)("receives the first broadcast within a second (%o)", (restart) => {
    for (let seed = 1; seed <= SEEDS; seed += 1) {
      const { world, victim, others } = restartOne(seed, restart);
      const [writer] = others as [SimReplica];
      const before = world.commits;
      writeRow(writer, 1, "first after the restart");
      const isCommitted = (): boolean => world.commits > before;
      expect(runUntilHolds(world, { withinMs: 100, holds: isCommitted })).toBeLessThan(100);
      const tookMs = runUntilHolds(world, {
        withinMs: 5_000,
        holds: () => knowsAll(victim, world),
      });
      expect(tookMs, `seed ${seed}`).toBeLessThanOrEqual(1_000);
      world.queue.runUntil(world.queue.nowMs + 1_000);
      expect(world.trace.marks).toContain("renamed");
      const { forgotten, reset } = world.network.counts;
      expect(forgotten + reset).toBeGreaterThan(0);
    }
  });

  test("receives the changes that were sent on connections to its previous run", () => {
    // Writes continue while the replica is down, on connections that the senders do not know are
    // dead.
    for (let seed = 1; seed <= SEEDS; seed += 1) {
      const { world, victim, others } = restartOne(
        seed,
        { downMs: 400, hasStatelessReset: false },
        5,
      );
      expect(world.network.counts.stale).toBeGreaterThan(0);
      const tookMs = runUntilHolds(world, {
        withinMs: 5_000,
        holds: () => knowsAll(victim, world),
      });
      expect(tookMs, `seed ${seed}`).toBeLessThanOrEqual(1_000);
      world.queue.runUntil(world.queue.nowMs + 1_000);
      const replayed = others.map(({ core }) => core?.broadcast.stats.replayed ?? 0);
      expect(Math.max(...replayed)).toBeGreaterThan(0);
    }
  });

  test("rejoins through its saved members when its bootstrap peers are down", () => {
    const world = startStory({ seed: 7, replicas: 8 });
    const seeds = world.replicas.slice(0, 3);
    const victim = world.replicas[5] as SimReplica;
    for (const seed of seeds) seed.crash();
    victim.crash();
    world.queue.runUntil(world.queue.nowMs + 100);
    victim.start();
    const rest = world.replicas.filter((each) => !seeds.includes(each));
    const isKnown = (): boolean => (victim.core?.swim.peers.length ?? 0) >= rest.length - 1;
    expect(runUntilHolds(world, { withinMs: 2_000, holds: isKnown })).toBeLessThanOrEqual(2_000);
    expect(world.trace.marks).toContain("members restored");
  });
});

describe("deletes during bulk writes", () => {
  // Every replica writes as fast as its store allows, so that each has a backlog of the others'
  // changes. One replica then writes one more change. Its delay at each other replica is compared
  // with that of the last bulk change.
  test.each([
    // The limit allows one slice, one store operation, the slowest path, and one hop that needs a
    // dial.
    { replicas: 5, bulk: 300, changesetMs: 2, delayMaxMs: 250 },
    // A change is not sent to all 30 directly, so the limit allows for more rounds and hops.
    { replicas: 30, bulk: 12, changesetMs: 8, delayMaxMs: 500 },
  ])("a delete takes priority over the backlog at each replica (%o)", (story) => {
    const { delaysMs, tailsMs } = changeBehindBulk({ ...story, isDelete: true });
    expect(Math.max(...delaysMs)).toBeLessThan(story.delayMaxMs);
    expect(Math.min(...tailsMs)).toBeGreaterThan(1_000);
  });

  test("an insert waits behind the backlog", () => {
    const { delaysMs } = changeBehindBulk({
      replicas: 5,
      bulk: 300,
      changesetMs: 2,
      isDelete: false,
    });
    expect(Math.min(...delaysMs)).toBeGreaterThan(500);
  });
});

describe("a paused replica", () => {
  test("is suspected, refutes the suspicion when it resumes, and catches up", () => {
    const world = startStory({ seed: 21, replicas: 5 });
    const [writer, victim] = world.replicas as [SimReplica, SimReplica];
    victim.pause(4_000);
    for (let key = 1; key <= 20; key += 1) writeRow(writer, key, "x");
    world.queue.runUntil(world.queue.nowMs + 3_900);
    expect(knowsAll(victim, world)).toBe(false);
    const tookMs = runUntilHolds(world, { withinMs: 3_000, holds: () => knowsAll(victim, world) });
    expect(tookMs).toBeLessThanOrEqual(1_000);
    world.queue.runUntil(world.queue.nowMs + 10_000);
    expect(eventuallyMembersAgree(world)).toEqual([]);
    expect(world.trace.marks).toContain("memberSuspect");
    expect(world.trace.marks).toContain("refuted");
    expect(world.trace.marks).not.toContain("memberDown");
  });
});

describe("larger clusters", () => {
  test(`30 replicas with ten bootstrap peers each replicate ${ROWS} rows within 30 s`, () => {
    const world = startStory({
      seed: 30,
      replicas: 30,
      links: 10,
      meetingMs: 0,
    });
    const prng = createPrng(30);
    for (let row = 0; row < ROWS; row += 1) {
      world.queue.after(500 + row * 5, () => writeRow(prng.pick(world.replicas)!, row, "x"));
    }
    const isThere = (): boolean =>
      world.commits === ROWS &&
      eventuallyNothingIsMissing(world).length === 0 &&
      eventuallyRowsAgree(world).length === 0;
    expect(runUntilHolds(world, { withinMs: 30_000, holds: isThere })).toBeLessThan(30_000);
  }, 300_000);

  test("30 replicas converge after crashes, address changes, partitions and loss", () => {
    const drawn = drawSetup(31);
    const result = runSimulation({
      ...drawn,
      replicas: 30,
      seeds: 3,
      network: { ...drawn.network, datagramLoss: 0.1, uniLoss: 0.1 },
      partitionEveryMs: 6_000,
      crashEveryMs: 1_500,
      pauseEveryMs: 3_000,
      leaveShare: 0.3,
      moveShare: 0.3,
      hasLatecomer: true,
    });
    expect(result.failures).toEqual([]);
    for (const mark of ["crash", "leave", "moved", "partition", "pause", "memberDown"]) {
      expect(result.marks).toContain(mark);
    }
  });
});

/**
 * Returns the delivery delays of one change written after all bulk writes, and those of the last
 * bulk change.
 */
function changeBehindBulk(of: {
  replicas: number;
  bulk: number;
  changesetMs: number;
  isDelete: boolean;
}): {
  delaysMs: number[];
  tailsMs: number[];
} {
  const { replicas, bulk, changesetMs } = of;
  const world = startStory({ seed: 11, replicas, traits: { changesetMs, storeMs: 0 } });
  const writer = world.replicas[0] as SimReplica;
  const others = world.replicas.slice(1);
  writeRow(writer, 0, "a machine that will go");
  world.queue.runUntil(world.queue.nowMs + 3_000);
  expect(others.every((each) => knowsAll(each, world))).toBe(true);
  const times = watchVersions(world);
  for (const [at, replica] of world.replicas.entries()) {
    for (let key = 1; key <= bulk; key += 1) writeRow(replica, at * bulk + key, "x".repeat(200));
  }
  if (of.isDelete) writeRow(writer, 0, null);
  else writeRow(writer, 60_000, "one more");
  const last = bulk + 2;
  const isCommitted = (): boolean => world.committed.get(writer.actorId) === last;
  expect(runUntilHolds(world, { withinMs: 10_000, holds: isCommitted })).toBeLessThan(10_000);
  const committedMs = world.queue.nowMs;
  world.queue.runUntil(committedMs + 30_000);
  expect(eventuallyNothingIsMissing(world)).toEqual([]);
  const known = others.map(({ address }) => times.get(address) ?? new Map<string, number>());
  return {
    delaysMs: known.map(
      (each) => (each.get(`${writer.actorId} ${last}`) ?? Infinity) - committedMs,
    ),
    tailsMs: known.map((each) => Math.max(...each.values()) - committedMs),
  };
}

/** Restarts one of five replicas, while another optionally writes during the downtime. */
function restartOne(
  seed: number,
  of: { downMs: number; hasStatelessReset: boolean },
  writes = 0,
): { world: World; victim: SimReplica; others: SimReplica[] } {
  const { hasStatelessReset } = of;
  const world = startStory({ seed, replicas: 5, network: { hasStatelessReset } });
  const victim = world.replicas[1 + (seed % 4)] as SimReplica;
  const others = world.replicas.filter((each) => each !== victim);
  // Make every replica connect to every other.
  for (const [at, replica] of world.replicas.entries()) writeRow(replica, 1_000 + at, "hello");
  world.queue.runUntil(world.queue.nowMs + 2_000);
  victim.crash();
  for (let at = 0; at < writes; at += 1) {
    world.queue.after((of.downMs * at) / writes, () => {
      writeRow(others[0] as SimReplica, 2_000 + at, "into the void");
    });
  }
  world.queue.runUntil(world.queue.nowMs + of.downMs);
  victim.start();
  return { world, victim, others };
}

function knowsAll({ store }: SimReplica, { committed }: World): boolean {
  return [...committed].every(([actorId, head]) =>
    store.bookkeeping.contains(actorId, { start: 1, end: head }),
  );
}
