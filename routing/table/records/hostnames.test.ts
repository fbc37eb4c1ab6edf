/** Tests when a routing table reports that a hostname has left it. */
import { expect, test } from "vitest";
import { RoutingTable } from "../../routing-table.ts";
import { hostnameRow, rowOf, rowsEvent } from "../../rows-fixture.ts";
import { allocateSharedTable, planOfNextBuilder } from "../shared-table.ts";

const CAUGHT_UP = { kind: "caughtUp", watermark: { databaseId: "d", dbVersion: 1 } } as const;
const MOVED = rowOf("hostnames", ["b.test"], { hostname: "b.test", app_id: "a" });

function createTable() {
  const left: string[] = [];
  const size = {
    bytesMax: 2 ** 18,
    servicesMax: 16,
    hostsMax: 16,
    readers: 1,
    salt: [1, 2],
  } as const;
  const options = {
    standpoint: { region: "ams" },
    shared: allocateSharedTable(size),
    onHostnameLeft: (hostname: string) => void left.push(hostname),
  };
  const table = new RoutingTable(options);
  table.apply(rowsEvent(["a", "b", "c"].map(hostnameRow)));
  return { table, left, options };
}

test("onHostnameLeft reports a removed, moved or rewritten hostname, but not a new one", () => {
  const { table, left } = createTable();
  table.apply(
    rowsEvent([{ ...hostnameRow("a"), row: null }, MOVED, hostnameRow("c"), hostnameRow("d")]),
  );
  expect(left).toEqual(["a.test", "b.test", "c.test"]);
});

test("after a reset, onHostnameLeft reports only the hostnames that have moved or were not resent", () => {
  const { table, left } = createTable();
  table.apply({ kind: "reset", reason: "" });
  table.apply(rowsEvent([MOVED, hostnameRow("c")]));
  table.apply(CAUGHT_UP);
  expect(left).toEqual(["b.test", "a.test"]);
});

test("a table that replaces the previous one reports all hostnames", () => {
  const { left, options } = createTable();
  new RoutingTable({ ...options, shared: planOfNextBuilder(options.shared) }).publish();
  expect(left).toEqual(["*"]);
});
