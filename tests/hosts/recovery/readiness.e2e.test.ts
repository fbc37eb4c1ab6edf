/**
 * Tests how edges withdraw from a load balancer through `/readyz`, with a real worker host and two
 * edges. A host is isolated by giving it a different cluster ID.
 */
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { freePorts } from "#cli/demo/ports.ts";
import { sendAdminRequest } from "#replica/admin/admin-client.ts";
import { get, send, until } from "../../support/request-fixture.ts";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import { IS_FULL } from "../../support/rounds.ts";

let cluster: Cluster;
let worker: TestHost;
/** The two edges, ordered by actor ID. */
let lower: TestHost;
let higher: TestHost;
/** API port of east's global replica, which runs only in `npm run test:full`. */
let globalApi = 0;

beforeAll(async () => {
  const ports = await freePorts(3);
  globalApi = ports[0]!;
  const [api, gossip, gateway] = ports.map((port) => ({ addr: `127.0.0.1:${port}` }));
  const client = { cert_file: "client.pem", key_file: "client.key" };
  const tls = { cert_file: "server.pem", key_file: "server.key", ca_file: "ca.pem", client };
  const global = { api, gateway, gossip: { ...gossip, tls } };
  const readiness = { budget_ms: 2_000 };
  const ofEast = IS_FULL ? { readiness, global } : { readiness };
  cluster = await Cluster.create([
    { name: "worker", kind: "worker" },
    { name: "east", kind: "edge", bootstrap: ["worker"], config: ofEast },
    { name: "west", kind: "edge", bootstrap: ["worker"], config: { readiness } },
  ]);
  await cluster.start("worker", "east", "west");
  worker = cluster.host("worker");
  const [east, west] = [cluster.host("east"), cluster.host("west")];
  const isEastLower = (await east.status()).actor < (await west.status()).actor;
  [lower, higher] = isEastLower ? [east, west] : [west, east];
});

afterAll(() => cluster.close());

test("an isolated edge reports not ready unless it is the last ready edge, and both edges recover automatically", async () => {
  await worker.publish("shop.test", await cluster.startMachine("shop"));
  await higher.routes("shop.test", "shop");
  // On a busy test host, the edge may have had no freshness probe (replication lag check) just
  // before it was isolated. It then correctly stays ready, so retry.
  await until("the isolated edge withdraws", async () => {
    await setClusterId(higher, 0);
    await waitForReason(higher, "caught up");
    await setClusterId(higher, 1);
    return (await waitForReason(higher, "alone")).status === 503;
  });
  expect(await higher.logged("edge-withdrawn")).toMatchObject({ floor: 1, othersReady: 1 });
  expect(await higher.metric("patina_readiness_withdrawals_total")).toBeGreaterThan(0);
  expect(await higher.request("shop.test")).toMatchObject({ status: 200, text: "shop" });

  await setClusterId(lower, 2);
  const stale = { cause: "alone", isWithdrawn: false, floor: 1, othersReady: 0 };
  expect(await waitForReason(lower, "alone")).toMatchObject({ status: 200, table: "stale", stale });
  expect(await lower.metric("patina_readiness_stale")).toBe(1);
  if (IS_FULL) await gatewayIs("behind");

  for (const edge of [lower, higher]) await setClusterId(edge, 0);
  for (const edge of [lower, higher]) {
    expect(await waitForReason(edge, "caught up")).toMatchObject({ status: 200, table: "current" });
    await edge.logged("edge-fresh");
  }
  if (IS_FULL) await gatewayIs("ready");
});

/** Waits until `/readyz` reports this reason, and returns its status code and body. */
async function waitForReason(edge: TestHost, reason: string): Promise<{ status: number }> {
  let answer = { status: 0, reason: "" };
  await until(`${edge.options.name} reports ${reason}`, async () => {
    const { status, text } = await get(edge.metricsPort, "/readyz");
    answer = { ...(JSON.parse(text) as { reason: string }), status };
    return answer.reason === reason;
  });
  return answer;
}

async function setClusterId(host: TestHost, id: number): Promise<void> {
  const path = join(host.folder, "state", "admin.sock");
  await Array.fromAsync(sendAdminRequest({ path }, { Cluster: { SetId: id } }));
}

async function gatewayIs(state: string): Promise<void> {
  const headers = cluster.host("east").authorization;
  const query = {
    method: "POST",
    headers,
    body: JSON.stringify("SELECT state FROM patina_gateways"),
  };
  await until(`east's gateway is ${state}`, async () => {
    return (await send(globalApi, "/v1/queries", query)).text.includes(`"${state}"`);
  });
}
