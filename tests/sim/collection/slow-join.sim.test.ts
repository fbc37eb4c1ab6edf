/** Joins a slow host to a cluster whose tombstone horizon moves every second. */
import assert from "node:assert/strict";
import { test } from "vitest";
import { createPrng } from "#base/prng.ts";
import { BRAKE_DEFAULTS } from "../../../replica/core/brake/brake.ts";
import { SimDriver } from "../../../replica/sim/sim-driver.ts";
import { CollectingCluster, COLLECTED_MS, insert, RETENTION_MS } from "./cluster-fixture.ts";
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
