/** Tests that scheduled checkpoints and rebuilds destroy nothing that an operator may still need. */
import { readdirSync } from "node:fs";
import { dirname, join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { printRecord } from "#proxy/certificates/records.ts";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { until } from "../../support/request-fixture.ts";

let cluster: Cluster;
let host: TestHost;
const patina = (...args: string[]) => callPatina(["--config", host.configFile, ...args]);
const read = async (path: string): Promise<unknown> =>
  JSON.parse((await host.api("GET", path)).text);

beforeAll(async () => {
  const checkpoints = { target: "new/backups", every_secs: 2, keep: 1, boot: false };
  cluster = await Cluster.create([{ name: "worker", kind: "worker", config: { checkpoints } }]);
  await cluster.start("worker");
  host = cluster.host("worker");
});
afterAll(() => cluster.close());

test("the schedule creates a missing directory, and never prunes a manual checkpoint", async () => {
  await host.logged("checkpoint-taken");
  expect(await patina("backup")).toMatchObject({ code: 0 });
  for (let taken = 0; taken < 2; taken += 1)
    await host.logged("checkpoint-taken", { from: host.log.length });
  const names = readdirSync(join(dirname(host.configFile), "new/backups"));
  expect(names.filter((name) => name.endsWith("-manual.db.zst"))).toHaveLength(1);
});

test("a rebuild saves grants, certificates and checks, and republishes the missing ones on request", async () => {
  const machine = (await cluster.startMachine("m")).document("shop") as object;
  const check = { service: "web", name: "alive", type: "http", path: "/up" };
  const record = printRecord(1, {
    leaf: "bGVhZg",
    chain: null,
    key: "k",
    notBeforeMs: 0,
    notAfterMs: 1,
  });
  const insert = "INSERT INTO patina_certificates VALUES ('shop.test', 'uploaded', ?)";
  const certificates = async () =>
    (await host.api("POST", "/v1/queries", "SELECT record FROM patina_certificates")).text;
  await put("/v1/machines/m", { ...machine, checks: [check] });
  for (const name of ["a", "b"]) await put(`/v1/grants/hosts/${name}`, { apps: ["shop"] });
  const added = { has_added_app: true, has_added_grant: true, has_gaps: false };
  // The record is larger than most request bodies may be.
  const hostnames = Array.from({ length: 2_000 }, (_, at) => ({
    id: `n${at}.shop.test`,
    is_added: true,
  }));
  const approval = { ...added, hostnames, values: [] };
  await put("/v1/grants/hosts/a/approvals/shop", approval);
  await host.api("POST", "/v1/transactions", [[insert, [record]]]);

  const file = `${host.databaseFile}.saved-0.json`;
  expect((await patina("rebuild", "7", "--yes")).stdout).toContain(
    `patina rebuild republish ${file}`,
  );
  await put("/v1/grants/hosts/b", { apps: ["blog"] });
  expect(await read("/v1/grants")).toMatchObject({ grants: [{ name: "b" }] });
  expect(await certificates()).not.toContain("bGVhZg");

  const withoutMachine = await patina("rebuild", "republish", file);
  expect(withoutMachine.code).not.toBe(0);
  expect(withoutMachine.stdout).toContain("published 1 of 1 certificate records");
  expect(withoutMachine.stderr).toContain("machine m: the API returned 404");
  await put("/v1/machines/m", { ...machine, checks: [] });
  expect(await patina("rebuild", "republish", file)).toMatchObject({ code: 0 });
  expect(await read("/v1/grants")).toMatchObject({
    grants: [{ apps: ["shop"] }, { apps: ["blog"] }],
  });
  expect(await read("/v1/grants/approvals")).toEqual({
    approvals: [{ ...approval, app: "shop", host: "a" }],
  });
  expect(await read("/v1/machines/m")).toMatchObject({ checks: [check] });
  expect(await certificates()).toContain(JSON.stringify(record));
});

async function put(path: string, document: object): Promise<void> {
  await until(
    `${path} is written`,
    async () => (await host.api("PUT", path, document)).status === 200,
  );
}
