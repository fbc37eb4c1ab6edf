/**
 * Tests which of a machine's services receives a hostname's requests, using complete routing
 * tables.
 */
import { describe, expect, test } from "vitest";
import { CORDON_CHECK } from "#model/rows/cordon.ts";
import { settingsRow } from "../rows-fixture.ts";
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

test.each([
  ["web", "admin"],
  ["web", "api"],
  ["frontend", "adminPanel"],
  ["site", "emailWorker"],
  ["server", "jobs"],
  ["app", "console"],
  ["worker", "metrics"],
  ["8080", "9090"],
])(
  "a machine with only %s receives all requests, and one with only %s receives none",
  (main, other) => {
    const rows = [
      hostname("a.test"),
      ...machine("m1", { [main]: 1 }),
      ...machine("m2", { [other]: 2 }),
    ];
    for (const ordered of [rows, rows.toReversed()]) {
      const table = tableOf([]);
      for (const row of ordered) feed(table, [row]);
      expect(servicesOf(table, "a.test")).toEqual([main]);
      expect(table.explain("a.test", 0)).toMatchObject({
        service: { names: [main], saidBy: "order" },
        excluded: [
          { machineId: "m2", serviceName: other, reason: expect.stringContaining("not chosen") },
        ],
      });
    }
  },
);

describe.each([
  ["fails its check", check("m1", "", "critical")],
  [
    "is cordoned",
    change("checks", ["m1", "", CORDON_CHECK.name], {
      ...CORDON_CHECK,
      machine_id: "m1",
      status: "critical",
    }),
  ],
  ["is stopped", change("machines", ["m1"], { id: "m1", app_id: "a", state: "stopped" })],
])("while the only machine with the service web %s", (_name, down) => {
  const tableWith = (other: string): RoutingTable => {
    const table = tableOf([
      hostname("a.test"),
      ...machine("m1", { web: 1 }),
      ...machine("m2", { [other]: 2 }),
    ]);
    feed(table, [down]);
    return table;
  };

  test.each(["admin", "jobs", "worker-2", "http-metrics"])("%s receives no requests", (other) => {
    const table = tableWith(other);
    expect(servicesOf(table, "a.test")).toEqual([]);
    expect(table.explain("a.test", 0).service?.names).toEqual(["web"]);
  });

  test.each(["app", "http", "web2"])("a machine that has renamed it to %s serves", (other) => {
    expect(servicesOf(tableWith(other), "a.test")).toEqual([other]);
  });
});

test("the old service keeps serving until a machine with a better name has passed its check", () => {
  const table = tableOf([hostname("a.test"), ...machine("m1", { server: 1 })]);
  feed(table, [...machine("m2", { web: 2 }), check("m2", "web", "critical")]);
  expect(servicesOf(table, "a.test")).toEqual(["server"]);
  feed(table, [check("m2", "web", "passing")]);
  expect(servicesOf(table, "a.test")).toEqual(["web"]);
});

test.each([
  ["http", "web"],
  ["api", "api-v2"],
  ["app-41", "app-42"],
])("machines with %s and %s share the requests", (one, other) => {
  const rows = [...machine("m1", { [one]: 1 }), ...machine("m2", { [other]: 2 })];
  expect(servicesOf(tableOf([hostname("a.test"), ...rows]), "a.test")).toEqual([one, other]);
});

test("a machine that can be autostarted keeps its service selected", () => {
  const table = tableOf([
    hostname("a.test"),
    settingsRow({ auto_start_machines: true }),
    ...machine("m1", { web: 1 }),
    ...machine("m2", { api: 2 }),
    change("machines", ["m1"], { id: "m1", app_id: "a", node_id: "n", state: "stopped" }),
  ]);
  expect(table.pick("a.test", [], 0).candidate).toBeNull();
});

test("a private name is chosen as an app's only service, unless other regions' machines are unknown", () => {
  const rows = [hostname("a.test"), ...machine("m1", { admin: 1 })];
  expect(servicesOf(tableOf(rows), "a.test")).toEqual(["admin"]);
  const table = new RoutingTable({ standpoint: { region: "x" }, isRegional: true });
  feed(table, rows);
  expect([servicesOf(table, "a.test"), table.region.hasLocal("a")]).toEqual([[], false]);
  feed(table, [hostname("admin.test", "a/admin")]);
  expect([servicesOf(table, "admin.test"), table.region.hasLocal("a")]).toEqual([["admin"], true]);
  feed(table, machine("m2", { jobs: 2 }));
  expect(servicesOf(table, "a.test")).toEqual([]);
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
