/** Rebuilds a cluster that has both an ordinary and a restricted worker host. */
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { tableFileOf } from "#proxy/table-builder/saved-table/table-file.ts";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { until } from "../../support/request-fixture.ts";
import { Traffic } from "../../support/traffic-fixture.ts";

test("during a rebuild, an edge routes to a restricted host's machine until it is published again", async () => {
  const cluster = await Cluster.create([
    { name: "edge", kind: "edge" },
    { name: "worker", kind: "worker", bootstrap: ["edge"] },
    { name: "r", kind: "restricted", bootstrap: ["edge"] },
  ]);
  onTestFinished(() => cluster.close());
  const [edge, worker, restricted] = [
    cluster.host("edge"),
    cluster.host("worker"),
    cluster.host("r"),
  ];
  const [one, two] = [await cluster.startMachine("one"), await cluster.startMachine("two")];
  await cluster.start("edge", "worker", "r");
  await grant(edge);
  const file = join(cluster.folder, "objects.json");
  const hostnames = ["one", "two"].map((app) => ({ id: `${app}.test`, app }));
  const machines = [{ id: "two", ...(two.document("two") as object) }];
  writeFileSync(file, JSON.stringify({ hostnames, machines }));
  await patina(worker, "publish", file);
  await restricted.api("PUT", "/v1/machines/one", one.document("one"));
  await edge.routes("one.test", "one");
  await edge.routes("two.test", "two");
  await until("the edge has saved its routing table", () => {
    const saved = tableFileOf(edge.databaseFile);
    const text = existsSync(saved) ? readFileSync(saved, "utf8") : "";
    return text.includes("r~one") && text.includes("two.test");
  });
  await edge.api("POST", "/v1/apps/debtor/suspend");

  const traffic = new Traffic(edge);
  await traffic.flows();
  await patina(edge, "rebuild", "7", "--yes");
  await patina(worker, "rebuild", "7", "--yes", "--from", file);
  await until("the edge has the worker host's row count", async () => {
    const sql = "SELECT 'reported' FROM nodes WHERE id = 'worker' AND published_rows = 3";
    return (await edge.api("POST", "/v1/queries", sql)).text.includes('["reported"]');
  });
  await traffic.flows();
  expect(existsSync(`${edge.databaseFile}.rebuilding`)).toBe(true);
  await patina(edge, "rebuild", "republish", `${edge.databaseFile}.saved-0.json`);
  await edge.logged("rebuild-done");
  expect((await edge.api("GET", "/v1/apps/debtor/suspension")).text).toBe('{"suspended":true}');
  await traffic.flows();
  expect(await traffic.stop()).toEqual([]);
});

/** Retries, because a new host may not accept writes yet. */
async function grant(on: TestHost): Promise<void> {
  const document = { apps: ["one"], networks: ["127.0.0.1"] };
  await until(
    "the grant is written",
    async () => (await on.api("PUT", "/v1/grants/hosts/r", document)).status === 200,
  );
}

async function patina(on: TestHost, ...args: string[]): Promise<void> {
  const outcome = await callPatina(["--config", on.configFile, ...args]);
  expect(outcome, args.join(" ")).toMatchObject({ code: 0 });
}
