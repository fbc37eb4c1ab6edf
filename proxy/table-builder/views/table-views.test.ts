import { expect, test } from "vitest";
import { VERSION_ROW } from "#model/rows/machine-version.ts";
import { RoutingTable } from "#routing/routing-table.ts";
import { hostnameRow, machineRows, rowOf, rowsEvent, settingsRow } from "#routing/rows-fixture.ts";
import type { RowChange } from "#routing/types.ts";
import { viewMachines, viewSettings, type ViewContext } from "./table-views.ts";
import { viewHealth } from "./health-views.ts";

function contextOf(...rows: readonly (RowChange | readonly RowChange[])[]): ViewContext {
  const table = new RoutingTable({ standpoint: { region: "ams" } });
  table.apply(rowsEvent([hostnameRow(), ...rows.flat()]));
  return { table, defaults: { via: false }, nowMs: 0 };
}

function verdictsOf(context: ViewContext): string[] {
  const { machines } = viewMachines(context, { app: "a", after: "", limit: 100 });
  return machines.map(({ id, traffic, reason }) => `${id} ${traffic}: ${reason}`);
}

function servingCounts({ table, nowMs }: ViewContext, apps: string[]): (number | null)[] {
  return viewHealth(table, apps, nowMs).map(({ serving }) => serving);
}

function versionRow(id: string, status: string): RowChange {
  return rowOf("checks", [id, VERSION_ROW.service, VERSION_ROW.name], { status });
}

const HEALTHY = "active: it is healthy, and among the nearest available machines";

test("each machine has the reason why it does or does not get traffic", () => {
  const context = contextOf(
    machineRows("near"),
    machineRows("far", { region: "syd" }),
    machineRows("barred", { region: "iad" }),
    machineRows("off", { state: "stopped" }),
    machineRows("sick"),
    rowOf("checks", ["sick", "web", "up"], { status: "critical" }),
    settingsRow({ excluded_regions: ["iad"] }),
  );
  expect(verdictsOf(context)).toEqual([
    'barred none: its region "iad" is in excluded_regions',
    "far standby: a nearer machine has spare capacity",
    `near ${HEALTHY}`,
    'off none: the machine\'s state is "stopped"',
    "sick none: a check is not passing",
  ]);
});

test("a machine is active if a split or a hostname's service leads to it, even if it is farther away", () => {
  const context = contextOf(
    ...["v1", "v2", "v3"].flatMap((id) => [
      machineRows(id, { region: id === "v2" ? "syd" : "ams" }),
      versionRow(id, id),
    ]),
    rowOf("machines", ["api"], { app_id: "a", region: "syd", state: "started" }),
    rowOf("services", ["api", "api"], { name: "api", address: "127.0.0.1:1", protocol: "http" }),
    versionRow("api", "v1"),
    rowOf("hostnames", ["api.test"], { app_id: "a", service: "a/api" }),
    settingsRow({ split: { to: [{ version: "v1" }, { version: "v2" }] } }),
  );
  expect(verdictsOf(context)).toEqual([
    `api ${HEALTHY}`,
    `v1 ${HEALTHY}`,
    `v2 ${HEALTHY}`,
    'v3 none: no traffic is assigned to its version, "v3"',
  ]);
});

test("a machine with a TCP service gets traffic through its app's port, unless a check fails", () => {
  const context = contextOf(
    ["db-1", "db-2"].flatMap((id) => machineRows(id, { protocol: "tcp" })),
    rowOf("checks", ["db-2", "web", "up"], { status: "critical" }),
    rowOf("hostnames", [":5432"], { app_id: "a", service: "a/tcp@web" }),
  );
  expect(verdictsOf(context)).toEqual([`db-1 ${HEALTHY}`, "db-2 none: a check is not passing"]);
});

test("the pages of a large app list every machine once", () => {
  const ids = Array.from({ length: 2_100 }, (_, at) => `m${(at * 11) % 2_100}`);
  const context = contextOf(ids.flatMap((id) => machineRows(id)));
  const listed: string[] = [];
  for (let after: string | null = ""; after !== null;) {
    const page = viewMachines(context, { app: "a", after, limit: 500 });
    expect(page.total).toBe(2_100);
    listed.push(...page.machines.filter(({ traffic }) => traffic !== "none").map(({ id }) => id));
    after = page.next;
  }
  expect(listed).toEqual(ids.toSorted());
});

test("an app's settings and rules are shown without secrets", () => {
  const routes = [
    {
      name: "beta",
      match: [{ path_prefix: "/beta", headers: { key: "hush" } }],
      to: [{ app: "b" }],
    },
  ];
  const view = viewSettings(
    contextOf(settingsRow({ routes, request_headers: { key: "hush" }, typo: 1 })),
    "a",
  );
  expect(view).toEqual({
    isKnown: true,
    needs_machines: "sometimes",
    default_service: null,
    rules: [{ name: "beta", match: "path_prefix /beta and header key", action: "forward to b" }],
    settings: [
      { name: "via", value: "false", from: "proxy.app_defaults" },
      { name: "request_headers", value: '{"key":"[secret]"}', from: "app" },
    ],
    warnings: ["The setting typo is not valid."],
  });
});

test("a machine that has refused its last connection does not count as able to serve after its backoff", () => {
  const context = { ...contextOf(machineRows("down")), nowMs: 3_600_000 };
  const count = () => servingCounts(context, ["a"]);
  const { candidate } = context.table.reader.candidates("a.test", 0, 1)[0]!;
  context.table.connectFailed(candidate, 0);
  expect(count()).toEqual([0]);
  expect(verdictsOf(context)).toEqual(["down none: the last attempt to connect to it failed"]);
  context.table.reader.connected(candidate, 1);
  expect(count()).toEqual([1]);
});

test("a machine that is stopped or has a critical check does not count as able to serve", () => {
  const context = contextOf(
    machineRows("up"),
    machineRows("tcp", { protocol: "tcp" }),
    machineRows("off", { state: "stopped" }),
    machineRows("sick", { app: "b" }),
    rowOf("checks", ["sick", "web", "up"], { status: "critical" }),
    ...Array.from({ length: 2_501 }, (_, at) => machineRows(`m${at}`, { app: "large" })),
  );
  const apps = ["a", "b", "unknown", "large", "a"];
  expect(servingCounts(context, apps)).toEqual([2, 0, 0, 2_501, 2]);
});

test.each([
  ["", "ams", 0],
  ["ams", "", 0],
  ["ams", "syd", 200],
])(
  "an edge in the region %j shows a loopback machine in %j at %i ms",
  (region, ofMachine, rttMs) => {
    const table = new RoutingTable({ standpoint: { region } });
    table.apply(rowsEvent([hostnameRow(), ...machineRows("m", { region: ofMachine })]));
    const { machines } = viewMachines(
      { table, defaults: {}, nowMs: 0 },
      { app: "a", after: "", limit: 1 },
    );
    expect(machines).toMatchObject([{ rtt_ms: rttMs }]);
  },
);
