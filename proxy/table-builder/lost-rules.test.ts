import { expect, test } from "vitest";
import { ConditionsFixture } from "#model/conditions/conditions-fixture.ts";
import { guardToId, ruleRowId } from "#model/rows/route-guards.ts";
import { protect } from "#model/settings/protected-settings.ts";
import { RoutingTable } from "#routing/routing-table.ts";
import { hostnameRow, rowsEvent, settingsRow } from "#routing/rows-fixture.ts";
import type { RowChange } from "#routing/types.ts";
import { LostRules } from "./lost-rules.ts";

const APP = settingsRow(protect({ ip_allow: [] }, ["ip_allow"]));
const GUARD_ID = guardToId({ appId: "a", kind: "deleted", id: "" }, "ip_allow");

test.each([
  ["by itself", [], ["app-rules-lost"]],
  ["with a guard", [guardRow(GUARD_ID)], []],
  ["with its hostname", [{ ...hostnameRow(), row: null }], []],
])(
  "a protected app that is deleted %s is logged only if it stays reachable",
  async (_how, others, events) => {
    const { host, apply } = start();
    await apply(APP, hostnameRow());
    await apply({ ...APP, row: null }, ...others);
    expect(host.events).toEqual(events);
  },
);

test("an app that SQL has deleted is reported once the record of its rule is released", async () => {
  const { host, apply } = start();
  const record = guardRow(ruleRowId("a", "added", "ip_allow"));
  await apply(APP, record, hostnameRow());
  await apply({ ...APP, row: null });
  expect(host.events).toEqual([]);
  await apply({ ...record, row: null });
  expect([host.events, host.codes()]).toEqual([["app-rules-lost"], ["access-rule-removed"]]);
});

test("each weakening is logged, and the status lists one that replaces another host's change until the next", () => {
  const { host, lost } = start();
  const column = String(APP.row?.["settings"]);
  const change = (node: string, rules: string[]) => {
    lost.ruleChanged({ app: "a", node, rules, before: column, column });
    return host.messages();
  };
  expect([change("one", ["ip_allow"]), change("one", ["ip_allow"])]).toEqual([[], []]);
  expect(change("two", ["ip_allow"])).toEqual([
    "a change on the host two has weakened ip_allow of the app a",
  ]);
  expect(change("two", [])).toEqual([]);
  expect(host.events).toEqual(Array(3).fill("access-rule-removed"));
});

function guardRow(id: string): RowChange {
  return settingsRow(protect({}, ["ip_allow"]), id);
}

function start() {
  const host = new ConditionsFixture();
  const lost = new LostRules(host.log, () => table);
  const table: RoutingTable = new RoutingTable({
    standpoint: { region: "ams" },
    onRow: (change, previous) => lost.rowChanged(change, previous),
  });
  const apply = async (...rows: RowChange[]): Promise<void> => {
    table.apply(rowsEvent(rows));
    await Promise.resolve();
  };
  return { host, lost, apply };
}
