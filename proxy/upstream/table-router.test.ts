import { expect, test } from "vitest";
import type { RowChange } from "#replica/types.ts";
import { machineRows } from "#routing/rows-fixture.ts";
import { RoutingTable } from "#routing/routing-table.ts";
import { NO_STEERING } from "#routing/pick/steering.ts";
import { TableRouter, type TableRouterOptions } from "./table-router.ts";
import type { Pick, PickRequest, Upstream } from "./types.ts";

test("pick returns the routing table's candidate and the reason for choosing it", () => {
  const { router } = routerWith(machine("m1", 80));
  expect(router.pick(request({}))).toMatchObject({
    kind: "upstream",
    upstream: { machineId: "m1", host: "127.0.0.1", port: 80, serviceName: "web" },
    reason: "nearest",
  });
});

test("pick reuses its result object and returns the same upstream object for a service", () => {
  const { router } = routerWith(machine("m1", 80));
  const first = router.pick(request({}));
  const upstream = upstreamOf(first);
  expect(router.pick(request({}))).toBe(first);
  expect(upstreamOf(router.pick(request({})))).toBe(upstream);
});

test.each<[string, Partial<PickRequest>, string]>([
  ["an unknown host", { host: "other.test" }, "ROUTE_NO_APP"],
  [
    "an app whose only machine was tried",
    { excluded: ["m1/web@127.0.0.1:80"] },
    "ROUTE_NO_MACHINE",
  ],
])("pick returns a specific error code for %s", (_name, asked, code) => {
  const { router } = routerWith(machine("m1", 80));
  expect(router.pick(request(asked))).toEqual({ kind: "none", code });
});

test("a machine at its hard limit is full until one of its requests finishes", () => {
  const { router } = routerWith(machine("m1", 80, 1n));
  const upstream = upstreamOf(router.pick(request({})));
  router.started(upstream);
  expect(router.pick(request({}))).toEqual({ kind: "none", code: "ROUTE_ALL_FULL" });
  router.finished(upstream, "answered");
  expect(router.pick(request({})).kind).toBe("upstream");
});

test("before the routing table is ready, an unknown host yields ROUTE_NOT_READY instead of ROUTE_NO_APP", () => {
  const { router } = routerWith(machine("m1", 80));
  router.isReady = false;
  expect(router.pick(request({ host: "other.test" }))).toEqual({
    kind: "none",
    code: "ROUTE_NOT_READY",
  });
  expect(router.pick(request({})).kind).toBe("upstream");
});

test("a machine is avoided immediately after a failed connect, and restored by a successful one", () => {
  const { router } = routerWith([...machine("m1", 80), ...machine("m2", 81)]);
  const first = upstreamOf(router.pick(request({})));
  router.connectFailed(first, "ECONNREFUSED");
  const second = upstreamOf(router.pick(request({})));
  expect(second.machineId).not.toBe(first.machineId);
  router.connectFailed(second, "ETIMEDOUT");
  expect(router.pick(request({}))).toMatchObject({ reason: "lastResort" });
  router.connectRtt(first, 1);
  expect(router.pick(request({}))).toMatchObject({
    upstream: { machineId: first.machineId },
    reason: "nearest",
  });
});

test("a burst of slow connects leaves a host's distance unchanged, but slow connects for 20 seconds raise it", () => {
  let [nowMs, moves] = [0, 0];
  const { router } = routerWith(machine("m1", 80), {
    nowMs: () => nowMs,
    onHostMoved: () => (moves += 1),
  });
  const upstream = upstreamOf(router.pick(request({})));
  router.connectRtt(upstream, 0.1);
  for (; nowMs < 1_000; nowMs += 10) router.connectRtt(upstream, 5);
  expect(moves).toBe(1);
  for (; nowMs < 20_000; nowMs += 10) router.connectRtt(upstream, 5);
  expect(moves).toBe(2);
});

test("connects to a remote address are reported every five seconds, and are not samples of its publisher", () => {
  let nowMs = 0;
  const reports: unknown[] = [];
  const { router } = routerWith(machineRows("m1", { node: "n1", ip: "192.0.2.1" }), {
    nowMs: () => nowMs,
    onHostMoved: (nodeId) => reports.push(nodeId),
    onAppUsed: (use) => reports.push(use),
  });
  const upstream = upstreamOf(router.pick(request({})));
  for (; nowMs < 10_000; nowMs += 100) router.connectRtt(upstream, 7);
  const report = { appId: "a", connect: { ip: "192.0.2.1", nodeId: "n1", rttMs: 7 } };
  expect(reports).toEqual([report, report]);
});

function routerWith(
  rows: readonly RowChange[],
  options: Partial<TableRouterOptions> = {},
): { router: TableRouter } {
  const table = new RoutingTable({ standpoint: { region: "ams" } });
  const watermark = { databaseId: "d", dbVersion: 1 };
  const hostname = change("hostnames", ["a.test"], { hostname: "a.test", app_id: "a" });
  table.apply({ kind: "rows", rows: [hostname, ...rows], watermark });
  const router = new TableRouter({
    table: table.reader,
    nowMs: () => 0,
    onHostMoved: (nodeId) => table.hostMoved(nodeId),
    ...options,
  });
  router.isReady = true;
  return { router };
}

function machine(id: string, port: number, hardLimit = 0n): RowChange[] {
  const row = { id, app_id: "a", node_id: `${id}-host`, region: "ams", state: "started" };
  const service = {
    machine_id: id,
    name: "web",
    address: `127.0.0.1:${port}`,
    protocol: "http",
    soft_limit: 0n,
    hard_limit: hardLimit,
  };
  return [change("machines", [id], row), change("services", [id, "web"], service)];
}

function change(table: string, key: string[], row: RowChange["row"]): RowChange {
  return { table, key, row, actorId: "", version: 1 };
}

function request(asked: Partial<PickRequest>): PickRequest {
  return {
    host: "a.test",
    method: "GET",
    target: "/",
    attempt: 0,
    excluded: [],
    isLocal: false,
    route: asked.host ?? "a.test",
    steering: NO_STEERING,
    ...asked,
  };
}

function upstreamOf(pick: Pick): Upstream {
  if (pick.kind === "none") throw new Error(pick.code);
  return pick.upstream;
}
