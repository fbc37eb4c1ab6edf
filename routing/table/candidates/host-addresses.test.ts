import { expect, test } from "vitest";
import { RoutingTable } from "../../routing-table.ts";
import {
  hostnameRow,
  type MachineFacts,
  machineRows,
  rowOf,
  rowsEvent,
} from "../../rows-fixture.ts";
import { allocateSharedTable } from "../shared-table.ts";

const IP = "192.0.2.2";
const DOCKER = { name: "docker0", network: "172.17.0.0/16", except: ["172.17.9.0/24"] };
const OWN = { listeners: [], hostAddresses: new Set<string>(), bridges: [DOCKER] };
const VANISHED = { hosts: [{ name: "w", ip: IP, hasVanished: true }], down: ["w"] };

test.each(["127.0.0.1", "127.9.9.9", "[::1]", "0.0.0.0", "[::]", "[::ffff:127.0.0.1]"])(
  "another computer's machine at %s is excluded, with the reason",
  (ip) => {
    const { table } = tableWith({ ip });
    expect(isServed(table)).toBe(false);
    expect(table.explain("a.test", 0).excluded[0]?.reason).toContain("loopback address of w");
  },
);

test.each<[string, (table: RoutingTable) => void]>([
  ["gossips on loopback", (table) => setNode(table, "w", "127.0.0.2")],
  ["has the edge's external address", (table) => setNode(table, "edge", IP)],
  ["has a local address", (table) => table.setOwn({ listeners: [], hostAddresses: new Set([IP]) })],
])("a machine on loopback is served if its host %s", (_, change) => {
  const { table } = tableWith({});
  change(table);
  expect(isServed(table)).toBe(true);
});

test.each<[MachineFacts, boolean]>([
  [{ ip: IP }, false],
  [{ ip: IP, protocol: "https-unverified" }, false],
  [{ ip: IP, protocol: "https" }, true],
  [{ ip: "203.0.113.1" }, true],
])("a vanished host's machine %j is served: %s", (facts, expected) => {
  const { table } = tableWith(facts);
  table.setHostAddresses(VANISHED);
  expect(isServed(table)).toBe(expected);
});

test("a vanished host stays excluded after an upgrade, until it returns", () => {
  const { table, upgrade } = tableWith({ ip: IP });
  table.setHostAddresses(VANISHED);
  const next = upgrade();
  next.setHostAddresses({ hosts: [{ name: "w", ip: IP, hasVanished: false }], down: ["w"] });
  expect(isServed(next)).toBe(false);
  next.setHostAddresses({ hosts: [], down: [] });
  expect(isServed(next)).toBe(true);
});

test("another computer's loopback stays excluded after an upgrade", () => {
  expect(isServed(tableWith({}).upgrade())).toBe(false);
});

test.each(["172.17.0.2", "172.17.0.1", "[::ffff:172.17.0.2]", "[fd00::2]"])(
  "another computer's machine at %s is excluded while the edge has a bridge there",
  (ip) => {
    const { table } = tableWith({ ip });
    expect(isServed(table)).toBe(true);
    table.setOwn({ ...OWN, bridges: [DOCKER, { ...DOCKER, network: "fd00::/64" }] });
    expect(isServed(table)).toBe(false);
    expect(table.explain("a.test", 0).excluded[0]?.reason).toContain("bridge docker0 instead of w");
    table.setOwn({ ...OWN, bridges: [] });
    expect(isServed(table)).toBe(true);
  },
);

test.each<[string, (table: RoutingTable) => void]>([
  ["its host gossips on loopback", (table) => setNode(table, "w", "127.0.0.2")],
  ["its host has the edge's external address", (table) => setNode(table, "edge", IP)],
  [
    "its host has a local address",
    (table) => table.setOwn({ ...OWN, hostAddresses: new Set([IP]) }),
  ],
  ["its host gossips on that bridge", (table) => setNode(table, "w", "172.17.0.5")],
  ["the edge gossips on that bridge", (table) => setNode(table, "edge", "172.17.0.1")],
])("a machine in the network of the edge's bridge is served if %s", (_, change) => {
  const { table } = tableWith({ ip: "172.17.0.2" });
  table.setOwn(OWN);
  change(table);
  expect(isServed(table)).toBe(true);
});

test.each(["172.17.9.2", "172.18.0.2"])(
  "a machine at %s, which no bridge receives, is served",
  (ip) => {
    const { table } = tableWith({ ip });
    table.setOwn(OWN);
    expect(isServed(table)).toBe(true);
  },
);

test("a machine behind the edge's bridge stays excluded after an upgrade, until the bridge is deleted", () => {
  const { table, upgrade } = tableWith({ ip: "172.17.0.2" });
  table.setOwn(OWN);
  const next = upgrade();
  expect(isServed(next)).toBe(false);
  next.setOwn({ ...OWN, bridges: [] });
  expect(isServed(next)).toBe(true);
});

function tableWith(facts: MachineFacts) {
  const limits = { bytesMax: 2 ** 22, servicesMax: 64, hostsMax: 64, readers: 1 };
  const shared = allocateSharedTable({ ...limits, salt: [0, 0] });
  const options = { standpoint: { region: "ams" }, ownNodeId: "edge", shared };
  const table = new RoutingTable(options);
  table.apply(rowsEvent([hostnameRow(), ...machineRows("m", { ...facts, node: "w" })]));
  setNode(table, "w", IP);
  return { table, upgrade: () => new RoutingTable({ ...options, build: "next" }) };
}

function setNode(table: RoutingTable, id: string, ip: string): void {
  const row = { id, actor_id: id, kind: "worker", address: `${ip}:8787` };
  table.apply(rowsEvent([rowOf("nodes", [id], row)]));
}

function isServed(table: RoutingTable): boolean {
  return table.pick("a.test", [], 0).candidate !== null;
}
