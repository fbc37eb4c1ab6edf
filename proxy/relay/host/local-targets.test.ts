import { expect, test } from "vitest";
import { parseServicePlace } from "#routing/table/service-place.ts";
import { parseAddress } from "#routing/table/table-rows.ts";
import { configFile } from "../../config/config.ts";
import { parseRoutes } from "./host-network.ts";
import { LocalTargets } from "./local-targets.ts";

const gossip = { addr: "10.0.0.2:8787", external_addr: "192.0.2.2:8787", plaintext: true };

function targetsOf(config: object): LocalTargets {
  const links = [
    { name: "docker0", network: "172.17.0.0/16" },
    { name: "br0", network: "10.0.0.0/24" },
  ];
  const network = { addresses: ["172.17.0.1", "10.0.0.2"], links, routers: [] };
  return new LocalTargets(configFile.parse(config), "/state", () => network);
}

test.each([
  ["127.0.0.1", "127.0.0.1"],
  ["::1", "::1"],
  ["172.17.0.9", "172.17.0.9"],
  ["10.9.0.1", "10.9.0.1"],
  ["192.0.2.2", "10.0.0.2"],
  ["10.0.0.3", undefined],
])("a host behind NAT resolves the service address %s to %s", (host, expected) => {
  const targets = targetsOf({ gossip, relay: { local_networks: ["10.9.0.0/16"] } });
  expect(targets.resolve({ host, port: 80 })?.host).toBe(expected);
});

test.each([
  ["/run/patina-apps/a/web.sock", { gossip }, true],
  ["/run/patina-apps2/web.sock", { gossip }, false],
  ["/srv/web.sock", { gossip, routing: { socket_directories: ["/srv/"] } }, true],
  ["/srv/web.sock", {}, true],
  ["/state/admin.sock", {}, false],
  ["/state/hub0.sock", {}, false],
])("the socket %s with the config %j is allowed: %s", (host, config, isAllowed) => {
  expect(targetsOf(config).resolve({ host, port: 0 }) !== null).toBe(isAllowed);
});

test("the kernel's routes are parsed into attached networks and routers", () => {
  const routes = [
    "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU",
    "eth0\t00000000\t0100000A\t0003\t0\t0\t0\t00000000\t0",
    "wg0\t00000000\t00000000\t0001\t0\t0\t0\t00000000\t0",
    "docker0\t000011AC\t00000000\t0001\t0\t0\t0\t0000FFFF\t0",
  ];
  expect(parseRoutes(routes.join("\n"))).toEqual({
    links: [{ name: "docker0", network: "172.17.0.0/16" }],
    routers: ["10.0.0.1"],
  });
});

test.each([
  "unix:/a.sock",
  "unix:/apps/../a.sock via w",
  "unix:a via w",
  "unix:/a\0 via w",
  "127.0.0.1:80 via w@name:1",
  "127.0.0.1:80 via ",
])("the stored address %j is invalid", (column) => expect(parseServicePlace(column)).toBeNull());

test("the parser of direct addresses, which 0.4 also uses, rejects a relayed address", () => {
  const column = "127.0.0.1:80 via w@[2001:db8::1]:8787";
  expect(parseServicePlace(column)?.via).toEqual({
    name: "w",
    relay: { host: "2001:db8::1", port: 8787 },
  });
  expect(parseAddress(column)).toBeNull();
});

test("a host without a signer cannot enable the relay", () => {
  expect(() => configFile.parse({ gossip, relay: { mode: "on" } })).toThrow("patina join");
});
