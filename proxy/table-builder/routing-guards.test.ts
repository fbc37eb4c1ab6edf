/** These tests apply rows directly to a routing table and open no connections. */
import { expect, test } from "vitest";
import { gatewaysOf, tableRowsOf } from "#routing/regions/global-rows.ts";
import { RoutingTable } from "#routing/routing-table.ts";
import { hostnameRow, machineRows, rowOf, rowsEvent } from "#routing/rows-fixture.ts";
import { routingSection } from "../config/routing-section.ts";
import { guardsKey, machineHostTest } from "./routing-guards.ts";

test.each([
  ["10.0.0.0/8", "10.255.0.1:80", true],
  ["10.0.0.0/8", "11.0.0.0:80", false],
  ["10.0.0.0/8", "010.0.0.1:80", false],
  ["10.0.0.0/8", "012.0.0.1:80", true],
  ["10.0.0.0/8", "[::FFFF:a00:1]:80", true],
  ["10.0.0.0/8", "[::10.0.0.1]:80", false],
  ["10.0.0.0/8", "[64:ff9b::10.0.0.1]:80", false],
  ["127.0.0.0/8", "0.0.0.0:80", false],
  ["0.0.0.0/0", "[::1]:80", false],
  ["::/0", "192.0.2.1:80", false],
  ["::/0", "[0:0:0:0:0:ffff:192.0.2.1]:80", false],
  ["::ffff:10.0.0.0/104", "10.0.0.1:80", true],
  ["FDAA::/16", "[fdaa:0:0::01]:80", true],
  ["192.0.2.1", "192.0.2.2:80", false],
])(
  "with machine_networks = %s, a machine that moves to %s receives traffic: %s",
  (network, address, isIn) => {
    const table = tableOf(network);
    table.apply(rowsEvent([...machineRows("m"), serviceRow(address, "http")]));
    const { candidates, excluded } = table.explain("a.test", 0);
    expect(candidates).toHaveLength(Number(isIn));
    expect(excluded.map(({ reason }) => reason)).toEqual(
      isIn ? [] : [`"${address}" is outside routing.machine_networks`],
    );
  },
);

test("machine_networks exempts regions and gateways, but not ordinary services that use their protocols", () => {
  const table = tableOf("10.0.0.0/8");
  const global = [
    rowOf("patina_regions", ["syd"], { state: "in" }),
    rowOf("patina_region_apps", ["a", "syd"], { room: 2 }),
    rowOf("patina_gateways", ["e"], { region: "syd", address: "192.0.2.7:8443" }),
  ];
  table.apply(rowsEvent(global.flatMap((row) => tableRowsOf(row, "ams"))), 1);
  expect(table.explain(gatewaysOf("syd"), 0).candidates).toHaveLength(1);
  for (const protocol of ["patina-gateway", "patina-region"]) {
    table.apply(rowsEvent([...machineRows("m"), serviceRow("192.0.2.7:8443", protocol)]));
    expect(table.explain("a.test", 0).candidates).toMatchObject([
      { candidate: { machineId: "syd/a" } },
    ]);
  }
});

test("guardsKey changes with machine_networks and owner_writes_only, but ignores the order of networks", () => {
  const keyOf = (section: object) => guardsKey(routingSection.parse(section));
  const machine_networks = ["10.0.0.0/8", "fdaa::/16"];
  const sections = [{}, { machine_networks }, { machine_networks, owner_writes_only: true }];
  expect(new Set(sections.map(keyOf)).size).toBe(3);
  expect(keyOf({ machine_networks: machine_networks.toReversed() })).toBe(
    keyOf({ machine_networks }),
  );
});

function tableOf(network: string): RoutingTable {
  const isMachineHost = machineHostTest(routingSection.parse({ machine_networks: [network] }));
  const table = new RoutingTable({ standpoint: { region: "ams" }, isMachineHost });
  table.apply(rowsEvent([hostnameRow()]));
  return table;
}

function serviceRow(address: string, protocol: string) {
  return rowOf("services", ["m", "web"], { machine_id: "m", name: "web", address, protocol });
}
