/** Collects tombstones with real processes. The simulator's tests in `tests/sim/collection` cover the faults. */
import { expect, onTestFinished, test } from "vitest";
import { Cluster } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { until } from "../../support/request-fixture.ts";
import { IS_FULL } from "../../support/rounds.ts";

// CI runs the shorter `removed-rows.e2e.test.ts` instead.
test.runIf(IS_FULL)("collection repairs an edge that was offline during a delete", async () => {
  const config = { replica: { tombstone_retention_secs: 8 } };
  const cluster = await Cluster.create([
    { name: "one", kind: "worker", bootstrap: ["two"], config },
    { name: "two", kind: "worker", config },
    { name: "edge", kind: "edge", bootstrap: ["one", "two"], config },
  ]);
  onTestFinished(() => cluster.close());
  const [one, two, edge] = [cluster.host("one"), cluster.host("two"), cluster.host("edge")];
  const machine = await cluster.startMachine("shop");
  await cluster.start("one", "two", "edge");
  for (const hostname of ["kept.test", "doomed.test"]) await one.publish(hostname, machine);
  await edge.routes("doomed.test", "shop");
  await Promise.all([one, two, edge].map((host) => host.logged("collection-started")));
  const { stdout } = await callPatina(["status", "--config", one.configFile]);
  expect(stdout).toContain("collected automatically after 8 seconds");

  await edge.end();
  expect((await one.api("DELETE", "/v1/hostnames/doomed.test")).status).toBe(200);
  await until("both workers have purged the tombstone", async () => {
    const counts = [one, two].map((host) => host.metric("patina_collection_purged_total"));
    return (await Promise.all(counts)).every((count) => count > 0);
  });
  await cluster.start("edge");
  expect(await edge.logged("collection-repair-finished")).toMatchObject({ dropped: 1 });
  await edge.refuses("doomed.test", 404);
  await edge.routes("kept.test", "shop");
  await one.publish("doomed.test", machine);
  await edge.routes("doomed.test", "shop");
});
