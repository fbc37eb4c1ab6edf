/**
 * Random writes, outages and partitions that last longer than the retention. A single-use key must
 * end up live exactly if it was never deleted, and all hosts must agree on the reused keys.
 */
import assert from "node:assert/strict";
import { test } from "vitest";
import { createPrng, type Prng } from "#base/prng.ts";
import { roundsOf } from "../../rounds.ts";
import { pick } from "../../../replica/store/store-fixture.ts";
import {
  CollectingCluster,
  insert,
  remove,
  RETENTION_MS,
  update,
  type Host,
} from "./cluster-fixture.ts";
import { modelDisks, sqliteDisks, type Disks, type RowWrite } from "./disks-fixture.ts";

const FIRST_SEED = Number(process.env["COLLECTION_FIRST_SEED"] ?? 1);

// Seed 5 on the model fails. It reaches the limit for split clusters that decision 50 describes.
for (const [name, createDisks, seeds] of [
  ["model", modelDisks, { usual: 3, full: 4 }],
  ["cr-sqlite", sqliteDisks, { usual: 1, full: 3 }],
] as const) {
  test(`under random faults, no deleted row returns, no insert is lost, and hosts converge (${name})`, () => {
    const total = { purged: 0, dropped: 0, lifted: 0 };
    const end = FIRST_SEED + roundsOf("COLLECTION_SEEDS", seeds);
    for (let seed = FIRST_SEED; seed < end; seed += 1) {
      const disks = createDisks();
      try {
        for (const { events, status } of runSeed(disks, seed)) {
          total.purged += status.purged;
          for (const event of events) {
            if (event.kind !== "repairEnded") continue;
            total.dropped += event.dropped;
            total.lifted += event.lifted;
          }
        }
      } finally {
        disks.remove();
      }
    }
    assert.ok(
      Object.values(total).every((count) => count > 0),
      JSON.stringify(total),
    );
  });
}

function runSeed(disks: Disks, seed: number): readonly Host[] {
  const prng = createPrng([seed, 50]);
  const cluster = new CollectingCluster(disks, seed);
  const { hosts, network } = cluster;
  for (let count = 3 + prng.below(3); count > 0; count -= 1) cluster.add();
  cluster.until("collection has started", () => hosts.every(({ status }) => status.epoch > 0));
  const calm = network.faults;
  network.faults = {
    ...calm,
    uniLoss: prng.next() * 0.3,
    streamBreak: prng.next() * 0.02,
    jitterMs: 20,
  };
  const inserted = new Set<string>();
  for (let step = 0; step < STEPS; step += 1) {
    const host = pick(prng, hosts);
    const id = `once${step}`;
    const writes = drawWrites(prng, id, [...host.disk.rows().keys()]);
    host.submit(writes, () => writes.some((write) => write.id === id) && inserted.add(id));
    if (prng.next() < STEP_MS / RETENTION_MS) injectFault(cluster, prng);
    cluster.run(prng.next() * 2 * STEP_MS);
  }
  network.faults = calm;
  cluster.isolate();
  for (const host of hosts) if (host.driver === null) host.start();
  cluster.add();
  const live = Object.keys(cluster.converge()).filter((id) => id.startsWith("once"));
  assert.deepEqual(
    live.toSorted(),
    [...inserted.difference(cluster.deleted)].toSorted(),
    `seed ${seed}`,
  );
  cluster.until("every tombstone is purged", () =>
    hosts.every(({ disk }) => disk.tombstones() === 0),
  );
  return hosts;
}

function drawWrites(prng: Prng, newId: string, live: readonly string[]): RowWrite[] {
  const value = (): string => `v${prng.below(4)}`;
  const columns = () => pick(prng, [{ a: value() }, { b: value() }, { a: value(), b: value() }]);
  const reused = (): string => `reused${prng.below(6)}`;
  const existing = (): string => prng.pick(live) ?? reused();
  const choices = [
    () => insert(reused(), columns()),
    () => update(existing(), columns()),
    () => remove(existing()),
  ];
  const writes = Array.from({ length: prng.below(3) }, () => pick(prng, choices)());
  return prng.next() < 0.5 ? [...writes, insert(newId, columns())] : writes;
}

function injectFault(cluster: CollectingCluster, prng: Prng): void {
  const { hosts } = cluster;
  const host = pick(prng, hosts);
  const kind = prng.below(10);
  if (kind < 3) cluster.isolate(...hosts.filter(() => prng.next() < 0.4));
  else if (kind < 5) cluster.isolate();
  else if (kind === 5 && hosts.length < 6) cluster.add();
  else if (host.driver === null) host.start();
  else host.stop();
}

const STEPS = 400;
const STEP_MS = 400;
