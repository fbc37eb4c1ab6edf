/** Decides which addresses are local to this host, and which of them it may connect to for a service. */
import { readFileSync } from "node:fs";
import { isIP } from "node:net";
import { networkInterfaces } from "node:os";
import { dirname, join } from "node:path";
import { splitHostPort } from "#base/net/host-port.ts";
import { LOOPBACK } from "#base/net/network-set.ts";
import { isSocketPlace } from "#base/rows/service-via.ts";
import type { Place } from "../../routing/types.ts";
import type { PatinaConfig } from "../config/config.ts";
import { addressTest } from "../sockets/address-list.ts";
import { clientAddress } from "../sockets/core/client-address.ts";
import { certificatesIn } from "../tls/pem-files.ts";
import { claimedIdentityOf } from "../tls/restricted-claim.ts";

interface HostNetwork {
  /** The addresses of the interfaces, other than loopback. */
  readonly addresses: readonly string[];
  readonly bridges: readonly string[];
}

export class LocalTargets {
  /** The address at which other hosts reach this host's relay. Behind NAT, no interface has it. */
  readonly endpoint: Place;
  readonly #config: PatinaConfig;
  readonly #stateFolder: string;
  readonly #read: () => HostNetwork;
  readonly #isDirect: ReturnType<typeof addressTest>;
  #addresses: readonly string[] = [];
  #isInside: ReturnType<typeof addressTest> = null;
  #readAtMs = -Infinity;

  constructor(config: PatinaConfig, stateFolder: string, read = readHostNetwork) {
    this.#config = config;
    this.#stateFolder = stateFolder;
    this.#read = read;
    this.#isDirect = addressTest(config.relay.direct_networks);
    this.endpoint = endpointOf(config);
  }

  /** Returns whether `relay.direct_networks` exempts a place from the relay. */
  isDirect(place: Place): boolean {
    return !isSocketPlace(place) && this.#isDirect?.(place.host) === true;
  }

  isLocal(place: Place): boolean {
    const { host } = place;
    if (isSocketPlace(place) || LOOPBACK.has(host)) return true;
    const isKnown = (): boolean => host === this.endpoint.host || this.#isInside?.(host) === true;
    // A container's bridge can be created just before the container is published.
    if (performance.now() - this.#readAtMs > (isKnown() ? HIT_MS : MISS_MS)) this.#refresh();
    return isKnown();
  }

  /**
   * Returns the place to connect to, or null if that is forbidden. An address that is no longer local would
   * lead to another computer, in plaintext.
   */
  resolve(place: Place): Place | null {
    const { host, port } = place;
    if (isSocketPlace(place)) return this.socketProblemOf(host) === null ? place : null;
    if (!this.isLocal(place)) return null;
    if (host !== this.endpoint.host || this.hasAddress(host)) return place;
    // A connection to the public address of a NAT would pass through the provider's firewall.
    const bound = splitHostPort(this.#config.gossip.addr).host;
    const own = this.#addresses.includes(bound)
      ? bound
      : this.#addresses.find((one) => isIP(one) === isIP(host));
    return own === undefined ? null : { host: own, port };
  }

  hasAddress(host: string): boolean {
    return (
      LOOPBACK.has(host) || (this.isLocal({ host, port: 1 }) && this.#addresses.includes(host))
    );
  }

  /** Returns why a service may not use a Unix socket, or null if it may. */
  socketProblemOf(path: string): string | null {
    const { admin, gossip, replica, routing, sources } = this.#config;
    const isAdmin = dirname(path) === this.#stateFolder && path.endsWith("admin.sock");
    if (isAdmin || path === admin.path || path === sources.docker?.socket)
      return `${path} is a socket that controls this host`;
    // Any member can write a row that names this host, so rows alone must not open its sockets.
    const isOnlyWriter = gossip.standalone && replica.engine === "patina";
    const directories = routing.socket_directories ?? [isOnlyWriter ? "/" : "/run/patina-apps"];
    if (directories.some((directory) => path.startsWith(join(directory, "/")))) return null;
    return `${path} is outside routing.socket_directories (${directories.join(", ")}); move the socket, or add its directory`;
  }

  #refresh(): void {
    const { addresses, bridges } = this.#read();
    this.#addresses = addresses;
    this.#isInside = addressTest([...addresses, ...bridges, ...this.#config.relay.local_networks]);
    this.#readAtMs = performance.now();
  }
}

function endpointOf({ gossip, relay, uplink }: PatinaConfig): Place {
  if (uplink !== undefined && relay.mode !== "off") {
    const identity = claimedIdentityOf(certificatesIn(uplink.cert_file)[0]);
    return { host: identity?.ip ?? "", port: relay.port };
  }
  const { host, port } = splitHostPort(gossip.external_addr ?? gossip.addr);
  return { host: clientAddress(host), port };
}

function readHostNetwork(): HostNetwork {
  const all = Object.entries(networkInterfaces())
    .flatMap(([name, addresses = []]) => addresses.map((one) => ({ name, ...one })))
    .filter(({ address }) => !LOOPBACK.has(address) && !address.startsWith("fe80:"));
  const bridges = all.flatMap(({ name, cidr }) => (BRIDGE.test(name) ? (cidr ?? []) : []));
  return {
    addresses: all.map(({ address }) => address),
    // The list of interfaces omits a bridge on which no container is running, but its route exists.
    bridges: [...bridges, ...bridgeRoutesIn(readRoutes())],
  };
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

/** Returns the networks on container bridges in the text of `/proc/net/route`, whose numbers are little-endian. */
export function bridgeRoutesIn(text: string): string[] {
  return text.split("\n").flatMap((line) => {
    const [name = "", destination = "", gateway, , , , , mask = ""] = line.split(/\s+/);
    const bits = Number.parseInt(mask, 16).toString(2).replaceAll("0", "").length;
    if (!BRIDGE.test(name) || gateway !== "00000000" || bits === 0) return [];
    return `${Buffer.from(destination, "hex").toReversed().join(".")}/${bits}`;
  });
}

/** The default bridges of Docker, Podman, nerdctl, LXC, LXD, Incus and libvirt. Others may join a LAN. */
const BRIDGE =
  /^(?:br-[\da-f]{12}|(?:docker|podman|cni-podman|nerdctl|lxcbr|lxdbr|incusbr|virbr)\d+)$/;
const HIT_MS = 1_000;
const MISS_MS = 20;
