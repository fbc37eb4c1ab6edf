/**
 * Turns on tombstone collection in a cluster that was upgraded from 0.1, with real processes. The
 * simulator's tests in `tests/sim/collection` cover the faults.
 */
import { rmSync } from "node:fs";
import { expect, onTestFinished, test } from "vitest";
import { Cluster, type TestHost } from "../support/cluster-fixture.ts";
import { callPatina } from "../support/command-fixture.ts";
import { earlierTree, RELEASES } from "../support/earlier-tree.ts";
import { until } from "../support/request-fixture.ts";
import { IS_FULL } from "../support/rounds.ts";

test.runIf(IS_FULL)(
  "collection waits for a host of 0.1, repairs an edge that was offline, and then rejects 0.1",
  async (context) => {
    const tree = await earlierTree(RELEASES["0.1"]);
    if (!tree.ok) return context.skip(tree.error);
    onTestFinished(() => rmSync(tree.value, { recursive: true, force: true }));
    const config = { replica: { tombstone_retention_secs: 8 } };
    const cluster = await Cluster.create([
      { name: "worker", kind: "worker", bootstrap: ["old"], config },
      { name: "old", kind: "worker" },
      { name: "edge", kind: "edge", bootstrap: ["worker", "old"], config },
    ]);
    onTestFinished(() => cluster.close());
    const [worker, old, edge] = [cluster.host("worker"), cluster.host("old"), cluster.host("edge")];
    const machine = await cluster.startMachine("one");
    old.start({ code: tree.value });
    await old.ready();
    await cluster.start("worker", "edge");
    for (const hostname of ["kept.test", "doomed.test"]) await worker.publish(hostname, machine);
    await edge.routes("doomed.test", "one");
    await until(
      "the old host is a member",
      async () => (await worker.status()).members.length === 2,
    );

    await until("the old host blocks collection", async () =>
      /BLOCKED .* runs Corrosion or Patina 0\.1/.test(
        await patina(worker, "collect", "enable", "--yes"),
      ),
    );
    expect(await worker.metric("patina_collection_epochs_total")).toBe(0);
    await old.end();
    await cluster.start("old");
    await edge.logged("collection-started");
    expect(await patina(worker, "status")).toContain("collected automatically after 8 seconds");

    await edge.end();
    expect((await worker.api("DELETE", "/v1/hostnames/doomed.test")).status).toBe(200);
    await until("both workers have purged the tombstone", async () => {
      const counts = [worker, old].map((host) => host.metric("patina_collection_purged_total"));
      return (await Promise.all(counts)).every((count) => count > 0);
    });
    await cluster.start("edge");
    expect(await edge.logged("collection-repair-finished")).toMatchObject({ dropped: 1 });
    await edge.refuses("doomed.test", 404);
    await edge.routes("kept.test", "one");
    await worker.publish("doomed.test", machine);
    await edge.routes("doomed.test", "one");

    await old.end();
    old.start({ code: tree.value });
    expect(await worker.logged("collection-peer-rejected")).toMatchObject({ address: old.gossip });
  },
  300_000,
);

async function patina(host: TestHost, ...args: readonly string[]): Promise<string> {
  const { code, stdout, stderr } = await callPatina([...args, "--config", host.configFile]);
  expect(code, stderr).toBe(0);
  return stdout;
}
