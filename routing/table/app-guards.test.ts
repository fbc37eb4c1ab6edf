/** Tests how the routing table applies guards, and the order in which it applies a batch. */
import { expect, test } from "vitest";
import { protect } from "#base/protected-settings.ts";
import { guardColumn, guardToId } from "#base/route-guards.ts";
import { RoutingTable } from "../routing-table.ts";
import { hostnameRow, rowOf, rowsEvent, settingsRow } from "../rows-fixture.ts";
import type { RowChange } from "../types.ts";
import { appRouteOf } from "./app-routes.ts";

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

function guard(hostname: string): RowChange {
  const id = guardToId({ appId: "a", kind: "hostnames", id: hostname });
  return rowOf("apps", [id], { id, settings: guardColumn(["ip_allow"]) });
}

function removal(change: RowChange): RowChange {
  return { ...change, row: null };
}

function columnOf({ row }: RowChange): string {
  return String(row?.["settings"]);
}
