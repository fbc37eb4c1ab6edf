/** Tests that replicas rejoin and converge after a partition, and lose no acknowledged write. */
import { rmSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { describe, expect, test } from "vitest";
import { earlierTree, PREVIOUS_RELEASE } from "../support/earlier-tree.ts";
import { Lab } from "./lab/lab.ts";
import { PARTITION_SCENARIOS, runPartition } from "./partition-scenarios.ts";

/**
 * Duration of the partition. The default is long enough for connections to time out and for members
 * to be declared down.
 */
const outageMs = 1_000 * Number(process.env["PATINA_OUTAGE_SECONDS"] ?? 75);
const harmless = {
  convergedAfterMs: expect.any(Number),
  lostWrites: [],
  rejectedWrites: [],
  failures: {},
};

describe("replicas converge after a partition heals, and no write or local request fails", () => {
  const split = PARTITION_SCENARIOS[0]!;

  for (const scenario of PARTITION_SCENARIOS) {
    test(scenario.name, { tags: scenario === split ? ["ci"] : [] }, async () => {
      expect(await runPartition(scenario, { outageMs })).toEqual(harmless);
    });
  }

  test("the regional clusters use Corrosion's plaintext mode", async () => {
    const config = () => ({ gossip: { plaintext: true, tls: undefined } });
    expect(await runPartition(split, { outageMs, config })).toEqual(harmless);
  });

  test("one side of the partition runs the previous release", async ({ skip, onTestFinished }) => {
    const tree = await earlierTree(PREVIOUS_RELEASE);
    if (!tree.ok) return skip(tree.error);
    onTestFinished(() => rmSync(tree.value, { recursive: true }));
    const checkouts = Object.fromEntries(split.side.map((name) => [name, tree.value]));
    expect(await runPartition(split, { outageMs, checkouts })).toEqual(harmless);
  });
});

test("gossip connections that have seen heavy loss still time out in an outage", async () => {
  await using lab = await Lab.start({
    hosts: ["ams-worker1", "ams-worker2"],
    config: () => ({ gossip: { idle_timeout_secs: 3 } }),
  });
  const side = [lab.host("ams-worker1")];
  const failedDials = () =>
    Promise.all(lab.hosts.map((host) => host.metric("patina_quic_dials_failed_total")));
  const writers = lab.startWriters();
  await lab.network.isolate(side, { percent: 30 });
  await sleep(15_000);
  await lab.network.heal();
  await sleep(3_000);
  const before = await failedDials();
  await lab.network.isolate(side);
  // A host dials only after it has closed its old connection, and a dial fails after 5 s.
  await sleep(20_000);
  for (const [index, count] of (await failedDials()).entries()) {
    expect(count).toBeGreaterThan(before[index]!);
  }
  await lab.network.heal();
  expect(await lab.findLostWrites(writers)).toEqual([]);
});
