import { expect, test } from "vitest";
import { SUSPENDED_RULE, SUSPENSION_COLUMN, suspensionRowId } from "#model/rows/suspensions.ts";
import { rulesOfColumn } from "#model/settings/protected-settings.ts";
import { RoutingTable } from "../../routing-table.ts";
import { hostnameRow, machineRows, rowOf, rowsEvent, settingsRow } from "../../rows-fixture.ts";

test("an app stays suspended until its last suspension is deleted, even if its settings imitate the rule", () => {
  const table = tableWith({ [SUSPENDED_RULE]: true, blocking_routes: true });
  table.apply(rowsEvent([suspension("one", true), suspension("two", true)]));
  table.apply(rowsEvent([suspension("one", false)]));
  expect(rulesOfColumn(columnOf(table))).toEqual([SUSPENDED_RULE]);
  table.apply(rowsEvent([suspension("two", false)]));
  expect(rulesOfColumn(columnOf(table))).toEqual([]);
});

test("a suspended app keeps only the settings that stop its idle machines", () => {
  const autostop = { auto_start_machines: true, auto_stop_after_ms: 5_000 };
  const table = tableWith({ ...autostop, min_machines_running: 1, route_from: ["b"] });
  table.apply(rowsEvent([suspension("one", true)]));
  expect(JSON.parse(columnOf(table))).toEqual({
    ...autostop,
    required_regions: ["needs:@suspended"],
  });
});

test("the suspension serial changes with a suspension, but not with a suspended app's settings", () => {
  const table = tableWith({});
  table.apply(rowsEvent([suspension("one", true)]));
  const serial = table.reader.suspensionSerial();
  table.apply(rowsEvent([settingsRow({ via: true })]));
  expect(serial).not.toBe(0);
  expect(table.reader.suspensionSerial()).toBe(serial);
});

function tableWith(settings: object): RoutingTable {
  const table = new RoutingTable({ standpoint: { region: "ams" } });
  table.apply(rowsEvent([settingsRow(settings), hostnameRow(), ...machineRows("m")]));
  return table;
}

function suspension(host: string, exists: boolean) {
  const id = suspensionRowId("a", host);
  return rowOf("apps", [id], exists ? { id, settings: SUSPENSION_COLUMN } : null);
}

function columnOf(table: RoutingTable): string {
  return table.reader.settingsOf("a.test")?.column ?? "";
}
