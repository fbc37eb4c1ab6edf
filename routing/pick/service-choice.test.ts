/**
 * Tests which of a machine's services receives a hostname's requests, using complete routing
 * tables.
 */
import { expect, test } from "vitest";
import { appRouteOf } from "../table/app-routes.ts";
import { RoutingTable } from "../routing-table.ts";
import type { RowChange } from "../types.ts";
import { compareServices } from "./service-choice.ts";

const WEB_AND_METRICS = { web: 8080, metrics: 9090 };

test("a hostname routes to the service that it specifies, and otherwise to the app's default service", () => {
  const table = tableOf([
    ...machine("m1", { api: 1, web: 2, metrics: 3 }),
    app({ default_service: "api" }),
    hostname("a.test"),
    hostname("metrics.test", "a/metrics"),
  ]);
  expect(servicesOf(table, "a.test")).toEqual(["api"]);
  expect(servicesOf(table, "metrics.test")).toEqual(["metrics"]);
  expect(table.explain("a.test", 0)).toMatchObject({
    service: { names: ["api"], saidBy: "app" },
    excluded: [
      { serviceName: "metrics", reason: 'requests go to the service "api"' },
      { serviceName: "web", reason: 'requests go to the service "api"' },
    ],
  });
  expect(table.explain("metrics.test", 0).service).toEqual({
    names: ["metrics"],
    saidBy: "hostname",
  });
});

test("the fallback service choice does not depend on row order or on health checks", () => {
  const rows = [hostname("a.test"), ...machine("m1", WEB_AND_METRICS)];
  for (const table of [tableOf(rows), tableOf(rows.toReversed())]) {
    expect(servicesOf(table, "a.test")).toEqual(["web"]);
    expect(table.explain("a.test", 0).service).toEqual({ names: ["web"], saidBy: "order" });
    feed(table, [check("m1", "web", "critical")]);
    expect(servicesOf(table, "a.test")).toEqual([]);
  }
});

test("a machine's only HTTP service receives requests regardless of its name", () => {
  const table = tableOf([
    hostname("a.test"),
    ...machine("m1", { v1: 1 }),
    ...machine("m2", { v2: 2 }),
  ]);
  expect(servicesOf(table, "a.test")).toEqual(["v1", "v2"]);
  expect(table.explain("a.test", 0).service).toEqual({ names: ["v1", "v2"], saidBy: "onlyOne" });
});

test("the service of a site's path is never the fallback, even as a machine's only service", () => {
  const rows = [...machine("m1", { server: 1 }), ...machine("m2", { "site-path:api": 2 })];
  expect(servicesOf(tableOf([hostname("a.test"), ...rows]), "a.test")).toEqual(["server"]);
});

test("the service of a site's path stays reachable by name after the app has lost its rules", () => {
  const rows = [...machine("m1", { web: 1 }), ...machine("m2", { "site-path:api": 2 })];
  const table = tableOf([hostname("a.test"), ...rows]);
  expect(table.pick(appRouteOf("a", "site-path:api"), [], 0).candidate?.machineId).toBe("m2");
});

test("a hostname that specifies a missing service does not fall back to another service", () => {
  const table = tableOf([hostname("a.test", "a/wbe"), ...machine("m1", WEB_AND_METRICS)]);
  expect(servicesOf(table, "a.test")).toEqual([]);
  expect(table.explain("a.test", 0).excluded).toEqual([
    {
      machineId: "m1",
      serviceName: "",
      reason: 'the machine has no service named "wbe"',
      isMismatch: true,
    },
  ]);
});

test("a hostname ignores a service column that still refers to its previous app", () => {
  const table = tableOf([hostname("a.test", "before/web"), ...machine("m1", { api: 1 })]);
  expect(servicesOf(table, "a.test")).toEqual(["api"]);
});

test("each service has its own concurrency limits, and a full service's requests do not overflow to another service", () => {
  const table = tableOf([
    hostname("a.test"),
    hostname("metrics.test", "metrics"),
    ...machine("m1", WEB_AND_METRICS, 1n),
  ]);
  const { candidate } = table.pick("a.test", [], 0);
  expect(candidate && table.started(candidate)).toBe(true);
  expect(table.pick("a.test", [], 0).reason).toBe("allFull");
  expect(table.pick("metrics.test", [], 0)).toMatchObject({
    candidate: { serviceName: "metrics" },
    reason: "nearest",
  });
});

test("a non-default service stops receiving traffic when the last hostname that specifies it is removed", () => {
  const table = tableOf(machine("m1", WEB_AND_METRICS));
  feed(table, [hostname("a.test", "a/metrics"), hostname("b.test", "a/metrics")]);
  const { candidate } = table.pick("b.test", [], 0);
  feed(table, [hostname("a.test")]);
  expect([table.started(candidate!), servicesOf(table, "b.test")]).toEqual([true, ["metrics"]]);
  feed(table, [{ ...hostname("b.test"), row: null }]);
  expect([table.started(candidate!), servicesOf(table, "a.test")]).toEqual([false, ["web"]]);
});

test("compareServices sorts public names first, private names last, and otherwise alphabetically", () => {
  const names = ["prometheus", "http-metrics", "api", "web", "admin", "http-alt", "8080"];
  expect(names.toSorted(compareServices)).toEqual([
    "http-alt",
    "web",
    "8080",
    "api",
    "admin",
    "http-metrics",
    "prometheus",
  ]);
});

/** Returns the names of the services that can receive requests for `host`. */
function servicesOf(table: RoutingTable, host: string): string[] {
  const { candidates } = table.explain(host, 0);
  const picked = table.pick(host, [], 0).candidate;
  expect(picked === null).toBe(candidates.length === 0);
  return candidates.map(({ candidate }) => candidate.serviceName).toSorted();
}

function tableOf(rows: readonly RowChange[]): RoutingTable {
  const table = new RoutingTable({ standpoint: { region: "x" } });
  feed(table, rows);
  return table;
}

function feed(table: RoutingTable, rows: readonly RowChange[]): void {
  table.apply({ kind: "rows", rows, watermark: { databaseId: "d", dbVersion: 1 } });
}

function change(table: string, key: string[], row: RowChange["row"]): RowChange {
  return { table, key, row, actorId: "", version: 1 };
}

function app(row: { default_service: string }): RowChange {
  return change("apps", ["a"], { id: "a", ...row });
}

function hostname(name: string, service: string | null = null): RowChange {
  return change("hostnames", [name], { hostname: name, app_id: "a", service });
}

function check(machineId: string, service: string, status: string): RowChange {
  const row = { machine_id: machineId, service, name: "up", status };
  return change("checks", [machineId, service, "up"], row);
}

function machine(id: string, services: Record<string, number>, hardLimit = 0n): RowChange[] {
  const row = { id, app_id: "a", node_id: "n", region: "x", state: "started" };
  return [
    change("machines", [id], row),
    ...Object.entries(services).map(([name, port]) =>
      change("services", [id, name], {
        machine_id: id,
        name,
        protocol: "http",
        address: `127.0.0.1:${port}`,
        hard_limit: hardLimit,
      }),
    ),
  ];
}
