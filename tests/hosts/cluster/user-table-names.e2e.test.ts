/** Tests the control services of a real edge whose user has a table of every built-in name. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { TestStack } from "#proxy/testing/test-stack.ts";
import { OWN_TABLES } from "#replica/store/schema/own-tables.ts";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { until } from "../../support/request-fixture.ts";

/** A read for each service that has one. */
const READS = [
  "status",
  "search?q=shop",
  "search",
  "apps",
  "apps/shop",
  "hostnames",
  "machines",
  "machines/shop-1",
  "explain?url=http://shop.test/",
  "history?app=shop",
  "fleet",
  "stalls",
  "quarantine",
  "certificates",
  "grants",
  "blocklist",
  "tokens",
  "usage",
  "requests",
];

const stack = new TestStack();
let cluster: Cluster;
let edge: TestHost;
let address: string;
let release = "v1";
let statusesBefore: string[];

beforeAll(async () => {
  cluster = await Cluster.create([{ name: "edge", kind: "edge" }]);
  await cluster.start("edge");
  edge = cluster.host("edge");
  const port = await stack.http((_request, response) => {
    response.writeHead(200, { "cache-control": "max-age=3600" }).end(release);
  });
  address = `127.0.0.1:${port}`;
  await publish("shop");
  statusesBefore = await readStatuses();
  const file = join(edge.folder, "own.sql");
  const tables = [...OWN_TABLES].map(
    (name) => `CREATE TABLE ${name} (own TEXT NOT NULL PRIMARY KEY);`,
  );
  writeFileSync(file, tables.join("\n"));
  const applied = await callPatina(["schema", "apply", file, "--config", edge.configFile]);
  expect(applied).toMatchObject({ code: 0 });
});

afterAll(async () => {
  await cluster.close();
  await stack.close();
});

test("every read of the API responds as it did without the tables", async () => {
  expect(await readStatuses()).toEqual(statusesBefore);
  expect(statusesBefore).toContain("search?q=shop 200");
  expect((await edge.api("GET", "/v1/search?q=shop")).text).toContain("shop.test");
  expect((await edge.api("GET", "/v1/fleet")).status).toBe(200);
});

test("purge_on_deploy follows an app that is published afterwards", async () => {
  await publish("blog");
  // The first purge may be the one for a newly watched app.
  for (const next of ["v2", "v3"]) {
    await edge.routes("blog.test", release);
    release = next;
    await putMachine("blog");
    await edge.routes("blog.test", next);
  }
});

test("an app that is deleted and published again in one transaction loses its cache entries", async () => {
  await edge.put("/v1/apps/wiki", { settings: { cache: true } });
  await edge.put("/v1/hostnames/wiki.test", { app: "wiki" });
  await putMachine("wiki");
  await edge.routes("wiki.test", release);
  release = "republished";
  const { status } = await edge.api("POST", "/v1/transactions", [
    "DELETE FROM patina_apps WHERE id = 'wiki'",
    `INSERT INTO patina_apps (id, settings) VALUES ('wiki', '{"cache":true}')`,
  ]);
  expect(status).toBe(200);
  await edge.routes("wiki.test", release);
});

test("a machine can be drained and removed, and no service has logged an SQL error", async () => {
  for (const [method, path] of [
    ["POST", "machines/shop-1/drain"],
    ["POST", "machines/shop-1/uncordon"],
    ["DELETE", "machines/shop-1"],
    ["DELETE", "apps/shop"],
  ] as const)
    expect([path, (await edge.api(method, `/v1/${path}`)).status]).toEqual([path, 200]);
  expect(edge.log.filter((line) => /no such (?:column|table)/.test(JSON.stringify(line)))).toEqual(
    [],
  );
});

async function publish(app: string): Promise<void> {
  await edge.put(`/v1/apps/${app}`, { settings: { cache: { purge_on_deploy: true } } });
  await edge.put(`/v1/hostnames/${app}.test`, { app });
  await putMachine(app);
  await edge.routes(`${app}.test`, release);
}

async function putMachine(app: string): Promise<void> {
  const services = [{ name: "web", address }];
  await edge.put(`/v1/machines/${app}-1`, { app, state: "started", services, version: release });
}

async function readStatuses(): Promise<string[]> {
  const statuses: string[] = [];
  for (const path of READS) {
    let status = 503;
    await until(`${path} is available`, async () => {
      ({ status } = await edge.api("GET", `/v1/${path}`));
      return status !== 503;
    });
    statuses.push(`${path} ${status}`);
  }
  return statuses;
}
