/**
 * Tests an edge that uses a Corrosion API as its data source, with the tables and config from the
 * manual.
 */
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { parse, stringify } from "smol-toml";
import { afterAll, beforeAll, expect, test } from "vitest";
import { until } from "../../support/request-fixture.ts";
import { Cluster, type TestHost, type TestMachine } from "../../support/cluster-fixture.ts";
import { ROOT } from "../../support/source-tree.ts";

const page = readFileSync(join(ROOT, "docs/guides/corrosion-source.md"), "utf8");
const [, tables = ""] = /```sql skip\n(.*?)```/s.exec(page)!;
const [, config = ""] = /```toml\n(.*?)```/s.exec(page)!;
const { replica } = parse(config) as { replica: { corrosion: Record<string, unknown> } };

let cluster: Cluster;
let source: TestHost;
let edge: TestHost;
let machines: readonly TestMachine[];

beforeAll(async () => {
  // Like Corrosion, the source requires no token.
  const api = { authz: { required: false } };
  cluster = await Cluster.create([
    { name: "source", kind: "worker", config: { db: { schema_paths: ["schemas"] }, api } },
    { name: "edge", kind: "edge" },
  ]);
  source = cluster.host("source");
  edge = cluster.host("edge");
  mkdirSync(join(source.folder, "schemas"));
  writeFileSync(join(source.folder, "schemas", "fleet.sql"), tables);
  const corrosion = { ...replica.corrosion, api: `http://${source.apiAddress}` };
  const { gossip: _unused, ...sections } = edge.config([]);
  const own = { ...sections, replica: { ...replica, node: "edge", corrosion } };
  writeFileSync(edge.configFile, stringify(own));
  machines = [await cluster.startMachine("one"), await cluster.startMachine("two")];
  await cluster.start("source");
  await write([
    "INSERT INTO fleet_hostnames (hostname, app_id) VALUES ('shop.test', 7)",
    ...statementsFor(machines[0]!),
  ]);
  await cluster.start("edge");
});

afterAll(async () => {
  await cluster.close();
});

test("the edge routes by the existing rows and follows later changes", async () => {
  await edge.routes("shop.test", "one");
  await write([
    ...statementsFor(machines[1]!),
    "UPDATE fleet_machines SET state = 'stopped' WHERE id = 'one'",
  ]);
  await edge.routes("shop.test", "two");
  expect(await edge.metric("patina_corrosion_followed_tables")).toBe(3);
});

test("the edge keeps routing while the API is down, and catches up afterwards", async () => {
  await source.end();
  await edge.logged("corrosion-not-followed");
  expect(await edge.request("shop.test")).toMatchObject({ status: 200, text: "two" });
  const from = edge.log.length;
  await cluster.start("source");
  await write(["UPDATE fleet_machines SET state = 'started' WHERE id = 'one'"]);
  await write(["UPDATE fleet_machines SET state = 'stopped' WHERE id = 'two'"]);
  await edge.routes("shop.test", "one");
  await edge.logged("corrosion-followed", { from });
});

test("an edge that starts while the API is down serves the last known routing table", async () => {
  await edge.end();
  await source.end();
  edge.start();
  await edge.ready();
  expect(await edge.request("shop.test")).toMatchObject({ status: 200, text: "one" });
  expect(await edge.metric("patina_route_stale")).toBe(1);
  await cluster.start("source");
  await until(
    "the routing table is current",
    async () => (await edge.metric("patina_route_stale")) === 0,
  );
});

async function write(statements: readonly string[]): Promise<void> {
  const { status, text: answer } = await source.api("POST", "/v1/transactions", statements);
  expect({ status, answer }).toMatchObject({ status: 200 });
}

function statementsFor({ id, address }: TestMachine): string[] {
  const [host, port] = address.split(":");
  return [
    `INSERT INTO fleet_machines (id, app_id, node, region, state) VALUES ('${id}', 7, 'n', 'ams', 'started')`,
    `INSERT INTO fleet_services (machine_id, internal_port, address) VALUES ('${id}', ${port}, '${host}')`,
  ];
}
