/**
 * Converts a Docker container to a machine. The address always comes from Docker: a label can
 * select one of the container's ports or networks, but cannot name a host.
 */
import { isLoopbackHost } from "#base/host-port.ts";
import { failure, success, type Result } from "#base/machine.ts";
import {
  declareWorkload,
  patinaLabels,
  unknownLabels,
  type Declared,
  type HostIdentity,
  type Labels,
} from "../labels.ts";
import type { Container } from "./docker-engine.ts";

export interface ContainerContext {
  readonly host: HostIdentity;
  /** The network to use for containers without a `patina.network` label. */
  readonly network?: string | undefined;
}

/**
 * Returns the objects that a running container declares.
 *
 * Docker copies the image's labels to the container without marking them, and a customer controls
 * the image. A label is therefore ignored if the image has it with the same value.
 */
export function declareContainer(
  container: Container,
  imageLabels: Readonly<Record<string, string>>,
  context: ContainerContext,
): Result<Declared, readonly string[]> {
  const all = Object.entries(container.Config.Labels ?? {});
  const labels = patinaLabels(all.filter(([name, value]) => imageLabels[name] !== value));
  const ignored = [...patinaLabels(all).keys()].filter((name) => !labels.has(name));
  const named = ignored.slice(0, 5).map((name) => `patina.${name.slice(0, 64)}`);
  const notes =
    named.length > 0 ? [`ignored labels that its image has too: ${named.join(", ")}`] : [];
  if (labels.size === 0) return success({ declarations: [], warnings: notes });
  const unknown = unknownLabels(labels, ["port", "network"]);
  if (unknown.length > 0) return failure(unknown);
  const address = addressOf(container, labels, context);
  if (!address.ok) return failure([address.error, ...notes]);
  const health = container.State.Health?.Status ?? "none";
  const status = health === "healthy" || health === "none" ? "passing" : "critical";
  const name = nameOf(container);
  const declared = declareWorkload(
    { source: "docker", name, labels, status, ...address.value },
    context.host,
  );
  if (!declared.ok) return failure([...declared.error, ...notes]);
  return success({ ...declared.value, warnings: [...declared.value.warnings, ...notes] });
}

export function nameOf({ Name }: Container): string {
  return Name.replace(/^\//, "");
}

function addressOf(
  container: Container,
  labels: Labels,
  { host, network: preferred }: ContainerContext,
): Result<{ host: string; port: number }, string> {
  const isOnHost = container.HostConfig?.NetworkMode === "host";
  // On the host's network, an image could expose the port of any other program.
  const port = portOf(labels, isOnHost ? {} : (container.Config.ExposedPorts ?? {}));
  if (!port.ok) return port;
  if (isOnHost) return success({ host: host.address, port: port.value });
  const ips = new Map(
    Object.entries(container.NetworkSettings.Networks ?? {}).flatMap(([name, endpoint]) => {
      const ip = endpoint.IPAddress || endpoint.GlobalIPv6Address;
      return ip ? [[name, ip] as const] : [];
    }),
  );
  const network = labels.get("network");
  const direct = ips.get(network ?? preferred ?? "");
  if (direct !== undefined) return success({ host: direct, port: port.value });
  if (network !== undefined) return failure(`it has no address on the network ${network}`);
  // Loopback and bridge addresses exist on every host, so an edge elsewhere would reach the wrong
  // program. They are safe only if the whole cluster runs on this host.
  const isSingleHost = isLoopbackHost(host.address);
  const wildcards = ["", host.address.includes(":") ? "::" : "0.0.0.0"];
  const published = (container.NetworkSettings.Ports?.[`${port.value}/tcp`] ?? [])
    .map(({ HostIp, HostPort }) => ({
      host: wildcards.includes(HostIp) ? host.address : HostIp,
      port: Number(HostPort),
    }))
    .filter((one) => one.host !== "::" && one.host !== "0.0.0.0")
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
  if (label !== undefined) {
    const port = /^\d{1,5}$/.test(label) ? Number(label) : 0;
    if (port >= 1 && port <= 65_535) return success(port);
    return failure(`patina.port: found ${JSON.stringify(label)}; allowed: 1 to 65535`);
  }
  const [only, ...others] = Object.keys(exposed).filter((name) => name.endsWith("/tcp"));
  if (only !== undefined && others.length === 0) return success(Number.parseInt(only, 10));
  return failure("set patina.port to the port on which the container listens");
}
