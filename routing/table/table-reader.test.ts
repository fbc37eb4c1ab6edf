import { expect, test, vi } from "vitest";
import { noteWaiting } from "../limits/limit-waiting.ts";
import { RoutingTable } from "../routing-table.ts";
import { hostnameRow, machineRows, rowOf, rowsEvent } from "../rows-fixture.ts";
import { HERE, SIZE } from "../table-changes-fixture.ts";
import { allocateSharedTable, attachReader, planOfReader } from "./shared-table.ts";

const STOP = machineRows("m1", { state: "stopped" });
const MOVE = rowOf("hostnames", ["a.test"], { hostname: "a.test", app_id: "b" });

test.each([
  ["gets a new address", machineRows("m1", { port: 81 })],
  ["is replaced", [...machineRows("m2", { port: 81 }), ...STOP]],
  ["is replaced by another app's", [...machineRows("m2", { app: "b", port: 81 }), MOVE, ...STOP]],
])("a pick finds the new machine if the only one %s in the middle of the pick", (_, rows) => {
  const { table, reader } = createTable();
  // A pick calls this after it has read the offset of its candidates, and before it scans them.
  vi.spyOn(reader.cells, "isAnyAvoided").mockImplementationOnce(() => {
    table.apply(rowsEvent(rows));
    return false;
  });
  expect(reader.pick("a.test", [], 0).candidate?.port).toBe(81);
});

test("a request waits if its hostname has moved to an app whose machines are in the same batch", () => {
  const { table, reader, onRebuild } = createTable();
  onRebuild.mockImplementation(() => reader.pick("a.test", [], 0).reason);
  table.apply(rowsEvent([...machineRows("m2", { app: "b" }), MOVE]));
  expect(onRebuild).toHaveLastReturnedWith("allFull");
  expect(reader.pick("a.test", [], 0).candidate?.machineId).toBe("m2");
});

test("a request does not wait once the batch has left its app without machines", () => {
  const { table, reader } = createTable();
  table.apply(rowsEvent([MOVE]));
  expect(reader.pick("a.test", [], 0).reason).toBe("noMachine");
});

test("a request that waits for an app without local machines marks no service as awaited", () => {
  const { reader } = createTable();
  const mark = vi.spyOn(reader.cells.limits, "noteWaiting");
  // Offset 0 stands for an empty list. The word there is the table's format, which can be any number.
  reader.memory.words[0] = 3;
  noteWaiting(0, reader, 0);
  expect(mark).not.toHaveBeenCalled();
});

function createTable() {
  const shared = allocateSharedTable({ ...SIZE, readers: 2 });
  const onRebuild = vi.fn<() => unknown>();
  const table = new RoutingTable({ standpoint: HERE, shared, onRebuild });
  table.apply(rowsEvent([hostnameRow(), ...machineRows("m1")]));
  return { table, onRebuild, reader: attachReader(planOfReader(shared, 1)) };
}
