import { expect, test } from "vitest";
import { SnapshotGate } from "../core/sync/snapshot-gate.ts";
import { StoreFolder } from "../store/store-fixture.ts";
import type { SnapshotContext } from "./snapshot-context.ts";
import { Snapshots } from "./snapshots.ts";

test.each([
  ["unconfirmed", true],
  ["incomplete", false],
])("a replica that is %s offers a snapshot: %s", async (state, isOffered) => {
  const folder = new StoreFolder();
  const gate = new SnapshotGate();
  const context = {
    core: { syncClient: { snapshots: gate }, completeness: { state }, isRecovering: false },
    gossip: { snapshots: { min_database_bytes: 1, sends_max: 1 } },
    db: { path: `${folder.path}/x.db` },
  };
  const snapshots = new Snapshots(context as unknown as SnapshotContext, undefined);
  snapshots.update(2 ** 30);
  await snapshots.stop();
  folder.remove();
  expect(gate.isOffered).toBe(isOffered);
});
