import { expect, test } from "vitest";
import { SnapshotGate } from "../core/sync/snapshot-gate.ts";
import { StoreFolder } from "../store/store-fixture.ts";
import type { SnapshotContext } from "./snapshot-context.ts";
import { Snapshots } from "./snapshots.ts";

test.each([
  [2, true],
  [50_000, false],
])(
  "a replica that has not caught up and lacks %i versions offers a snapshot: %s",
  async (count, isOffered) => {
    const folder = new StoreFolder();
    const [gate, backlog] = [
      new SnapshotGate(),
      { hasCaughtUp: false, countAboveHeads: () => count },
    ];
    const context = {
      core: { syncClient: { snapshots: gate, backlog }, isRecovering: false },
      gossip: { snapshots: { min_database_bytes: 1, sends_max: 1 } },
      db: { path: `${folder.path}/x.db` },
    };
    const snapshots = new Snapshots(context as unknown as SnapshotContext, undefined);
    snapshots.update(2 ** 30);
    await snapshots.stop();
    folder.remove();
    expect(gate.isOffered).toBe(isOffered);
  },
);
