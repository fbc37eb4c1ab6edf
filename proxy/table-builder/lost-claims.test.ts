/** Tests the alert for a port that a merge has given to another app. */
import { expect, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { ConditionsFixture } from "#model/conditions/conditions-fixture.ts";
import { PortConflicts } from "#model/conditions/port-conflicts.ts";
import { RoutingTable } from "#routing/routing-table.ts";
import { rowOf, rowsEvent } from "#routing/rows-fixture.ts";
import { reportLostClaim } from "./lost-claims.ts";

test.each([
  [":5432", ["a", "b"], [{ event: "port-conflict", port: ":5432", winner: "b", loser: "a" }]],
  [":5432", ["a", "a"], []],
  [":5432", ["a", null, "b"], []],
  ["shop.test", ["a", "b"], []],
])("when %s belongs to %j in turn, the alerts are %j", (name, apps, alerts) => {
  const logged: unknown[] = [];
  const write = (line: string) => void logged.push(JSON.parse(line));
  const log = createLogger({ level: "error", nowMs: () => 0, write });
  const conflicts = new PortConflicts(log);
  const table = new RoutingTable({
    standpoint: { region: "ams" },
    onRow: (change, previous) => reportLostClaim(conflicts, change, previous),
  });
  for (const app of apps)
    table.apply(rowsEvent([rowOf("hostnames", [name], app === null ? null : { app_id: app })]));
  expect(logged).toMatchObject(alerts);
});

test.each([
  ["the port is released", ":5432", null, []],
  ["the losing app claims another port", ":5433", "a", []],
  ["a third app claims another port", ":5433", "c", ["port-conflict"]],
])("after a conflict, when %s, the conditions follow", (_name, port, app, codes) => {
  const host = new ConditionsFixture();
  const conflicts = new PortConflicts(host.log);
  const table = new RoutingTable({
    standpoint: { region: "ams" },
    onRow: (change, previous) => reportLostClaim(conflicts, change, previous),
  });
  for (const one of ["a", "b"])
    table.apply(rowsEvent([rowOf("hostnames", [":5432"], { app_id: one })]));
  table.apply(rowsEvent([rowOf("hostnames", [port], app === null ? null : { app_id: app })]));
  expect(host.codes()).toEqual(codes);
});
