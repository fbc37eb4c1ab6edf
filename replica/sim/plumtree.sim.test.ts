import * as fc from "fast-check";
import { expect, test } from "vitest";
import { createPrng } from "#base/prng.ts";
import { IS_FULL } from "#tests/support/rounds.ts";
import { PLUMTREE_CORROSION } from "../core/broadcast/plumtree-types.ts";
import { TreeNetwork } from "./tree-network-fixture.ts";

test("a message reaches every replica with a live path, and all replicas once the dead are detected", async () => {
  // Each replica has few links. Until the dead are detected, all links to a replica may come from
  // dead ones. Sync covers that case (see simulation.sim.test.ts).
  await fc.assert(
    fc.property(
      fc.integer({ min: 1, max: 1_000_000 }),
      fc.integer({ min: 3, max: 40 }),
      fc.integer({ min: 1, max: 6 }),
      (seed, size, places) => {
        const { network, ring } = createPlaces({ seed, size, places });
        const unreached = network.unreached(size - 1);
        const unnoticed = network.write(size - 1, 1);
        network.queue.runUntil(5_000);
        expect(unreached).toEqual(expect.arrayContaining(network.lacking(unnoticed)));
        network.announceDeaths(ring);
        network.queue.runUntil(10_000);
        const later = network.write(size - 2, 1);
        network.queue.runUntil(15_000);
        expect(network.lacking(later)).toEqual([]);
      },
    ),
    // This example has a replica to which only dead replicas link.
    { numRuns: Number(process.env["PATINA_TREE_RUNS"] ?? 30), examples: [[3, 24, 3]] },
  );
});

test("after a third of 24 replicas die undetected, fewer than 0.5% of the rest are unreachable", () => {
  let living = 0;
  let unreached = 0;
  for (let seed = 1; seed <= 60; seed += 1) {
    const { network } = createPlaces({ seed, size: 24, places: 3 });
    living += network.machines.filter((machine) => machine !== null).length;
    unreached += network.unreached(23).length;
  }
  expect(unreached / living).toBeLessThan(0.005);
});

test("a settled tree delivers at most one duplicate of each message per replica", () => {
  const [settled, counted] = IS_FULL ? [1600, 400] : [400, 100];
  for (const places of [1, 5, 20]) {
    const methods = Array.from({ length: 20 }, () => ({}));
    const ring = (one: number, other: number): number => (one % places === other % places ? 0 : 3);
    const network = new TreeNetwork({ seed: 1, methods, ring });
    network.queue.runUntil(100);
    for (let version = 1; version <= settled + counted; version += 1) {
      network.write(version % 20, version);
      network.queue.runUntil(network.queue.nowMs + 20);
      if (version === settled) network.copies = 0;
    }
    const copies = network.copies / (counted * 20);
    expect({ places, isFew: copies <= 1, copies }).toMatchObject({ isFew: true });
  }
});

test("in a cluster of gossip and Plumtree replicas, every replica receives every write", () => {
  const methods = Array.from({ length: 12 }, (_, n) => (n % 3 === 0 ? ("gossip" as const) : {}));
  const network = new TreeNetwork({ seed: 7, methods });
  network.queue.runUntil(100);
  const keys = methods.map((_, n) => network.write(n, 1));
  network.queue.runUntil(5_000);
  for (const key of keys) expect(network.lacking(key)).toEqual([]);
});

test("replicas with Corrosion's rules and with Patina's form one tree", () => {
  const methods = Array.from({ length: 16 }, (_, n) => (n % 2 === 0 ? PLUMTREE_CORROSION : {}));
  const network = new TreeNetwork({ seed: 8, methods });
  network.queue.runUntil(100);
  const keys = methods.map((_, n) => network.write(n, 1));
  network.queue.runUntil(2_000);
  for (const key of keys) expect(network.lacking(key)).toEqual([]);
});

test("with 10% of streams lost, at least 99% of messages are still delivered", () => {
  let lossShare = 0.1;
  const methods = Array.from({ length: 25 }, () => ({}));
  const network = new TreeNetwork({ seed: 3, methods, lossShare: () => lossShare });
  network.queue.runUntil(100);
  const keys = methods.map((_, n) => network.write(n, 1));
  network.queue.runUntil(1_000);
  lossShare = 0;
  network.queue.runUntil(5_000);
  const lacking = keys.flatMap((key) => network.lacking(key));
  // The few replicas that lost the change and all of its announcements depend on sync.
  expect(lacking.length).toBeLessThanOrEqual(0.01 * 25 * 25);
});

/** Creates replicas in several locations, about a third of which have just died undetected. */
function createPlaces(of: { seed: number; size: number; places: number }) {
  const { seed, size, places } = of;
  const ring = (one: number, other: number): number =>
    one % places === other % places ? 0 : 1 + ((one + other) % 4);
  const methods = Array.from({ length: size }, () => ({}));
  const network = new TreeNetwork({ seed, methods, ring });
  const prng = createPrng(seed);
  network.queue.runUntil(100);
  for (let n = 0; n < size - 2; n += 1) if (prng.next() < 0.3) network.kill(n);
  return { network, ring };
}
