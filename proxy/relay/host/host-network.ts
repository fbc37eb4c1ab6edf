/**
 * Reads the networks to which this host is attached, and decides which of them are container bridges. A bridge
 * is recognized by its default name, or because the Docker source has recorded it in the state directory.
 */
import { readFileSync } from "node:fs";
import { networkInterfaces } from "node:os";
import { join } from "node:path";
import { writeAtomicallySync } from "#base/atomic-file.ts";
import { LOOPBACK, readNetwork } from "#base/net/network-set.ts";
import { readStateFileSync } from "#base/state-file.ts";

/** A network that the host reaches without a router. */
export interface Link {
  /** The name of the interface. */
  readonly name: string;
  /** The network in CIDR notation, without host bits. */
  readonly network: string;
}

interface Route extends Link {
  readonly router: string | null;
  readonly isDefault: boolean;
}

export interface HostNetwork {
  /** The addresses of the interfaces, other than loopback. */
  readonly addresses: readonly string[];
  readonly links: readonly Link[];
  /** The IPv4 routers. Inside a container, they are addresses of the real host. */
  readonly routers: readonly string[];
}

export function readHostNetwork(): HostNetwork {
  const all = Object.entries(networkInterfaces())
    .flatMap(([name, addresses = []]) => addresses.map((one) => ({ name, ...one })))
    .filter(({ address }) => !LOOPBACK.has(address) && !address.startsWith("fe80:"));
  const used = all.flatMap(({ name, cidr }) => {
    const network = readNetwork(cidr ?? "");
    return network === null ? [] : { name, network };
  });
  // The list of interfaces omits a bridge on which no container is running, but its route exists.
  const { links, routers } = parseRoutes(readRoutes());
  return { addresses: all.map(({ address }) => address), links: [...used, ...links], routers };
}

/** Parses the text of `/proc/net/route`, whose numbers are little-endian. */
export function parseRoutes(text: string): Omit<HostNetwork, "addresses"> {
  const routes = routesIn(text);
  const links = routes.flatMap(({ router, isDefault, ...link }) =>
    router || isDefault ? [] : link,
  );
  return { links, routers: [...new Set(routes.flatMap(({ router }) => router ?? []))] };
}

/** Returns the IPv4 networks that the host reaches through a router. */
export function readRoutedNetworks(): string[] {
  return routesIn(readRoutes()).flatMap(({ router, network }) => (router ? network : []));
}

function routesIn(text: string): Route[] {
  const routes: Route[] = [];
  const ipOf = (hex: string): string => Buffer.from(hex, "hex").toReversed().join(".");
  for (const line of text.split("\n")) {
    const [name = "", destination = "", router = "", , , , , mask = ""] = line.split(/\s+/);
    if (!/^[\dA-F]{8}$/.test(mask)) continue;
    const bits = Number.parseInt(mask, 16).toString(2).replaceAll("0", "").length;
    const network = `${ipOf(destination)}/${bits}`;
    routes.push({
      name,
      network,
      isDefault: bits === 0,
      router: router === "00000000" ? null : ipOf(router),
    });
  }
  return routes;
}

/** A recorded bridge counts only while an interface has both its name and its network. */
export function isBridge({ name, network }: Link, recorded: readonly Link[]): boolean {
  return BRIDGE.test(name) || recorded.some((one) => one.name === name && one.network === network);
}

/** Returns no bridge if the file is unusable, which only forbids connections until the source rewrites it. */
export function readRecordedBridges(stateFolder: string): Link[] {
  const policy = { onDamage: "ignore", onReadError: "ignore" } as const;
  return readStateFileSync(join(stateFolder, FILE), asLinks, policy) ?? [];
}

/** Throws the file system's error. */
export function saveRecordedBridges(stateFolder: string, bridges: readonly Link[]): void {
  writeAtomicallySync(join(stateFolder, FILE), `${JSON.stringify(bridges)}\n`, { durable: true });
}

function asLinks(content: unknown): Link[] | null {
  const isLink = (one: Partial<Link> | null): boolean =>
    typeof one?.name === "string" && typeof one.network === "string";
  return Array.isArray(content) && content.every(isLink) ? content : null;
}

function readRoutes(): string {
  try {
    return readFileSync("/proc/self/net/route", "latin1");
  } catch (error) {
    // A sandbox can hide the file. Only the bridges that are in use are then known.
    if (["ENOENT", "EACCES"].includes((error as NodeJS.ErrnoException).code ?? "")) return "";
    throw error;
  }
}

/** The default bridges of Docker, Podman, nerdctl, LXC, LXD, Incus and libvirt. Others may join a LAN. */
const BRIDGE =
  /^(?:br-[\da-f]{12}|(?:docker|podman|cni-podman|nerdctl|lxcbr|lxdbr|incusbr|virbr)\d+)$/;
const FILE = "bridges.json";
