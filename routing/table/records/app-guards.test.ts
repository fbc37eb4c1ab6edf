/** Tests how the routing table applies guards, and the order in which it applies a batch. */
import { expect, test } from "vitest";
import { protect } from "#model/settings/protected-settings.ts";
import { guardColumn, guardToId } from "#model/rows/route-guards.ts";
import { RoutingTable } from "../../routing-table.ts";
import { hostnameRow, machineRows, rowOf, rowsEvent, settingsRow } from "../../rows-fixture.ts";
import { SIZE as TABLE_SIZE } from "../../table-changes-fixture.ts";
import type { RowChange } from "../../types.ts";
import { appRouteOf } from "../app-routes.ts";
import { allocateSharedTable } from "../shared-table.ts";
import { ImageLoad } from "../memory/table-image.ts";

const SIZE = { ...TABLE_SIZE, readers: 1 };

const APP = settingsRow(protect({ ip_allow: [] }, ["ip_allow"]));
const CLOSED = guardColumn(["ip_allow"]);

test.each<[string, RowChange[], RowChange[], (string | undefined)[]]>([
  ["publishes", [], [hostnameRow(), guard("a.test"), APP], [undefined, columnOf(APP)]],
  [
    "deletes",
    [APP, guard("a.test"), hostnameRow()],
    [removal(APP), removal(guard("a.test")), removal(hostnameRow())],
    [columnOf(APP), undefined],
  ],
  [
    "opens",
    [APP, guard("a.test"), hostnameRow()],
    [settingsRow({ via: true }), removal(guard("a.test"))],
    [columnOf(APP), '{"via":true}'],
  ],
])(
  "a batch that %s a protected app shows requests no state in between",
  (_, before, batch, expected) => {
    const seen = new Set<string | undefined>();
    const look = (): void => {
      const isRouted = table.appOf("a.test") !== null;
      seen.add(isRouted ? (table.reader.settingsOf("a.test")?.column ?? "none") : undefined);
    };
    const table = new RoutingTable({ standpoint: { region: "ams" }, onRow: look });
    table.apply(rowsEvent(before));
    seen.clear();
    table.apply(rowsEvent(batch));
    look();
    expect([...seen]).toEqual(expected);
  },
);

test("an app stays closed until its last guard is removed, and its record is then freed", () => {
  const table = new RoutingTable({ standpoint: { region: "ams" } });
  const after = (row: RowChange): string | undefined => {
    table.apply(rowsEvent([row]));
    return table.reader.settingsOf(appRouteOf("a"))?.column;
  };
  const [one, other] = [guard("a.test"), guard("b.test")];
  expect([one, other, APP, removal(APP), removal(one), removal(other)].map(after)).toEqual([
    CLOSED,
    CLOSED,
    columnOf(APP),
    CLOSED,
    CLOSED,
    undefined,
  ]);
  expect(table.reader.hasApp(appRouteOf("a"))).toBe(false);
});

test("a rule that SQL wrote without its marker satisfies a guard, but a header of that name does not", () => {
  const table = new RoutingTable({ standpoint: { region: "ams" } });
  table.apply(rowsEvent([guard("a.test"), hostnameRow(), settingsRow({ ip_allow: [] })]));
  expect(table.reader.settingsOf("a.test")?.column).toBe('{"ip_allow":[]}');
  table.apply(rowsEvent([settingsRow({ request_headers: { ip_allow: "needs:ip_allow" } })]));
  expect(table.reader.settingsOf("a.test")?.column).toBe(CLOSED);
});

test("a guard from the global cluster applies only while the app has no regional row", () => {
  const table = new RoutingTable({ standpoint: { region: "ams" } });
  const after = (stream: 0 | 1, ...rows: RowChange[]): string | undefined => {
    table.apply(rowsEvent(rows), stream);
    return table.reader.settingsOf(appRouteOf("a"))?.column;
  };
  const open = settingsRow({ via: true });
  expect([
    after(1, guard("a.test"), open),
    after(0, open),
    after(0, guard("a.test")),
    // The global copy of the guard replaces the regional one.
    after(0, removal(guard("a.test"))),
    after(0, removal(open)),
  ]).toEqual([CLOSED, columnOf(open), CLOSED, columnOf(open), CLOSED]);
});

test("another region's row opens a deleted app, except while the deleting region has a machine", () => {
  const table = new RoutingTable({ standpoint: { region: "ams" } });
  const after = (stream: 0 | 1, ...rows: RowChange[]): string | undefined => {
    table.apply(rowsEvent(rows), stream);
    return table.reader.settingsOf(appRouteOf("a"))?.column;
  };
  const id = guardToId({ appId: "a", kind: "deleted", id: "" }, "ip_allow");
  const deletion = rowOf("apps", [id], { id, settings: CLOSED });
  const [open, machine] = [settingsRow({ via: true }), machineRows("m")];
  expect([
    after(0, deletion),
    after(1, deletion, open),
    after(0, ...machine),
    after(0, ...machine.map(removal)),
    after(1, removal(open)),
    after(1, open),
    after(0, ...machine, removal(deletion)),
  ]).toEqual([
    CLOSED,
    columnOf(open),
    CLOSED,
    columnOf(open),
    CLOSED,
    columnOf(open),
    columnOf(open),
  ]);
});

test("a routing table from a memory image still applies its guards", () => {
  const before = new RoutingTable({
    standpoint: { region: "ams" },
    shared: allocateSharedTable(SIZE),
  });
  before.apply(rowsEvent([APP, guard("a.test"), hostnameRow()]));
  const [image, shared] = [before.image(), allocateSharedTable(SIZE)];
  const load = ImageLoad.begin(shared, image);
  if (!load.ok) throw new Error(load.error);
  for (const [at, part] of load.value.parts.entries()) part.set(image.parts[at] as Uint8Array);
  load.value.finish();
  const table = new RoutingTable({ standpoint: { region: "ams" }, shared });
  table.apply(rowsEvent([removal(APP)]));
  expect(table.reader.settingsOf("a.test")?.column).toBe(CLOSED);
});

function guard(hostname: string): RowChange {
  const id = guardToId({ appId: "a", kind: "hostnames", id: hostname }, "rule");
  return rowOf("apps", [id], { id, settings: guardColumn(["ip_allow"]) });
}

function removal(change: RowChange): RowChange {
  return { ...change, row: null };
}

function columnOf({ row }: RowChange): string {
  return String(row?.["settings"]);
}
