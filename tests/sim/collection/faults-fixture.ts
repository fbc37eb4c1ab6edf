/**
 * Random writes, outages and partitions that last longer than the retention. A single-use key must
 * end up live exactly if it was never deleted, and all hosts must agree on the reused keys.
 */
import assert from "node:assert/strict";
import { createPrng, type Prng } from "#base/prng.ts";
import { pick } from "#replica/store/store-fixture.ts";
import {
  CollectingCluster,
  insert,
  remove,
  RETENTION_MS,
  update,
  type Host,
} from "./cluster-fixture.ts";
import type { Disks, RowWrite } from "./disks-fixture.ts";

/** Runs one seed, and throws if a guarantee is violated. */
export function runSeed(disks: Disks, seed: number): readonly Host[] {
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
