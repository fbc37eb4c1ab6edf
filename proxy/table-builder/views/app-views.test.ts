import { expect, test } from "vitest";
import { CORDON_CHECK } from "#model/rows/cordon.ts";
import { guardColumn, guardToId } from "#model/rows/route-guards.ts";
import { RoutingTable } from "#routing/routing-table.ts";
import { hostnameRow, machineRows, rowOf, rowsEvent, settingsRow } from "#routing/rows-fixture.ts";
import { SCAN_STEP_RECORDS } from "#routing/table/scan-steps.ts";
import type { RowChange } from "#routing/types.ts";
import { listUnhealthy, viewHealth } from "./health-views.ts";
import { viewMachines, viewSettings, type ViewContext } from "./table-views.ts";

const REDIRECT = { redirect: { host: "b.test" } };

test("an app is unhealthy if a started machine cannot serve, or if nothing serves its hostname", async () => {
  const cordon = (id: string) =>
    rowOf("checks", [id, "", CORDON_CHECK.name], { status: "critical" });
  const { table } = contextOf(
    ...["fine", "empty", "idle", "redirect", "refused", "path"].map((app) => hostnameRow(app)),
    machineRows("f1", { app: "fine" }),
    machineRows("f2", { app: "fine" }),
    cordon("f2"),
    machineRows("c1", { app: "cordoned" }),
    cordon("c1"),
    machineRows("i1", { app: "idle", state: "stopped" }),
    settingsRow({ routes: [REDIRECT] }, "redirect"),
    settingsRow({ via: false }, "unpublished"),
    machineRows("r1", { app: "refused" }),
    machineRows("s1", { app: "sick" }),
    machineRows("s2", { app: "sick" }),
    rowOf("checks", ["s2", "web", "up"], { status: "critical" }),
    machineRows("p1", { app: "path" }),
    rowOf("machines", ["p2"], { app_id: "path", state: "started" }),
    rowOf("services", ["p2", "api"], { name: "api", address: "127.0.0.1:1", protocol: "http" }),
    rowOf("hostnames", ["api.test"], { app_id: "path", service: "path/api" }),
  );
  for (const host of ["refused.test", "api.test"])
    table.connectFailed(table.reader.candidates(host, 0, 1)[0]!.candidate, 0);
  const page = (after: string) => listUnhealthy(table, { kind: "unhealthyApps", after, limit: 3 });
  expect(await page("")).toEqual(["cordoned", "empty", "path"]);
  expect(await page("path")).toEqual(["refused", "sick"]);
  expect(viewHealth(table, ["fine", "empty", "sick"], 0)).toEqual([
    { serving: 1, problem: null },
    { serving: 0, problem: "no-machines" },
    { serving: 1, problem: "machines" },
  ]);
});

test("the scan for unhealthy apps runs in steps, decodes no healthy machine, and is shared by its viewers", async () => {
  const apps = Array.from({ length: SCAN_STEP_RECORDS }, (_, at) => `app-${at}`);
  const { table } = contextOf(apps.flatMap((app) => machineRows(app, { app })));
  expect(table.inspector.healthOf("app-1", { nowMs: 0, rowsMax: 0 })).toMatchObject({
    serving: 1,
    rows: 0,
  });
  const scan = table.inspector.findUnhealthy.bind(table.inspector);
  expect([...scan(() => 0, 0)]).toHaveLength(2);
  let scans = 0;
  table.inspector.findUnhealthy = (...args) => {
    scans += 1;
    return scan(...args);
  };
  const pages = ["", "a", "b"].map((after) =>
    listUnhealthy(table, { kind: "unhealthyApps", after, limit: 1 }),
  );
  expect([await Promise.all(pages), scans]).toEqual([[[], [], []], 1]);
});

test("an app with too many failing machines to check is unhealthy, and has no count", () => {
  const ids = Array.from({ length: 2_000 }, (_, at) => `m${at}`);
  const { table } = contextOf(
    ids.flatMap((id) => [
      ...machineRows(id),
      rowOf("checks", [id, "web", "up"], { status: "critical" }),
    ]),
  );
  expect(viewHealth(table, ["a"], 0)).toEqual([{ serving: null, problem: "machines" }]);
});

test.each([
  [{}, "always"],
  [{ routes: [REDIRECT] }, "never"],
  [{ routes: [{ match: { path_prefix: "/" }, respond: { status: 410 } }, {}] }, "never"],
  [{ routes: [{ to: { app: "b" } }] }, "never"],
  [{ split: { to: [{ app: "b" }] } }, "never"],
  [{ routes: [{ match: { path: "/old" }, ...REDIRECT }] }, "sometimes"],
  [{ routes: [{ hostnames: ["www.a.test"], ...REDIRECT }] }, "sometimes"],
  [{ routes: [{ match: { path: "/api" }, to: { service: "api" } }, REDIRECT] }, "sometimes"],
])("an app with the settings %j needs its machines %s", (settings, demand) => {
  expect(viewSettings(contextOf(settingsRow(settings)), "a")).toMatchObject({
    needs_machines: demand,
    warnings: [],
  });
});

test("a deleted app with access rules is unknown, and a machine that is left is denied because of the deletion", () => {
  const id = guardToId({ appId: "a", kind: "deleted", id: "" }, "ip_allow");
  const guard = rowOf("apps", [id], { id, settings: guardColumn(["ip_allow"]) });
  expect(viewSettings(contextOf(guard), "a").isKnown).toBe(false);
  expect(viewSettings(contextOf(guard, machineRows("m1")), "a")).toMatchObject({
    isKnown: true,
    warnings: ["All requests are denied, because the app was deleted while it had access rules."],
  });
});

test("a machine without a region has that of its host", () => {
  const context = contextOf(
    rowOf("nodes", ["w1"], { id: "w1", actor_id: "w", kind: "worker", region: "syd" }),
    rowOf("machines", ["m1"], { app_id: "a", node_id: "w1", region: "", state: "stopped" }),
    rowOf("machines", ["m2"], { app_id: "a", node_id: "w1", region: "iad", state: "stopped" }),
  );
  const { machines } = viewMachines(context, { app: "a", after: "", limit: 2 });
  expect(machines.map(({ region }) => region)).toEqual(["syd", "iad"]);
});

function contextOf(...rows: readonly (RowChange | readonly RowChange[])[]): ViewContext {
  const table = new RoutingTable({ standpoint: { region: "ams" } });
  table.apply(rowsEvent(rows.flat()));
  return { table, defaults: {}, nowMs: 0 };
}
