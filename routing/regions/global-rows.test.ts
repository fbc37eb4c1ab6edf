/** Tests how rows from the global cluster affect the routing table of an edge in region `ams`. */
import { expect, test } from "vitest";
import { guardColumn } from "#model/rows/route-guards.ts";
import { protect } from "#model/settings/protected-settings.ts";
import { RoutingTable } from "../routing-table.ts";
import type { RowChange } from "../types.ts";
import { gatewaysBehindOf, gatewaysOf, ROOM, tableRowsOf } from "./global-rows.ts";

test("an app in another region is routed to that region, whose edges are its gateways", () => {
  const table = tableOf([
    ...nameOf("shop"),
    regionAppOf("shop", "syd"),
    regionOf("syd"),
    gatewayOf("edge-1", "syd", "192.0.2.7:9000"),
  ]);
  const { candidate } = table.pick("shop.test", [], 0);
  expect(candidate).toMatchObject({ isRegion: true, region: "syd", nodeId: gatewaysOf("syd") });
  expect(gatewaysIn(table, "syd")).toEqual([["192.0.2.7"], []]);
  expect(table.pick(gatewaysOf("syd"), [], 0).candidate).toMatchObject({
    isGateway: true,
    isRegion: false,
    region: "syd",
    nodeId: "global/edge-1",
    port: 9000,
  });
});

test("a region without routable machines is dropped from an app's candidates, and a full region sorts last", () => {
  const full = regionAppOf("shop", "syd", ROOM.full);
  const table = tableOf([...nameOf("shop"), full, regionAppOf("shop", "nrt", ROOM.some)]);
  expect(regionsOf(table, "shop")).toEqual(["nrt", "syd"]);
  feed(table, [regionAppOf("shop", "nrt", ROOM.none)]);
  expect(regionsOf(table, "shop")).toEqual(["syd"]);
});

test.each(["ams", "AMS"])(
  "global rows about the edge's own region (%s) produce no routes",
  (region) => {
    const rows = [regionAppOf("shop", region), regionOf(region), regionOf(region, "out")];
    expect(rows.flatMap((row) => tableRowsOf(row, "ams"))).toEqual([]);
    const table = tableOf([gatewayOf("edge-1", region)]);
    expect(gatewaysIn(table, region)).toEqual([[], []]);
  },
);

test("a region that is taken out of service has no gateways until it is put back", () => {
  const table = tableOf([
    regionOf("syd"),
    gatewayOf("edge-1", "syd", "192.0.2.1:1"),
    gatewayOf("edge-2", "syd", "192.0.2.2:1", "behind"),
  ]);
  const all = [["192.0.2.1"], ["192.0.2.2"]];
  expect(gatewaysIn(table, "syd")).toEqual(all);
  feed(table, [regionOf("syd", "out")]);
  expect(gatewaysIn(table, "syd")).toEqual([[], []]);
  feed(table, [regionOf("syd")]);
  expect(gatewaysIn(table, "syd")).toEqual(all);
});

test("a gateway whose routing table may be out of date (behind) is listed separately as a fallback until it is ready", () => {
  const table = tableOf([regionOf("syd"), gatewayOf("edge-1", "syd", "192.0.2.1:1", "behind")]);
  expect(gatewaysIn(table, "syd")).toEqual([[], ["192.0.2.1"]]);
  feed(table, [gatewayOf("edge-1", "syd", "192.0.2.1:1")]);
  expect(gatewaysIn(table, "syd")).toEqual([["192.0.2.1"], []]);
});

test("an edge that moves to another region is a gateway for the new region only", () => {
  const table = tableOf([regionOf("syd"), regionOf("nrt"), gatewayOf("edge-1", "syd")]);
  feed(table, [gatewayOf("edge-1", "nrt")]);
  expect([gatewaysIn(table, "syd"), gatewaysIn(table, "nrt")]).toEqual([
    [[], []],
    [["192.0.2.1"], []],
  ]);
  feed(table, [gatewayOf("edge-1", "ams")]);
  expect(gatewaysIn(table, "nrt")).toEqual([[], []]);
});

test("region names are case-insensitive", () => {
  const table = tableOf([regionOf("SYD"), gatewayOf("edge-1", "Syd"), regionAppOf("shop", "syd")]);
  expect(gatewaysIn(table, "sYd")).toEqual([["192.0.2.1"], []]);
  feed(table, nameOf("shop"));
  expect(table.pick("shop.test", [], 0).candidate?.nodeId).toBe(gatewaysOf("SYD"));
});

test("deleting a global row removes all routing rows that were derived from it", () => {
  const changes = [
    ...nameOf("shop"),
    nodeOf("edge-1"),
    regionOf("syd"),
    regionAppOf("shop", "syd"),
    gatewayOf("edge-1", "syd"),
  ];
  const table = tableOf(changes);
  expect([...table.rows()].map(({ table: name }) => name).toSorted()).toEqual([
    "hostnames",
    "hostnames",
    "hostnames",
    "machines",
    "nodes",
    "patina_region_apps",
    "services",
  ]);
  feed(
    table,
    changes.map((change) => ({ ...change, row: null })),
  );
  expect([...table.rows()]).toEqual([]);
});

test("an app keeps its regions during a global stream reset, and loses those that are not resent", () => {
  const both = [regionAppOf("shop", "syd"), regionAppOf("shop", "nrt")];
  const table = tableOf([...nameOf("shop"), ...both]);
  // Reset twice. Rows that arrived before the first reset was interrupted must be resent too.
  for (const again of both) {
    table.apply({ kind: "reset", reason: "test" }, 1);
    feed(table, [...nameOf("shop"), again]);
    expect(regionsOf(table, "shop")).toEqual(["nrt", "syd"]);
  }
  table.apply({ kind: "caughtUp", watermark: WATERMARK }, 1);
  expect(regionsOf(table, "shop")).toEqual(["nrt"]);
});

test("a hostname that specifies a service is also routed to the app's other regions", () => {
  const row = { hostname: "shop.test", app_id: "shop", service: "shop/admin" };
  const table = tableOf([changeOf("hostnames", ["shop.test"], row), regionAppOf("shop", "syd")]);
  expect(regionsOf(table, "shop")).toEqual(["syd"]);
});

test("an app in other regions uses under 100 bytes including its hostname, and frees them when deleted", () => {
  const rowsOf = (regions: readonly string[]) =>
    Array.from({ length: 3_000 }, (_, at) => `shop-${at}`).flatMap((app) => [
      ...nameOf(app),
      ...regions.map((region) => regionAppOf(app, region)),
    ]);
  const table = tableOf([]);
  const empty = table.bytesUsed;
  const rows = rowsOf(["gru", "nrt", "syd"]);
  feed(table, rows);
  expect((table.bytesUsed - empty) / 3_000).toBeLessThan(100);
  feed(
    table,
    rows.map((change) => ({ ...change, row: null })),
  );
  // The indexes do not shrink.
  expect(table.bytesUsed - empty).toBeLessThan(2 * 4_096 * 4 + 100);
});

test("an app has at most 256 regions", () => {
  const rows = Array.from({ length: 300 }, (_, at) => regionAppOf("shop", `r${at}`));
  expect(regionsOf(tableOf([...nameOf("shop"), ...rows]), "shop")).toHaveLength(256);
});

const WATERMARK = { databaseId: "global", dbVersion: 1 };

/**
 * Returns the addresses of a region's gateways as two lists: those that are ready and those whose
 * routing table may be out of date.
 */
function gatewaysIn(table: RoutingTable, region: string): string[][] {
  return [gatewaysOf(region), gatewaysBehindOf(region)].map((host) =>
    table.explain(host, 0).candidates.map(({ candidate }) => candidate.host),
  );
}

/** Returns the regions that run an app, in the order in which they are tried. */
function regionsOf(table: RoutingTable, app: string): string[] {
  return table.explain(`${app}.test`, 0).candidates.map(({ candidate }) => candidate.region);
}

test.each([
  ["syd", guardColumn(["ip_allow"])],
  ["ams", '{"via":true}'],
])("a protected global row of %s gives an open regional row the settings %s", (owner, expected) => {
  const settings = JSON.stringify(protect({ ip_allow: [] }, ["ip_allow"]));
  const global = changeOf("apps", ["shop"], { id: "shop", settings, node_id: `region/${owner}` });
  const table = tableOf([...nameOf("shop"), global]);
  const regional = changeOf("apps", ["shop"], { id: "shop", settings: '{"via":true}' });
  table.apply({ kind: "rows", rows: [regional], watermark: WATERMARK }, 0);
  expect(table.reader.settingsOf("shop.test")?.column).toBe(expected);
  feed(table, [{ ...global, row: null }]);
  expect(table.reader.settingsOf("shop.test")?.column).toBe('{"via":true}');
});

function tableOf(changes: readonly RowChange[]): RoutingTable {
  const table = new RoutingTable({ standpoint: { region: "ams" } });
  feed(table, changes);
  return table;
}

function feed(table: RoutingTable, changes: readonly RowChange[]): void {
  const rows = changes.flatMap((change) => tableRowsOf(change, "ams"));
  table.apply({ kind: "rows", rows, watermark: WATERMARK }, 1);
}

function nameOf(app: string): RowChange[] {
  const hostname = `${app}.test`;
  return [changeOf("hostnames", [hostname], { hostname, app_id: app, service: null })];
}

function nodeOf(id: string): RowChange {
  return changeOf("nodes", [id], { id, actor_id: `actor-${id}`, region: "syd", kind: "edge" });
}

function regionOf(region: string, state = "in"): RowChange {
  return changeOf("patina_regions", [region], { region, state, latitude: null, longitude: null });
}

function regionAppOf(app: string, region: string, room: number = ROOM.some): RowChange {
  return changeOf("patina_region_apps", [app, region], { app_id: app, region, room: BigInt(room) });
}

function gatewayOf(
  id: string,
  region: string,
  address = "192.0.2.1:1",
  state = "ready",
): RowChange {
  return changeOf("patina_gateways", [id], { node_id: id, region, address, state });
}

function changeOf(table: string, key: RowChange["key"], row: RowChange["row"]): RowChange {
  return { table, key, row, actorId: "00112233-4455-6677-8899-aabbccddeeff", version: 1 };
}
