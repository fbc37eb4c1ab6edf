/**
 * Tests `patina upgrade` on a real edge in a real cluster, under steady traffic on new and
 * keep-alive connections. No request may fail or be refused, whether the new process takes over or
 * the upgrade is rolled back.
 */
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { TestClient } from "#proxy/testing/test-client.ts";
import { HAS_QUICHE } from "#replica/driver/quic/transport-fixture.ts";
import { EXIT } from "#watchdog/supervisor/exit-codes.ts";
import { until } from "../../support/request-fixture.ts";
import type { Cluster, TestHost, TestMachine } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { Traffic } from "../../support/traffic-fixture.ts";
import { startServingCluster } from "./serving-cluster.ts";

let cluster: Cluster;
let edge: TestHost;
let worker: TestHost;
let machine: TestMachine;

beforeAll(async () => {
  // A replaced process keeps idle connections for two thirds of the drain timeout. By default, that is less
  // time than a second upgrade can take on a busy computer.
  const started = await startServingCluster({
    drain_timeout_ms: 240_000,
    idle_timeout_ms: 240_000,
  });
  cluster = started.cluster;
  [worker, , edge] = started.hosts;
  [machine] = started.machines;
});

afterAll(async () => {
  await cluster.close();
});

test("a new process takes over under traffic and keeps the actor ID", async () => {
  const before = { pid: edge.edgePid(), actor: (await edge.status()).actor };
  const traffic = new Traffic(edge);
  await traffic.flows();
  const { code, stdout } = await upgrade();
  expect(code).toBe(0);
  const pid = Number(/pid (\d+)/.exec(stdout)?.[1]);
  expect(pid).not.toBe(before.pid);
  await edge.logged("stopped");
  await traffic.flows();
  expect(await traffic.stop()).toEqual([]);

  expect((await edge.status()).actor).toBe(before.actor);
  await until("the old process has exited", () => edge.edgePid() === pid);
  // The edge never left the cluster, so the worker has exactly one member at its address.
  const members = (await worker.status()).members.filter(({ address }) => address === edge.gossip);
  expect(members).toMatchObject([{ actor: before.actor, state: "alive" }]);
  await worker.publish("after.test", machine);
  await everyConnectionGets("after.test");
});

test("idle keep-alive connections survive two upgrades, and their next POST succeeds", async () => {
  const post = "POST / HTTP/1.1\r\nHost: one.test\r\nContent-Length: 1\r\n\r\nx";
  // Enough connections that both threads have some.
  const clients = Array.from({ length: 16 }, () => new TestClient(connect(edge.httpPort, edge.ip)));
  const postOnAll = () =>
    Promise.all(
      clients.map(async (client) => {
        client.write(post);
        const { status, headers } = await client.response();
        return `${status} ${headers.get("connection") ?? "keep-alive"}`;
      }),
    );
  expect(new Set(await postOnAll())).toEqual(new Set(["200 keep-alive"]));
  const from = edge.log.length;
  expect(await upgrade()).toMatchObject({ code: 0 });
  const { code, stdout } = await upgrade();
  expect(code).toBe(0);
  // The second process has finished draining, so the first, which started draining earlier, is
  // past `proxy.drain_wait_ms` as well.
  await edge.logged("stopped", { from });
  expect(new Set(await postOnAll())).toEqual(new Set(["200 close"]));
  for (const client of clients) client.socket.destroy();
  const pid = Number(/pid (\d+)/.exec(stdout)?.[1]);
  await until("both old processes have exited", () => edge.edgePid() === pid);
});

test("if the new process cannot open its replica, the upgrade and its database restore are rolled back", async () => {
  const pid = edge.edgePid();
  const from = edge.log.length;
  const file = join(edge.folder, "checkpoint");
  expect(await callPatina(["backup", file, "--config", edge.configFile])).toMatchObject({
    code: 0,
  });
  await edge.put("/v1/apps/later", { name: "later" });
  const config = readFileSync(edge.configFile, "utf8");
  writeFileSync(edge.configFile, config.replace('"server.key"', '"none.key"'));
  const traffic = new Traffic(edge);
  await traffic.flows();
  const restore = ["restore", file, "--yes", "--config", edge.configFile];
  const { code, stderr } = await callPatina(restore);
  writeFileSync(edge.configFile, config);
  expect(stderr).toContain("not upgraded: the new process exited (exit code 8)");
  expect(code).toBe(EXIT.upgradeFailed);
  await edge.logged("database-put-back", { from });
  expect(existsSync(`${edge.databaseFile}.next`)).toBe(false);
  await edge.logged("resumed", { from });
  await traffic.flows();
  expect(await traffic.stop()).toEqual([]);
  expect(edge.edgePid()).toBe(pid);
  const alert = await edge.logged("upgrade-rolled-back", { from });
  expect(alert).toMatchObject({ level: "error", step: "takingOver", cause: "exited", code: 8 });

  // Both threads must follow the store again and receive newly published changes.
  await worker.publish("undone.test", machine);
  await everyConnectionGets("undone.test");
  await edge.ready();
  // The new replica thread would leak every packet with the old thread's instance of quiche.
  expect(readFileSync(`/proc/${pid}/maps`, "utf8").includes("patina-quiche-")).toBe(HAS_QUICHE);
  // After a restart, the edge must use the last good config and its original database.
  const { actor } = await edge.status();
  process.kill(pid, "SIGKILL");
  await until("the API responds", async () => (await edge.status()).actor === actor);
  expect(edge.edgePid()).not.toBe(pid);
  expect((await edge.api("GET", "/v1/apps/later")).status).toBe(200);
  await edge.routes("undone.test", "one");
});

test("an invalid config, or a change that an upgrade cannot make, is rejected before a new process starts", async () => {
  const pid = edge.edgePid();
  const wrong = await upgrade("--set", "proxy.threads=no");
  expect(wrong).toMatchObject({ code: 2, stdout: "" });
  const moved = await upgrade("--set", "proxy.threads=1");
  expect(moved.code).toBe(EXIT.upgradeFailed);
  expect(moved.stderr).toContain("the number of threads");
  const elsewhere = await upgrade("--set", "db.path=/nowhere/else.db");
  expect(elsewhere).toMatchObject({ code: 11 });
  expect(edge.edgePid()).toBe(pid);
});

test("an upgraded agent keeps its actor ID, and its API refuses no connection", async () => {
  const { actor } = await worker.status();
  const pid = worker.edgePid();
  let isOver = false;
  const clients = [1, 2].map(async (client) => {
    const acknowledged: string[] = [];
    while (!isOver) {
      const id = `app-${client}-${acknowledged.length}`;
      try {
        const answer = await worker.api("PUT", `/v1/apps/${id}`, { name: id });
        expect(answer).toMatchObject({ status: 200 });
        acknowledged.push(id);
      } catch (error) {
        // The old process accepted this connection just before it exited. Retry, as a real client
        // would.
        expect(error).toMatchObject({ code: "ECONNRESET" });
      }
    }
    return acknowledged;
  });
  const { code } = await callPatina(["upgrade", "--config", worker.configFile]);
  expect(code).toBe(0);
  await until("the old process has exited", () => worker.edgePid() !== pid);
  isOver = true;
  const acknowledged = (await Promise.all(clients)).flat();
  const { text } = await worker.api("GET", "/v1/apps?limit=10000");
  const { apps } = JSON.parse(text) as { readonly apps: readonly { readonly id: string }[] };
  expect(apps.map(({ id }) => id)).toEqual(expect.arrayContaining(acknowledged));
  expect((await worker.status()).actor).toBe(actor);
  await worker.publish("agent.test", machine);
  await edge.routes("agent.test", "one");
});

function upgrade(...flags: readonly string[]): ReturnType<typeof callPatina> {
  return callPatina(["upgrade", "--config", edge.configFile, ...flags]);
}

/** Waits until `host` is routed on 16 new connections, which is enough to reach both threads. */
async function everyConnectionGets(host: string): Promise<void> {
  await until(`${host} is routed on every connection`, async () => {
    const answers = await Promise.all(Array.from({ length: 16 }, () => edge.request(host)));
    return answers.every(({ status, text }) => status === 200 && text === "one");
  });
}
