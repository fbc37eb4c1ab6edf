/** Tests the alert for a port that a merge has given to another app. */
import { expect, test } from "vitest";
import { createLogger } from "#base/logger.ts";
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
  const table = new RoutingTable({
    standpoint: { region: "ams" },
    onRow: (change, previous) => reportLostClaim(log, change, previous),
  });
  for (const app of apps)
    table.apply(rowsEvent([rowOf("hostnames", [name], app === null ? null : { app_id: app })]));
  expect(logged).toMatchObject(alerts);
});
