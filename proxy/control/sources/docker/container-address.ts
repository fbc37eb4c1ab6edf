/**
 * Finds the address at which edges reach a container. It always comes from Docker: a label can select
 * one of the container's ports or networks, but cannot name a host.
 */
import { isIP } from "node:net";
import { isLoopbackHost } from "#base/net/host-port.ts";
import { failure, success, type Result } from "#base/result.ts";
import type { Place } from "#routing/types.ts";
import type { HostIdentity, Labels } from "../labels.ts";
import type { Container, DockerEngine } from "./docker-engine.ts";
import type { Addresses, RelayReach } from "./relay-reach.ts";

export interface ContainerContext {
  readonly host: HostIdentity;
  /** The network to use for containers without a `patina.network` label. */
  readonly network?: string | undefined;
  /** Whether labels may set an app's settings. */
  readonly allowsSettings?: boolean;
  /** The IP addresses of Patina's own container by network, if it has a network namespace of its own. */
  readonly ownNetworks?: ReadonlyMap<string, string> | undefined;
  /** Absent unless `relay.mode` is `on`. */
  readonly relay?: RelayReach | undefined;
}

/**
 * Returns a container followed by those whose network it has joined, as with `--network container:NAME`
 * or in a Podman pod. Only the last one has addresses and published ports.
 */
export async function networkChainOf(
  container: Container,
  engine: Pick<DockerEngine, "inspect">,
): Promise<Container[]> {
  const chain = [container];
  for (let joined = joinedBy(container); joined !== null && chain.length < CHAIN_MAX;) {
    const next = await engine.inspect(joined);
    if (next === null) break;
    chain.push(next);
    joined = joinedBy(next);
  }
  return chain;
}

/** Returns the last container of a chain, or the reason why the first one has lost its network. */
export function networkOwnerOf(chain: readonly Container[]): Result<Container, string> {
  const owner = chain.at(-1) as Container;
  const { State } = owner;
  if (chain.length === 1 && joinedBy(owner) === null) return success(owner);
  if (joinedBy(owner) !== null || !State.Running || State.Restarting)
    return failure("the container whose network it shares is not running");
  // A restart creates a new network namespace, and the other containers remain in the old one.
  const startOf = (one: Container): number => Date.parse(one.State.StartedAt ?? "");
  if (chain.some((one) => startOf(one) < startOf(owner)))
    return failure("the container whose network it shares was restarted; restart this one too");
  return success(owner);
}

/** `owner` is the container whose network `container` uses, which is normally the same one. */
export function addressOf(
  { container, owner }: { readonly container: Container; readonly owner: Container },
  labels: Labels,
  context: ContainerContext,
): Result<Place, string> {
  const { host, network: preferred } = context;
  const isOnHost = owner.HostConfig?.NetworkMode === "host";
  // On the host's network, an image could expose the port of any other program.
  const port = portOf(labels, isOnHost ? {} : (container.Config.ExposedPorts ?? {}));
  if (!port.ok) return port;
  const ips = addressesOf(owner);
  const reachesHostAt = hostPortTest(ips, context);
  if (isOnHost && reachesHostAt(host.address))
    return success({ host: host.address, port: port.value });
  if (isOnHost) {
    const hint = enclosingNetworksOf(context) === null ? "" : ", or set sources.host_address";
    return failure(
      `it uses the host's network, but ${host.address} is Patina's own container; run Patina on the` +
        ` host's network too${hint}`,
    );
  }
  const label = labels.get("network") || undefined;
  const selected = label ?? preferred ?? "";
  if (label !== undefined && !ips.has(label))
    return failure(
      `it has no address on the network ${label} (${networksText(ips)}); ${PREFIX_HINT}`,
    );
  if (!ips.has(selected)) {
    const published = publishedPortsOf(owner, port.value, context).find((one) =>
      reachesHostAt(one.host),
    );
    if (published !== undefined) return success(published);
  }
  const network = ips.has(selected) ? success(selected) : chooseNetwork(ips, port.value, context);
  if (!network.ok) return network;
  const ip = ips.get(network.value) ?? "";
  const how = { network: network.value, isSelected: ips.has(selected) };
  if (context.relay?.reaches(ip, how) !== false) return success({ host: ip, port: port.value });
  const hint = isInContainer(ips, context) ? CONTAINER_HINT : "publish its port";
  return failure(
    `its address ${ip} on the network ${network.value} is not local to Patina, so edges could reach another` +
      ` container; ${hint}, or add the subnet to relay.local_networks or relay.direct_networks`,
  );
}

/** Returns the ports of the host at which edges could reach a container's port, in a stable order. */
function publishedPortsOf(owner: Container, port: number, context: ContainerContext): Place[] {
  const { host, relay } = context;
  const wildcard = host.address.includes(":") ? "::" : "0.0.0.0";
  // Loopback exists on every host, so an edge elsewhere would reach the wrong program.
  const isSafe = (ip: string): boolean =>
    !isLoopbackHost(ip) || isLoopbackHost(host.address) || relay?.isRelayed(ip) === true;
  return (owner.NetworkSettings?.Ports?.[`${port}/tcp`] ?? [])
    .map(({ HostIp, HostPort }) => ({
      host: !HostIp || HostIp === wildcard ? host.address : HostIp,
      port: Number(HostPort),
    }))
    .filter(
      (one) => one.port > 0 && one.host !== "::" && one.host !== "0.0.0.0" && isSafe(one.host),
    )
    .toSorted((one, other) => one.port - other.port || (one.host < other.host ? -1 : 1));
}

/** Returns a test of whether an address leads to the ports of the real host, and not into Patina's container. */
function hostPortTest(ips: Addresses, context: ContainerContext): (ip: string) => boolean {
  const { host, relay } = context;
  const isEnclosed = enclosingNetworksOf(context) !== null;
  return (ip) =>
    !(isEnclosed && (ip === host.address || isLoopbackHost(ip))) &&
    !(relay?.isRelayed(ip) === true && isInContainer(ips, context));
}

function isInContainer(ips: Addresses, { ownNetworks, relay }: ContainerContext): boolean {
  return ownNetworks !== undefined || relay?.sharesBridgeWith(ips) === true;
}

/** Chooses the network of a container that has neither a selected network nor a usable published port. */
function chooseNetwork(
  ips: Addresses,
  port: number,
  context: ContainerContext,
): Result<string, string> {
  const { host, relay } = context;
  const inside = enclosingNetworksOf(context);
  if (inside !== null) {
    const shared = inside.find((name) => ips.has(name));
    if (shared !== undefined) return success(shared);
    return failure(
      `it shares no network with Patina's container (${networksText(ips)}; Patina's: ${listNames(inside)});` +
        " connect both to one network",
    );
  }
  const names = [...ips.keys()].toSorted();
  if (relay !== undefined && isInContainer(ips, context)) {
    const usable = names.find((network) =>
      relay.reaches(ips.get(network) ?? "", { network, isSelected: false }),
    );
    if (usable !== undefined) return success(usable);
    return failure(
      `it shares no network with Patina's container (${networksText(ips)}); ${CONTAINER_HINT}`,
    );
  }
  // A bridge address is safe only if the whole cluster runs on this host, or through the relay.
  const [only, ...others] = names;
  if (only !== undefined && others.length === 0 && (relay || isLoopbackHost(host.address)))
    return success(only);
  return failure(
    `edges cannot reach its port ${port}; publish the port on ${host.address}, or select a` +
      " network with patina.network or sources.docker.network",
  );
}

/** Returns the ports of the host that lead to a container. An empty `host` stands for all addresses. */
export function hostPortsOf({ NetworkSettings }: Container): Place[] {
  return Object.entries(NetworkSettings?.Ports ?? {})
    .flatMap(([name, bindings]) => (name.endsWith("/tcp") ? (bindings ?? []) : []))
    .map(({ HostIp, HostPort }) => ({
      host: HostIp === "0.0.0.0" || HostIp === "::" ? "" : (HostIp ?? ""),
      port: Number(HostPort),
    }));
}

/** Returns all IPv4 and IPv6 addresses of a container. */
export function ipsOf({ NetworkSettings }: Pick<Container, "NetworkSettings">): string[] {
  return Object.values(NetworkSettings?.Networks ?? {})
    .flatMap((endpoint) => [endpoint?.IPAddress ?? "", endpoint?.GlobalIPv6Address ?? ""])
    .filter((ip) => ip !== "");
}

/** Returns a container's IP addresses by network. */
export function addressesOf({ NetworkSettings }: Container): Map<string, string> {
  return new Map(
    Object.entries(NetworkSettings?.Networks ?? {}).flatMap(([name, endpoint]) => {
      const ip = [endpoint?.IPAddress, endpoint?.GlobalIPv6Address].find(
        (one) => isIP(one ?? "") !== 0,
      );
      return ip ? [[name, ip] as const] : [];
    }),
  );
}

/**
 * Returns the networks on which edges reach containers, if the host's address belongs to Patina's own
 * container. Docker publishes no ports at that address. Returns null if the address is the real host's.
 */
export function enclosingNetworksOf({ host, ownNetworks }: ContainerContext): string[] | null {
  if (ownNetworks === undefined) return null;
  if (isLoopbackHost(host.address)) return [...ownNetworks.keys()].toSorted();
  const names = [...ownNetworks].flatMap(([name, ip]) => (ip === host.address ? name : []));
  return names.length > 0 ? names : null;
}

function networksText(ips: Addresses): string {
  return `its networks: ${listNames(ips.keys())}`;
}

function listNames(names: Iterable<string>): string {
  return [...names].toSorted().join(", ") || "none";
}

function portOf(
  labels: Labels,
  exposed: Readonly<Record<string, unknown>>,
): Result<number, string> {
  const label = labels.get("port");
  if (label) {
    const port = /^\d{1,5}$/.test(label) ? Number(label) : 0;
    if (port >= 1 && port <= 65_535) return success(port);
    return failure(`patina.port: found ${JSON.stringify(label)}; allowed: 1 to 65535`);
  }
  const [only, ...others] = Object.keys(exposed).filter((name) => name.endsWith("/tcp"));
  if (only !== undefined && others.length === 0) return success(Number.parseInt(only, 10));
  return failure("set patina.port to the port on which the container listens");
}

function joinedBy({ HostConfig }: Container): string | null {
  return /^container:(.+)$/.exec(HostConfig?.NetworkMode ?? "")?.[1] ?? null;
}

const CHAIN_MAX = 8;
const CONTAINER_HINT = "connect both to one network, or run Patina with network_mode: host";
const PREFIX_HINT =
  "patina.network needs the full name, which in Compose starts with the project's";
