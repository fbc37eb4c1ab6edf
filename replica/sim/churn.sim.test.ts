/**
 * A replica rejoins after being offline for a day. Meanwhile rows were overwritten many times,
 * hosts changed addresses and all other replicas restarted.
 *
 * The day is simulated in one step. The clock jumps while no replica runs, and a day's writes are
 * applied directly to the other replicas' disks. Those replicas start first, and the offline one
 * starts once they are idle. The traffic that its return causes is compared with an equally long
 * idle period just before.
 */
import { expect, test } from "vitest";
import { IS_FULL } from "#tests/support/rounds.ts";
import { SYNC_CLIENT_WAN } from "../core/sync/config.ts";
import type { Changeset } from "../types.ts";
import { eventuallyMembersAgree } from "./checkers.ts";
import { runUntilHolds, startStory, writeRow } from "./scenarios.ts";
import type { SimReplica } from "./sim-replica.ts";
import type { World } from "./world.ts";

test.each(IS_FULL ? [1, 2, 3] : [1])(
  "a replica that rejoins after a day of churn catches up without a traffic storm (seed %i)",
  (seed) => {
    const { world, victim, others } = startAfterChurn(seed);
    const missing = others.reduce((sum, other) => sum + missingAt(victim, other), 0);
    expect(missing).toBe(HOURS * WRITES_PER_HOUR * others.length);
    const rest = costOf(others);
    world.queue.runUntil(world.queue.nowMs + WATCHED_MS);
    const atRest = difference(costOf(others), rest);

    const before = costOf(others);
    victim.start();
    const startedMs = world.queue.nowMs;
    const isCaughtUp = (): boolean => agrees(victim, others);
    const tookMs = runUntilHolds(world, { withinMs: WATCHED_MS, holds: isCaughtUp });
    expect(tookMs).toBeLessThan(WATCHED_MS);
    world.queue.runUntil(startedMs + WATCHED_MS);
    const cost = difference(costOf(others), before);

    // Each version is received once. It is requested again only if its session breaks, which happens
    // when the replica learns of the server's restart and closes the connection.
    const client = victim.core!.syncClient.stats;
    expect(client.versionsReceived).toBe(missing);
    expect(client.versionsRequested - client.versionsGivenBack).toBe(missing);
    expect(client.versionsGivenBack).toBeLessThanOrEqual(SYNC_CLIENT_WAN.openVersionsMax);
    expect(client.changesetsDropped).toBe(0);
    // Catching up takes only a few sessions. The other replicas need nothing and sync at their
    // usual rate.
    expect(client.sessions).toBeLessThanOrEqual(SESSIONS_MAX);
    expect(cost.sessions).toBeLessThanOrEqual(2 * atRest.sessions + SESSIONS_MAX);
    // The synced changes are old for the other replicas, so none of them is broadcast.
    expect(cost.frames).toBe(0);
    expect(victim.core?.broadcast.stats.framesSent).toBe(0);
    // SWIM traffic grows only by the extra member's probes and the updates about it.
    expect(cost.packets).toBeLessThanOrEqual(2 * atRest.packets);
    expect(victim.core?.swim.stats.packetsSent).toBeLessThanOrEqual(cost.packets);
    expect(eventuallyMembersAgree(world)).toEqual([]);
  },
);

interface Cost {
  readonly packets: number;
  readonly frames: number;
  readonly sessions: number;
}

/** Returns the total packets, broadcast frames and sync sessions of these replicas so far. */
function costOf(replicas: readonly SimReplica[]): Cost {
  const cores = replicas.map(({ core }) => core!);
  const sum = (count: (core: (typeof cores)[number]) => number): number =>
    cores.reduce((total, core) => total + count(core), 0);
  return {
    packets: sum(({ swim }) => swim.stats.packetsSent),
    frames: sum(({ broadcast }) => broadcast.stats.framesSent),
    sessions: sum(({ syncClient }) => syncClient.stats.sessions),
  };
}

function difference(later: Cost, earlier: Cost): Cost {
  return {
    packets: later.packets - earlier.packets,
    frames: later.frames - earlier.frames,
    sessions: later.sessions - earlier.sessions,
  };
}

/**
 * Returns a cluster that is idle after a day of churn, and the offline replica, which has not
 * started yet.
 */
function startAfterChurn(seed: number): {
  world: World;
  victim: SimReplica;
  others: SimReplica[];
} {
  const world = startStory({ seed, replicas: 8, traits: { storeMs: 1 } });
  const { queue } = world;
  const victim = world.replicas[6] as SimReplica;
  const others = world.replicas.filter((each) => each !== victim);
  for (const [at, replica] of world.replicas.entries()) writeRow(replica, at, "before");
  queue.runUntil(queue.nowMs + 15_000);
  victim.crash();
  const isDown = ({ core }: SimReplica): boolean =>
    core?.swim.memberById(victim.actorId)?.state === "down";
  const noticed = { withinMs: 60_000, holds: () => others.every(isDown) };
  expect(runUntilHolds(world, noticed)).toBeLessThan(60_000);
  // Wait until the others have persisted the replica as down.
  queue.runUntil(queue.nowMs + 15_000);
  for (const other of others) other.crash();
  for (let hour = 0; hour < HOURS; hour += 1) churn(others, hour);
  queue.runUntil(queue.nowMs + HOURS * 3_600_000);
  for (const [at, other] of others.entries()) {
    other.start(at < 3 ? other.address : `10.9.0.${at}:8787`);
  }
  queue.runUntil(queue.nowMs + 30_000);
  expect(others.every((other) => agrees(other, others))).toBe(true);
  return { world, victim, others };
}

/**
 * Makes an hour of writes to the same few hundred rows, and applies them to every writer's disk.
 */
function churn(writers: readonly SimReplica[], hour: number): void {
  const written = writers.map(({ store }, at) => {
    const changesets: Changeset[] = [];
    for (let write = 0; write < WRITES_PER_HOUR; write += 1) {
      const pk = new Uint8Array([1, 17, (write * 7 + at) % 251, at]);
      const columns = { v: `${hour} ${write}` };
      const commit = store.transact([{ table: "t", pk, columns }], BigInt(hour + 1));
      changesets.push(...(commit?.changesets ?? []));
    }
    return changesets;
  });
  for (const [at, { store }] of writers.entries()) {
    for (const [from, changesets] of written.entries()) if (from !== at) store.apply(changesets);
  }
}

function missingAt(replica: SimReplica, writer: SimReplica): number {
  const { actorId, store } = writer;
  return store.bookkeeping.head(actorId) - replica.store.bookkeeping.head(actorId);
}

function agrees(replica: SimReplica, others: readonly SimReplica[]): boolean {
  const { bookkeeping, rows } = replica.store;
  return (
    !bookkeeping.isLacking() &&
    others.every(
      ({ actorId, store }) => bookkeeping.head(actorId) === store.bookkeeping.head(actorId),
    ) &&
    others.every(({ store }) => store.rows.digest() === rows.digest())
  );
}

const HOURS = 24;
/** Writes per hour by each of the seven other replicas: about one every 20 s, or one a minute. */
const WRITES_PER_HOUR = IS_FULL ? 150 : 50;
const WATCHED_MS = 30_000;
/** Allows three servers in each of a dozen rounds. One session per version would need thousands. */
const SESSIONS_MAX = 36;
