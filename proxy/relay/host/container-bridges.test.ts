import { expect, test } from "vitest";
import { findBridges } from "./container-bridges.ts";

const NETWORK = "172.17.0.0/16";

test.each<[string, string, string[], boolean]>([
  ["an idle bridge with a default name", "docker0", [], true],
  ["a Compose network", "br-0123456789ab", ["veth1a2b3c4"], true],
  ["a named bridge that has only guests", "br-shop", ["veth1a2b3c4", "vnet0"], true],
  ["a bridge that includes the LAN", "br0", ["eth0", "vnet0"], false],
  ["a bridge with a default name that includes the LAN", "virbr0", ["eth0", "vnet0"], false],
  ["the bridge of an overlay", "weave", ["vethwe-bridge", "veth1a2b3c4"], false],
  ["a network card", "eth0", [], false],
])("findBridges classifies %s", (_, name, ports, isLocal) => {
  const portsOf = () => ports.map((port) => ({ name: port, isDevice: port === "eth0" }));
  const bridges = findBridges([{ name, network: NETWORK }], () => [], portsOf);
  expect(bridges).toEqual(isLocal ? [{ name, network: NETWORK, except: [] }] : []);
});

test("findBridges exempts the parts of a bridge's network that have a more specific route", () => {
  const docker = { name: "docker0", network: NETWORK };
  const links = [docker, docker, { name: "wg0", network: "172.17.8.0/24" }];
  const routed = () => ["0.0.0.0/0", "172.16.0.0/12", "172.17.9.0/24"];
  expect(findBridges(links, routed, () => [])).toEqual([
    { ...docker, except: ["172.17.8.0/24", "172.17.9.0/24"] },
  ]);
});
