/** Tests `patina collect removed` and the reports of a repair's removals, with real processes. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { Cluster } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { until } from "../../support/request-fixture.ts";

test("an edge reports a hostname that its repair removed, and the hostname's owner publishes it again", async () => {
  const config = { replica: { tombstone_retention_secs: 8 }, routing: { owner_writes_only: true } };
  const cluster = await Cluster.create([
    { name: "worker", kind: "worker", config },
    { name: "edge", kind: "edge", bootstrap: ["worker"], config },
  ]);
  onTestFinished(() => cluster.close());
  const [worker, edge] = [cluster.host("worker"), cluster.host("edge")];
  const onEdge = (...args: string[]) => callPatina([...args, "--config", edge.configFile]);
  const onWorker = (...args: string[]) => callPatina([...args, "--config", worker.configFile]);
  await cluster.start("worker", "edge");
  await edge.logged("collection-started");
  await worker.publish("shop.test", await cluster.startMachine("one"));
  await edge.routes("shop.test", "one");
  await edge.end();
  expect((await worker.api("DELETE", "/v1/hostnames/shop.test")).status).toBe(200);
  await until(
    "the tombstone is purged",
    async () => (await worker.metric("patina_collection_purged_total")) > 0,
  );
  await cluster.start("edge");

  expect(await edge.logged("rows-removed")).toMatchObject({ level: "error" });
  await edge.refuses("shop.test", 404);
  expect((await onEdge("status")).stdout).toContain("REMOVED  1 row");
  expect(await edge.metric("patina_collection_removed_rows")).toBe(1);
  expect((await onEdge("collect", "removed")).stdout).toMatch(
    /repair +hostnames +shop\.test +one +worker/,
  );
  expect(await onEdge("collect", "removed", "--publish", "--yes")).toMatchObject({
    code: 12,
    stdout: expect.stringContaining('would belong to node "worker"'),
  });

  const file = join(cluster.folder, "rows.json");
  writeFileSync(file, (await onEdge("collect", "removed", "shop.test", "--json")).stdout);
  expect(await onWorker("collect", "removed", "--import", file)).toMatchObject({ code: 0 });
  expect(await onWorker("collect", "removed", "--publish", "--yes")).toMatchObject({ code: 0 });
  await edge.routes("shop.test", "one");
  expect(await onEdge("collect", "removed", "--clear", "--yes")).toMatchObject({ code: 0 });
  await until(
    "the condition is cleared",
    async () => !(await onEdge("status")).stdout.includes("REMOVED"),
  );
});
