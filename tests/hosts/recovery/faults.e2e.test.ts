/**
 * Tests a real edge with a row that exhausts memory when it is applied. Only the table thread must
 * terminate. The edge must identify the change, quarantine it and keep serving.
 */
import { afterAll, beforeAll, expect, test } from "vitest";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";

const POISON = "poison";
/** A heap that is large enough for an idle edge, but small enough to exhaust within seconds. */
const SMALL_HEAP = "--max-old-space-size=160";
let cluster: Cluster;
let edge: TestHost;

beforeAll(async () => {
  const stall_row = { table: "machines", column: "region", value: POISON, at: "memory" };
  const config = {
    fault: { enabled: true, stall_row },
    watchdog: { allow_fault_injection: true, apply_ms: 30_000 },
  };
  const env = { NODE_OPTIONS: SMALL_HEAP };
  cluster = await Cluster.create([{ name: "edge", kind: "edge", config, env }]);
  edge = cluster.host("edge");
  await cluster.start("edge");
  await edge.publish("one.test", await cluster.startMachine("one"));
  await edge.routes("one.test", "one");
});

afterAll(async () => {
  await cluster.close();
});

test("a row that exhausts memory terminates only the thread that builds the routing table, and is quarantined", async () => {
  const update = `UPDATE machines SET region = '${POISON}' WHERE id = 'one'`;
  expect(await edge.api("POST", "/v1/transactions", [update])).toMatchObject({ status: 200 });
  const held = await edge.logged("change-held");
  expect(held).toMatchObject({ id: "c1", table: "machines", key: "one", app: "one" });
  expect(await edge.logged("loop-crashed")).toMatchObject({
    kind: "crash",
    loop: "table",
    phase: "apply",
    breadcrumb: { what: "row", table: "machines", key: "one" },
    error: expect.stringContaining("memory limit"),
  });
  // Routing a hostname that is added afterwards proves that the new routing table is in use.
  await edge.logged("table-replaced");
  await edge.put("/v1/hostnames/later.test", { app: "one" });
  await edge.routes("later.test", "one");
  expect(await edge.metric('patina_quarantine_holds{kind="change"}')).toBe(1);
  expect(edge.log.filter(({ event }) => event === "edge-bounced")).toEqual([]);
});
