/** Joins a slow host to a cluster whose tombstone horizon moves every second. */
import assert from "node:assert/strict";
import { test } from "vitest";
import { createPrng } from "#base/prng.ts";
import { BRAKE_DEFAULTS } from "#replica/core/brake/brake.ts";
import { SimDriver } from "#replica/sim/sim-driver.ts";
import {
  CollectingCluster,
  COLLECTED_MS,
  insert,
  remove,
  RETENTION_MS,
  type Host,
} from "./cluster-fixture.ts";
import { modelDisks } from "./disks-fixture.ts";

test("a join finishes although each repair takes longer than an epoch, and the horizon then moves again", () => {
  const disks = modelDisks();
  const cluster = new CollectingCluster(disks);
  const [one, two] = [cluster.add(), cluster.add()];
  for (let at = 0; at < 50; at += 1) one.write(insert(`row${at}`));
  cluster.run(COLLECTED_MS);

  const disk = disks.create(cluster.newActorId());
  const sizes = { pieceVersions: 10, pendingChangesMax: 50_000, chunkBytes: 120 };
  const slow = { storeMs: 6_000, changesetMs: 1, isEncoding: true };
  const driver = new SimDriver({
    address: "10.0.0.9:8787",
    queue: cluster.queue,
    network: cluster.network,
    ...cluster.shared,
    store: disk.open(),
    stored: { incomplete: { cause: "empty" }, reused: null },
    clusterId: 0,
    prng: createPrng(1),
    traits: { ...sizes, ...slow, broadcast: {}, brake: BRAKE_DEFAULTS },
    skewMs: 0,
    collection: { retentionMs: RETENTION_MS },
    observer: {},
    renewIdentity: () => assert.fail("the new host must keep its ID"),
  });
  driver.put({ kind: "start", bootstrap: [one.address], members: [] });
  cluster.until("the host is complete", () => driver.core.completeness.state === "complete");
  assert.equal(disk.rows().size, 50);
  const { epoch } = two.status;
  cluster.until("the horizon moves again", () => two.status.epoch > epoch + 1);
});

test("the horizon does not move while a host waits for a snapshot for longer than the retention", () => {
  const cluster = new CollectingCluster(modelDisks());
  const source = cluster.add();
  source.write(insert("old"));
  cluster.run(COLLECTED_MS);

  const joiner = cluster.add({ isIncomplete: true });
  setSnapshotPhase(joiner, "fetching");
  joiner.write(insert("early"));
  cluster.run(RETENTION_MS);
  const { epoch } = source.status;
  cluster.run(COLLECTED_MS);
  assert.deepEqual([source.status.epoch, joiner.status.epoch], [epoch, epoch]);

  setSnapshotPhase(joiner, "off");
  assert.deepEqual(cluster.converge(), { old: "1,1", early: "1,1" });
  cluster.until("the horizon moves again", () => source.status.epoch > epoch);
});

test("a stale host does not keep a deleted row because of a peer that waits for a snapshot", () => {
  const cluster = new CollectingCluster(modelDisks());
  const [source, stale] = [cluster.add(), cluster.add({ ignoresAudits: true })];
  source.write(insert("deleted"), insert("live"));
  cluster.run(COLLECTED_MS);
  stale.stop();
  source.write(remove("deleted"));
  cluster.run(COLLECTED_MS);

  const joiner = cluster.add({ isIncomplete: true });
  setSnapshotPhase(joiner, "fetching");
  cluster.run(COLLECTED_MS);
  source.stop();
  stale.start();
  cluster.run(COLLECTED_MS);
  assert.equal(stale.hasRepaired, false);

  source.start();
  setSnapshotPhase(joiner, "off");
  assert.deepEqual(cluster.converge(), { live: "1,1" });
});

test("a restored host starts no epoch until it is complete", () => {
  const cluster = new CollectingCluster(modelDisks());
  const [restored, peer] = [cluster.add(), cluster.add()];
  peer.write(insert("old"));
  cluster.run(COLLECTED_MS);
  for (const host of [restored, peer]) host.stop();

  restored.options.isIncomplete = true;
  restored.start();
  const { epoch } = restored.status;
  cluster.run(COLLECTED_MS);
  assert.equal(restored.status.epoch, epoch);

  peer.start();
  cluster.until("the host is complete", () => !restored.driver?.core.completeness.record);
  peer.stop();
  const { epoch: last } = restored.status;
  cluster.until("it starts epochs", () => restored.status.epoch > last + 1);
});

/** A host does not sync while it is `fetching` a snapshot. */
function setSnapshotPhase({ driver }: Host, phase: "fetching" | "off"): void {
  assert.ok(driver, "the host must be running");
  driver.core.syncClient.snapshots.phase = phase;
}
