/**
 * Finds the address at which edges reach a container. It always comes from Docker: a label can select
 * one of the container's ports or networks, but cannot name a host.
 */
import { isIP } from "node:net";
import { isLoopbackHost } from "#base/host-port.ts";
import { failure, success, type Result } from "#base/machine.ts";
import type { HostIdentity, Labels } from "../labels.ts";
import type { Container, DockerEngine } from "./docker-engine.ts";

export interface ContainerContext {
  readonly host: HostIdentity;
  /** The network to use for containers without a `patina.network` label. */
  readonly network?: string | undefined;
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
  { host, network: preferred }: ContainerContext,
): Result<{ host: string; port: number }, string> {
  const isOnHost = owner.HostConfig?.NetworkMode === "host";
  // On the host's network, an image could expose the port of any other program.
  const port = portOf(labels, isOnHost ? {} : (container.Config.ExposedPorts ?? {}));
  if (!port.ok) return port;
  if (isOnHost) return success({ host: host.address, port: port.value });
  const ips = new Map(
    Object.entries(owner.NetworkSettings?.Networks ?? {}).flatMap(([name, endpoint]) => {
      const ip = [endpoint?.IPAddress, endpoint?.GlobalIPv6Address].find(
        (one) => isIP(one ?? "") !== 0,
      );
      return ip ? [[name, ip] as const] : [];
    }),
  );
  const network = labels.get("network") || undefined;
  const direct = ips.get(network ?? preferred ?? "");
  if (direct !== undefined) return success({ host: direct, port: port.value });
  if (network !== undefined) return failure(`it has no address on the network ${network}`);
  // Loopback and bridge addresses exist on every host, so an edge elsewhere would reach the wrong
  // program. They are safe only if the whole cluster runs on this host.
  const isSingleHost = isLoopbackHost(host.address);
  const wildcard = host.address.includes(":") ? "::" : "0.0.0.0";
  const published = (owner.NetworkSettings?.Ports?.[`${port.value}/tcp`] ?? [])
    .map(({ HostIp, HostPort }) => ({
      host: !HostIp || HostIp === wildcard ? host.address : HostIp,
      port: Number(HostPort),
    }))
    .filter((one) => one.port > 0 && one.host !== "::" && one.host !== "0.0.0.0")
    .filter((one) => isSingleHost || !isLoopbackHost(one.host))
    .toSorted((one, other) => one.port - other.port || (one.host < other.host ? -1 : 1))[0];
  if (published !== undefined) return success(published);
  const [only, ...others] = ips.values();
  if (isSingleHost && only !== undefined && others.length === 0)
    return success({ host: only, port: port.value });
  return failure(
    `edges cannot reach its port ${port.value}; publish the port on ${host.address}, or select a` +
      " network with patina.network or sources.docker.network",
  );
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
