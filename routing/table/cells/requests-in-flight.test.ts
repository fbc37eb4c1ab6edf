import { expect, test } from "vitest";
import { CORDON_CHECK } from "#model/rows/cordon.ts";
import { RoutingTable } from "../../routing-table.ts";
import { hostnameRow, machineRows, rowOf, rowsEvent, settingsRow } from "../../rows-fixture.ts";

const CORDON = cordonOf("m");

test("requestsInFlight reports a machine's requests only once it is cordoned (closed to new requests), and no new request can start", () => {
  const table = new RoutingTable({ standpoint: { region: "ams" } });
  table.apply(rowsEvent([hostnameRow(), ...machineRows("m")]));
  const { candidate } = table.explain("a.test", 0).candidates[0]!;
  expect(table.started(candidate)).toBe(true);
  expect([table.requestsInFlight("m"), table.requestsInFlight("unknown")]).toEqual([null, null]);
  table.apply(rowsEvent([CORDON]));
  expect(table.started(candidate)).toBe(false);
  expect(table.requestsInFlight("m")?.inFlight).toBe(1);
  expect(table.requestsInFlight("m", { isRemoved: true })).toBeNull();
  table.finished(candidate);
  expect(table.requestsInFlight("m")?.inFlight).toBe(0);
});

test.each([
  ["has a new address", machineRows("m", { port: 81 })],
  ["has been deleted", [rowOf("services", ["m", "web"], null)]],
])("requestsInFlight counts a request to a service that %s, only for its machine", (_, rows) => {
  const table = new RoutingTable({ standpoint: { region: "ams" } });
  table.apply(rowsEvent([hostnameRow(), ...machineRows("m")]));
  const { candidate } = table.explain("a.test", 0).candidates[0]!;
  expect(table.started(candidate)).toBe(true);
  table.apply(rowsEvent(rows));
  table.apply(rowsEvent([...machineRows("other"), cordonOf("other"), CORDON]));
  expect(["m", "other"].map((id) => table.requestsInFlight(id)?.inFlight)).toEqual([1, 0]);
  table.finished(candidate);
  expect(table.requestsInFlight("m")?.inFlight).toBe(0);
});

test("requestsInFlight ignores a machine's former slot after another machine has reused it", () => {
  const table = new RoutingTable({ standpoint: { region: "ams" } });
  table.apply(rowsEvent([hostnameRow(), ...machineRows("m")]));
  const { cell } = table.explain("a.test", 0).candidates[0]!.candidate;
  table.apply(rowsEvent([rowOf("services", ["m", "web"], null), CORDON]));
  table.apply(rowsEvent(machineRows("other")));
  const { candidate } = table.explain("a.test", 0).candidates[0]!;
  expect([candidate.cell, table.started(candidate)]).toEqual([cell, true]);
  expect(table.requestsInFlight("m")?.inFlight).toBe(0);
});

test("a cordoned machine (one that is closed to new requests) is not a candidate for autostart", () => {
  const table = new RoutingTable({ standpoint: { region: "ams" } });
  const settings = settingsRow({ auto_start_machines: true });
  table.apply(rowsEvent([hostnameRow(), settings, ...machineRows("m", { state: "stopped" })]));
  expect(table.region.hasLocal("a")).toBe(true);
  table.apply(rowsEvent([CORDON]));
  expect(table.region.hasLocal("a")).toBe(false);
});

function cordonOf(id: string) {
  const row = { machine_id: id, ...CORDON_CHECK, status: "critical" };
  return rowOf("checks", [id, CORDON_CHECK.service, CORDON_CHECK.name], row);
}
