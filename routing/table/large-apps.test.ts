/** Tests apps with many services, checks and routes: their candidates, and the work that they cause. */
import * as fc from "fast-check";
import { beforeAll, describe, expect, test } from "vitest";
import { runCounted } from "#tests/fuzz/step-counter.ts";
import { IS_FULL } from "#tests/support/rounds.ts";
import type { RoutingTable } from "../routing-table.ts";
import { rowsEvent, settingsRow } from "../rows-fixture.ts";
import type { RowChange } from "../types.ts";
import { appRouteOf } from "./app-routes.ts";
import {
  checkRow,
  machineRow,
  machinesWithServices,
  namedHostnameRow,
  planOf,
  RULE_TARGET,
  serviceRow,
  tableOf,
} from "./large-apps-fixture.ts";
import { ImageLoad } from "./memory/table-image.ts";
import { tcpRouteOf } from "./tcp-routes.ts";

test("property: patching the routes of an app with many services gives the same candidates as a full rebuild", async () => {
  const names = Array.from({ length: 60 }, (_, at) => `s${at}`);
  const someNames = fc.subarray(names);
  const machine = fc.constantFrom("m0", "m1", "m2");
  const name = fc.constantFrom(...names.slice(0, 6));
  const batch = fc.oneof(
    fc
      .tuple(machine, someNames, fc.constantFrom("http", "http", "tcp", null))
      .map(([id, some, protocol]) => some.map((one) => serviceRow(id, one, protocol))),
    fc
      .tuple(machine, someNames, fc.constantFrom("passing", "critical", null))
      .map(([id, some, status]) => some.map((one) => checkRow(id, one, "up", status))),
    fc
      .tuple(machine, fc.constantFrom("a", "a", "b", null))
      .map(([id, app]) => [machineRow(id, app)]),
    fc
      .tuple(name, fc.constantFrom("", "tcp@", "tls@", null))
      .map(([one, prefix]) => [namedHostnameRow(one, prefix === null ? null : prefix + one)]),
    fc.constantFrom([RULE_TARGET], [settingsRow({ route_from: ["a"] }, "b")], [settingsRow({})]),
  );
  const routes = ["a", "b"].flatMap((app) => [
    appRouteOf(app),
    ...names.flatMap((one) => [appRouteOf(app, one), tcpRouteOf(app, one)]),
  ]);
  const candidatesOf = ({ reader }: RoutingTable) =>
    routes.map((route) =>
      reader.candidates(route, 0).map(({ candidate, avoidedFor }) => candidate.key + avoidedFor),
    );
  await fc.assert(
    fc.property(fc.array(fc.array(batch, { maxLength: 3 }), { size: "medium" }), (events) => {
      const table = tableOf([RULE_TARGET, machineRow("m0"), machineRow("m1")]);
      const rowByKey = new Map<string, RowChange>();
      for (const rows of events.map((batches) => batches.flat())) {
        table.apply(rowsEvent(rows));
        for (const row of rows) rowByKey.set(`${row.table} ${row.key.join()}`, row);
      }
      const fresh = tableOf([
        RULE_TARGET,
        machineRow("m0"),
        machineRow("m1"),
        ...rowByKey.values(),
      ]);
      expect(candidatesOf(table)).toEqual(candidatesOf(fresh));
      for (const one of rowByKey.values()) expect(table.row(one) === null).toBe(one.row === null);
    }),
    { numRuns: IS_FULL ? 1_000 : 25 },
  );
});

test("a routing rule finds each service of an app that has hundreds, and no other", () => {
  const table = tableOf([RULE_TARGET, ...machinesWithServices(3, 100)]);
  const machineAt = (service: string) => table.pick(appRouteOf("a", service), [], 0).candidate;
  for (const id of ["m0", "m1", "m2"]) {
    for (let at = 0; at < 100; at += 1) expect(machineAt(`${id}-${at}`)?.machineId).toBe(id);
  }
  table.apply(rowsEvent([machineRow("m1", null)]));
  expect(["m0-7", "m1-7", "m3-7"].map((name) => machineAt(name)?.machineId)).toEqual([
    "m0",
    undefined,
    undefined,
  ]);
});

test("a snapshot has a new layout only if an app has enough routes to need the index", () => {
  const [empty, few, many] = [0, 10, 100].map((count) =>
    tableOf([RULE_TARGET, ...machinesWithServices(1, count)]).image(),
  );
  expect(few?.layout).toBe(empty?.layout);
  expect(many?.layout).not.toBe(empty?.layout);
  expect(many && ImageLoad.begin(planOf(), many).ok).toBe(true);
});

describe("the steps for an app that is four times as large", () => {
  let growth: Record<string, number>;
  beforeAll(async () => {
    growth = await runCounted(new URL("large-apps-fixture.ts", import.meta.url), "measureGrowth");
  });

  test.each(["becomeRuleTarget", "addHostnames", "exposeOverTcp", "publishAndDelete"])(
    "grow linearly for %s",
    (scenario) => {
      expect(growth[scenario]).toBeGreaterThan(3);
      expect(growth[scenario]).toBeLessThan(5);
    },
  );

  test("do not grow with the number of preferred regions that have no machine", () => {
    expect(growth["preferAbsentRegions"]).toBeLessThan(1.1);
  });

  // Only the probe lengths of the hash tables and one scan for idle routes depend on the app's size.
  test.each(["failOneMachine", "pickByService"])("less than double for %s", (scenario) => {
    expect(growth[scenario]).toBeLessThan(2);
  });
});
