/**
 * Tests how changes propagate through a cluster of real processes: two workers and two edges, one
 * of which joins late. The tests share the cluster, but each creates its own apps and machines.
 */
import { execFileSync } from "node:child_process";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { describeAppSettings } from "./app-settings-suite.ts";
import { get, until } from "../../support/request-fixture.ts";
import { Cluster, type TestHost, type TestMachine } from "../../support/cluster-fixture.ts";
import { describeHealthChecks } from "./health-checks-suite.ts";
import { describeHostileBytes } from "./hostile-bytes-suite.ts";
import { describeKills } from "./kills-suite.ts";
import { describeSharedLimits } from "./shared-limits-suite.ts";
import { describeWait } from "./wait-suite.ts";

let cluster: Cluster;
let east: TestHost;
let west: TestHost;
let first: TestHost;
let second: TestHost;

beforeAll(async () => {
  const through = { bootstrap: ["first", "second"] };
  cluster = await Cluster.create([
    { name: "first", kind: "worker" },
    { name: "second", kind: "worker", bootstrap: ["first"] },
    { name: "east", kind: "edge", ...through },
    { name: "west", kind: "edge", ...through },
  ]);
  east = cluster.host("east");
  west = cluster.host("west");
  first = cluster.host("first");
  second = cluster.host("second");
  await cluster.start("first", "second", "east");
});

afterAll(async () => {
  await cluster.close();
});

test("SQL changes on two worker hosts reach an edge that starts empty, and all hosts end up with the same versions", async () => {
  const machines = [await cluster.startMachine("sql-0"), await cluster.startMachine("sql-1")];
  for (const [index, worker] of [first, second].entries()) {
    const { address } = machines[index]!;
    const node = worker.options.name;
    await transact(worker, [
      ["INSERT INTO apps (id, name, node_id) VALUES (?, 'SQL', ?)", [`sql-${index}`, node]],
      [
        "INSERT INTO hostnames (hostname, app_id, node_id) VALUES (?, ?, ?)",
        [`sql-${index}.test`, `sql-${index}`, node],
      ],
      [
        "INSERT INTO machines (id, app_id, node_id, region, state) VALUES (?, ?, ?, '', 'started')",
        [`sql-${index}`, `sql-${index}`, node],
      ],
      [
        "INSERT INTO services (machine_id, name, node_id, address, protocol) VALUES (?, 'web', ?, ?, 'http')",
        [`sql-${index}`, node, address],
      ],
    ]);
  }
  // Create enough versions that catching up takes more than one sync exchange.
  for (let round = 0; round < 20; round++) {
    await transact(second, [["UPDATE apps SET name = ? WHERE id = 'sql-1'", [`round ${round}`]]]);
  }
  await east.routes("sql-0.test", "sql-0");
  await east.routes("sql-1.test", "sql-1");

  await cluster.start("west");
  for (const index of [0, 1]) await west.routes(`sql-${index}.test`, `sql-${index}`);
  const all = [east, west, first, second];
  await until("all heads are equal and no versions are missing", async () => {
    const statuses = await Promise.all(all.map((host) => host.status()));
    const heads = new Set(
      statuses.map((one) => JSON.stringify(Object.entries(one.heads).sort(byActor))),
    );
    return heads.size === 1 && statuses.every((one) => one.needs === 0);
  });
  await until("the late edge's metrics count the synced versions", async () => {
    return (await west.metric("patina_sync_versions_received_total")) > 0;
  });
});

test("every edge routes to a published machine only while it is started", async () => {
  const machine = await cluster.startMachine("stoppable");
  await publish(first, "stop.test", machine);
  await Promise.all([east, west].map((edge) => edge.routes("stop.test", "stoppable")));
  await first.put("/v1/machines/stoppable", machine.document("stop.test", { state: "stopped" }));
  await Promise.all([east, west].map((edge) => edge.refuses("stop.test", 503)));
  await first.put("/v1/machines/stoppable", machine.document("stop.test"));
  await Promise.all([east, west].map((edge) => edge.routes("stop.test", "stoppable")));
});

test("edges stop routing to a deleted machine", async () => {
  const machine = await cluster.startMachine("deletable");
  await publish(first, "delete.test", machine);
  await Promise.all([east, west].map((edge) => edge.routes("delete.test", "deletable")));
  expect((await first.api("DELETE", "/v1/machines/deletable")).status).toBe(200);
  await Promise.all([east, west].map((edge) => edge.refuses("delete.test", 503)));
});

test("a worker cannot overwrite or delete another worker's machine", async () => {
  const machine = await cluster.startMachine("owned");
  await publish(first, "owned.test", machine);
  await until("the second worker has the machine", async () => {
    return (await second.api("GET", "/v1/machines/owned")).status === 200;
  });
  const refused = await second.api("PUT", "/v1/machines/owned", machine.document("owned.test"));
  expect(refused.status).toBe(409);
  expect(JSON.parse(refused.text).error).toContain("first");
  expect((await second.api("DELETE", "/v1/machines/owned")).status).toBe(409);
  await east.routes("owned.test", "owned");
});

test("republishing an unchanged machine does not create a version", async () => {
  const machine = await cluster.startMachine("equal");
  await publish(first, "equal.test", machine);
  const { version } = await first.put("/v1/machines/equal", machine.document("equal.test"));
  expect(version).toBeNull();
});

test("no request fails when one of two machines is killed", async () => {
  const dying = await cluster.startMachine("dying");
  const staying = await cluster.startMachine("staying");
  // With a soft limit of 1, concurrent requests spread over both machines.
  const limits = { softLimit: 1 };
  await publish(first, "pair.test", dying, limits);
  await second.put("/v1/machines/staying", staying.document("pair.test", limits));
  const seen = new Set<string>();
  await until("both machines have responded", async () => {
    const answers = await Promise.all(Array.from({ length: 8 }, () => east.request("pair.test")));
    for (const { text } of answers) seen.add(text);
    return seen.has("dying") && seen.has("staying");
  });

  const failures: string[] = [];
  const served = { byDying: 0, afterKill: 0 };
  let isKilled = false;
  const client = async (): Promise<void> => {
    for (let after = 0; after < 40;) {
      const { status, text, headers } = await east.request("pair.test");
      if (status !== 200) failures.push(`${status} ${JSON.stringify(headers)} ${text}`);
      if (text === "dying") served.byDying++;
      if (served.byDying >= 20 && !isKilled) {
        isKilled = true;
        dying.kill();
      }
      if (isKilled) after++;
      if (isKilled && text === "staying") served.afterKill++;
    }
  };
  await Promise.all(Array.from({ length: 8 }, client));
  expect(failures).toEqual([]);
  expect(served.afterKill).toBeGreaterThan(0);
});

test.skipIf(!hasSqlite3())("stock sqlite3 reads the database while Patina runs", async () => {
  const sql = "PRAGMA integrity_check; SELECT id, kind FROM nodes ORDER BY id;";
  const output = execFileSync("sqlite3", [west.databaseFile, sql], { encoding: "utf8" });
  const lines = output.trim().split("\n");
  expect(lines[0]).toBe("ok");
  expect(lines).toEqual(expect.arrayContaining(["first|worker", "second|worker", "west|edge"]));
});

describe("after malformed input", () => {
  let machine: TestMachine;
  beforeAll(async () => {
    machine = await cluster.startMachine("hostile");
  });
  describeHostileBytes(() => ({ edge: east, machine }));
});

describeAppSettings(() => ({ cluster, worker: first, edge: east }));
describeSharedLimits(() => ({ worker: second, edges: [east, west] }));
describeWait(() => ({ cluster, worker: first, edge: east }));
describeHealthChecks(() => ({ worker: second, edge: west }));
describeKills(() => ({
  cluster,
  edge: east,
  workers: [first, second],
  hosts: [first, second, east, west],
}));

test("on SIGTERM an edge leaves the cluster immediately, finishes its in-flight request and exits with 0", async () => {
  const machine = await cluster.startMachine("draining");
  await publish(first, "drain.test", machine);
  await west.routes("drain.test", "draining");
  const inFlight = west.request("drain.test", "/slow");
  await until("the request is in flight", async () => {
    return (await west.metric("patina_http_connections")) >= 1;
  });
  const from = east.log.length;
  const actor = (await west.status()).actor;
  west.signal("SIGTERM");
  await until("/readyz returns 503", async () => {
    return (await get(west.metricsPort, "/readyz")).status === 503;
  });
  await east.request("drain.test", "/finish");
  const answer = await inFlight;
  expect(answer.text).toBe("begun and ended");
  expect(await west.ending()).toMatchObject({ code: 0, signal: null });
  const down = await east.logged("member-down", { from });
  expect(down["peer"]).toBe(actor);
  // The edge announced its departure, so its peer never marked it as suspect.
  const suspected = east.log.slice(from).filter(({ event }) => event === "member-suspect");
  expect(suspected.map((line) => line["peer"])).not.toContain(actor);
});

async function publish(
  worker: TestHost,
  host: string,
  machine: TestMachine,
  options: { softLimit?: number } = {},
): Promise<void> {
  await worker.put(`/v1/apps/${host}`, { name: host });
  await worker.put(`/v1/hostnames/${host}`, { app: host });
  await worker.put(`/v1/machines/${machine.id}`, machine.document(host, options));
}

async function transact(worker: TestHost, statements: readonly unknown[]): Promise<void> {
  const { status, text } = await worker.api("POST", "/v1/transactions", statements);
  expect({ status, text }).toMatchObject({ status: 200 });
}

function byActor([left]: [string, unknown], [right]: [string, unknown]): number {
  return left < right ? -1 : 1;
}

function hasSqlite3(): boolean {
  try {
    execFileSync("sqlite3", ["--version"]);
    return true;
  } catch (error) {
    if (error instanceof Error) return false;
    throw error;
  }
}
