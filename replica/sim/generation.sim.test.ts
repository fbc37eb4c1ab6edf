/**
 * A cluster moves to its next generation and purges its tombstones. A replica that was offline then
 * returns with the deleted rows and updates them. Only the cluster ID keeps those rows out until
 * that replica has migrated too.
 */
import { expect, test } from "vitest";
import { createPrng } from "#base/prng.ts";
import { roundsOf } from "#tests/support/rounds.ts";
import { rowKey } from "./model-rows.ts";
import { keyOf, runUntilHolds, startStory, writeRow } from "./scenarios.ts";
import type { SimReplica } from "./sim-replica.ts";
import type { World } from "./world.ts";

/** Set PATINA_GENERATION_SEEDS=300 for a long run. */
const SEEDS = roundsOf("PATINA_GENERATION_SEEDS", { usual: 4, full: 10 });

test("a replica that was offline does not resurrect deleted rows in the next generation", () => {
  for (let seed = 1; seed <= SEEDS; seed += 1) runSeed(seed);
}, 600_000);

function runSeed(seed: number): void {
  const name = `seed ${seed}`;
  const prng = createPrng([seed, 9]);
  const network = { uniLoss: 0.1, datagramLoss: 0.05 };
  const world = startStory({ seed, replicas: 5, network });
  const { queue } = world;
  const [away, ...others] = world.replicas as [SimReplica, ...SimReplica[]];
  const anyone = (): SimReplica => prng.pick(others) as SimReplica;
  for (const key of [...DEAD, REMADE, ...BUSY]) writeRow(anyone(), key, "first");
  until(world, `${name}: all replicas have all rows`, () => haveAgreed(world.replicas, 6));
  away.crash();
  for (const key of [...DEAD, REMADE]) writeRow(anyone(), key, null);
  until(world, `${name}: all replicas have the deletes`, () => haveAgreed(others, 2));
  const horizon = new Map([...DEAD, REMADE].map((key) => [idOf(key), 2]));

  // The following events happen in random order within a few seconds. Replicas migrate one by one.
  const soon = (work: () => void): void => queue.after(prng.next() * OVER_MS, work);
  for (const replica of others) soon(() => replica.migrateGeneration(horizon));
  for (let write = 0; write < 20; write += 1) {
    soon(() => writeRow(anyone(), prng.pick(BUSY) as number, `${write}`));
  }
  soon(() => writeRow(others[1] as SimReplica, REMADE, "anew"));
  soon(() => away.start());
  for (const key of DEAD) soon(() => updateRow(away, key));
  queue.runUntil(queue.nowMs + OVER_MS);
  for (const key of DEAD) updateRow(away, key);
  writeRow(away, ALONE, "late");
  queue.runUntil(queue.nowMs + SETTLE_MS);
  until(world, `${name}: the others agree`, () => haveAgreed(others, 3));
  for (const { store } of others) expect(store.rows.row(idOf(ALONE)), name).toBeUndefined();

  away.migrateGeneration(horizon);
  until(world, `${name}: all agree`, () => haveAgreed(world.replicas, 4));
  for (const { store } of world.replicas) {
    for (const key of DEAD) expect(store.rows.row(idOf(key))?.columns ?? null, name).toBeNull();
    expect(store.rows.row(idOf(REMADE))?.columns?.get("v")?.val, name).toBe("anew");
  }
}

/** Updates a row if it exists. */
function updateRow(replica: SimReplica, key: number): void {
  replica.write([{ table: "t", pk: keyOf(key), columns: { v: "stale" }, isUpdate: true }]);
}

/** Returns true if all replicas have the same rows, of which `live` are not deleted. */
function haveAgreed(replicas: readonly SimReplica[], live: number): boolean {
  const digests = new Set(replicas.map(({ store }) => store.rows.digest()));
  return digests.size === 1 && replicas[0]?.store.rows.liveCount === live;
}

function until(world: World, claim: string, holds: () => boolean): void {
  expect(runUntilHolds(world, { withinMs: 60_000, holds }), claim).toBeLessThan(60_000);
}

function idOf(key: number): string {
  return rowKey({ table: "t", pk: keyOf(key) });
}

/** Keys that are deleted permanently. */
const DEAD = [1, 2, 3];
/** Key that is deleted and then recreated. */
const REMADE = 4;
/** Keys that are written continuously. */
const BUSY = [5, 6];
/** Key that the offline replica writes after all others have migrated. */
const ALONE = 7;
const OVER_MS = 3_000;
/** Long enough for broadcasts and sync to deliver everything. */
const SETTLE_MS = 10_000;
