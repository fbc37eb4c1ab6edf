/** Runs the random faults of `faults-fixture.ts` on both stores. */
import assert from "node:assert/strict";
import { test } from "vitest";
import { roundsOf } from "../../support/rounds.ts";
import { modelDisks, sqliteDisks } from "./disks-fixture.ts";
import { runSeed } from "./faults-fixture.ts";

const FIRST_SEED = Number(process.env["COLLECTION_FIRST_SEED"] ?? 1);

for (const [name, createDisks, seeds] of [
  ["model", modelDisks, { usual: 5, full: 20 }],
  ["cr-sqlite", sqliteDisks, { usual: 1, full: 3 }],
] as const) {
  test(`under random faults, no deleted row returns, no insert is lost, and hosts converge (${name})`, () => {
    const total = { purged: 0, dropped: 0 };
    const end = FIRST_SEED + roundsOf("COLLECTION_SEEDS", seeds);
    for (let seed = FIRST_SEED; seed < end; seed += 1) {
      const disks = createDisks();
      try {
        for (const { events, status } of runSeed(disks, seed)) {
          total.purged += status.purged;
          for (const event of events) {
            if (event.kind !== "repairEnded") continue;
            total.dropped += event.dropped;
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
