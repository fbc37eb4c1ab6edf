import { mkdtempDisposableSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { splitHostPort } from "#base/net/host-port.ts";
import type { MachineDocument } from "#replica/store/write/objects.ts";
import { configFile } from "../../../config/config.ts";
import type { HostNetwork } from "../../../relay/host/host-network.ts";
import { LocalTargets } from "../../../relay/host/local-targets.ts";
import { addressesOf } from "./container-address.ts";
import { declareContainer } from "./container-machine.ts";
import { containerOf } from "./docker-fixture.ts";
import { RelayReach } from "./relay-reach.ts";

interface Case {
  readonly ip: string;
  /** Null if the engine does not reveal it. */
  readonly driver: string | null;
  readonly isSelected?: boolean;
  /** The address on which the container's port is published as 8001. */
  readonly published?: string;
  readonly networkMode?: string;
  readonly direct?: readonly string[];
}

const ON_HOST: HostNetwork = {
  addresses: ["192.0.2.2", "172.17.0.1", "172.19.0.1"],
  links: [
    { name: "eth0", network: "192.0.2.0/24" },
    { name: "docker0", network: "172.17.0.0/16" },
    { name: "br-shop", network: "172.19.0.0/16" },
  ],
  routers: ["192.0.2.254"],
};
const IN_CONTAINER: HostNetwork = {
  addresses: ["172.19.0.9"],
  links: [{ name: "eth0", network: "172.19.0.0/16" }],
  routers: ["172.19.0.1"],
};
const BEHIND_NAT: HostNetwork = {
  addresses: ["10.0.0.2", "172.17.0.1"],
  links: [
    { name: "eth0", network: "10.0.0.0/24" },
    { name: "docker0", network: "172.17.0.0/16" },
  ],
  routers: ["10.0.0.1"],
};

test.each<[string, Case, string]>([
  ["a default bridge", { ip: "172.17.0.2", driver: "bridge" }, "relayed 172.17.0.2:80"],
  ["a named bridge", { ip: "172.19.0.2", driver: "bridge" }, "relayed 172.19.0.2:80"],
  ["a named bridge of unknown driver", { ip: "172.19.0.2", driver: null }, "relayed 172.19.0.2:80"],
  ["a selected named bridge", { ip: "172.19.0.2", driver: null, isSelected: true }, "relayed"],
  ["an exempt bridge", { ip: "172.19.0.2", driver: "bridge", direct: ["172.19.0.0/16"] }, "direct"],
  ["a rootless bridge", { ip: "10.88.0.2", driver: "bridge" }, "relay.local_networks"],
  [
    "a selected rootless bridge",
    { ip: "10.88.0.2", driver: "bridge", isSelected: true },
    "not local",
  ],
  ["an unknown network", { ip: "10.88.0.2", driver: null }, "relay.local_networks"],
  ["a selected unknown network", { ip: "10.88.0.2", driver: null, isSelected: true }, "direct"],
  ["an overlay", { ip: "10.88.0.2", driver: "overlay" }, "direct 10.88.0.2:80"],
  ["the edges' LAN", { ip: "192.0.2.50", driver: null }, "direct 192.0.2.50:80"],
])(
  "on a host with a relay, the address of a container on %s is handled safely",
  async (_, one, expected) => {
    expect(await outcomeOf(one, ON_HOST)).toContain(expected);
  },
);

test.each<[string, Case, string]>([
  [
    "a published port",
    { ip: "172.19.0.2", driver: "bridge", published: "" },
    "relayed 172.19.0.2:80",
  ],
  [
    "a port on loopback",
    { ip: "172.19.0.2", driver: "bridge", published: "127.0.0.1" },
    "172.19.0.2:80",
  ],
  ["another network", { ip: "172.20.0.2", driver: "bridge", published: "" }, "network_mode: host"],
  [
    "another selected network",
    { ip: "172.20.0.2", driver: "bridge", isSelected: true },
    "network_mode: host",
  ],
  ["the host's network", { ip: "", driver: "host", networkMode: "host" }, "Patina's own container"],
  [
    "an exempt published port",
    { ip: "172.20.0.2", driver: "bridge", published: "", direct: ["192.0.2.2"] },
    "direct 192.0.2.2:8001",
  ],
])(
  "a relay in a container never connects to itself for a container with %s",
  async (_, one, expected) => {
    expect(await outcomeOf(one, IN_CONTAINER, new Map([["own", "172.19.0.9"]]))).toContain(
      expected,
    );
  },
);

test.each([
  ["in a container that the engine does not know", IN_CONTAINER, "172.19.0.2", "172.19.0.2:80"],
  ["behind NAT", BEHIND_NAT, "172.17.0.2", "192.0.2.2:8001"],
])("a relay %s uses a published port only if it reaches it", async (_, network, ip, expected) => {
  expect(await outcomeOf({ ip, driver: null, published: "" }, network)).toBe(`relayed ${expected}`);
});

test("a recorded bridge is no longer local once its name has another network", async () => {
  const { targetsOf } = hostWith([]);
  const targets = targetsOf(ON_HOST);
  await new RelayReach(targets).examine(new Map([["shop", "172.19.0.2"]]), {
    driverOf: () => Promise.resolve("bridge"),
  });
  const place = { host: "172.19.0.2", port: 80 };
  expect(targetsOf(ON_HOST).resolve(place)).toEqual(place);
  expect(targetsOf(IN_CONTAINER).resolve(place)).toBeNull();
});

/** Returns the errors, or the address and the decision of a separate instance, such as the relay's. */
async function outcomeOf(
  { ip, driver, isSelected, published, networkMode, direct = [] }: Case,
  network: HostNetwork,
  ownNetworks?: ReadonlyMap<string, string>,
): Promise<string> {
  const { targetsOf } = hostWith(direct);
  const container = containerOf("web", {
    labels: { "patina.app": "a", "patina.port": "80", "patina.network": isSelected ? "shop" : "" },
    networks: { shop: ip },
    ports: { "80/tcp": published === undefined ? null : [{ HostIp: published, HostPort: "8001" }] },
    ...(networkMode && { networkMode }),
  });
  const relay = new RelayReach(targetsOf(network));
  await relay.examine(addressesOf(container), { driverOf: () => Promise.resolve(driver) });
  const host = { node: "n", region: "ams", address: "192.0.2.2" };
  const result = declareContainer(container, {}, { host, relay, ownNetworks });
  if (!result.ok) return result.error.join();
  const [machine] = result.value.declarations;
  const address = (machine?.document as MachineDocument | undefined)?.services[0]?.address ?? "";
  const targets = targetsOf(network);
  const isRelayed =
    targets.isLocal(splitHostPort(address)) && !targets.isDirect(splitHostPort(address));
  // A machine that an earlier version has published as direct must be written again.
  expect(machine?.digest.endsWith("+relay")).toBe(isRelayed);
  if (isRelayed) expect(result.value.warnings).toEqual([]);
  return `${isRelayed ? "relayed" : "direct"} ${address}`;
}

function hostWith(direct: readonly string[]) {
  const directory = mkdtempDisposableSync(join(tmpdir(), "patina-bridges-"));
  onTestFinished(() => directory.remove());
  const config = configFile.parse({
    gossip: { addr: "0.0.0.0:8787", external_addr: "192.0.2.2:8787", plaintext: true },
    relay: { direct_networks: direct },
    sources: { docker: { socket: "/run/docker.sock" } },
  });
  return {
    targetsOf: (network: HostNetwork) => new LocalTargets(config, directory.path, () => network),
  };
}
