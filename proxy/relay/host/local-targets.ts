/** Decides which addresses are local to this host, and which of them it may connect to for a service. */
import { isIP } from "node:net";
import { dirname, join } from "node:path";
import { splitHostPort } from "#base/net/host-port.ts";
import { LOOPBACK, NetworkSet } from "#base/net/network-set.ts";
import { dashboardSocketOf, isBuiltInPath } from "#model/rows/dashboard-address.ts";
import { isSocketPlace } from "#model/rows/service-via.ts";
import { isApiOpen } from "#replica/api/api-access.ts";
import type { Place } from "#routing/types.ts";
import type { PatinaConfig } from "../../config/config.ts";
import { addressTest } from "../../sockets/address-list.ts";
import { clientAddress } from "../../sockets/core/client-address.ts";
import { certificatesIn } from "../../tls/pem-files.ts";
import { claimedIdentityOf } from "../../tls/restricted-claim.ts";
import {
  type HostNetwork,
  isBridge,
  type Link,
  readHostNetwork,
  readRecordedBridges,
  saveRecordedBridges,
} from "./host-network.ts";

export class LocalTargets {
  /** The address at which other hosts reach this host's relay. Behind NAT, no interface has it. */
  readonly endpoint: Place;
  readonly #config: PatinaConfig;
  readonly #stateFolder: string;
  readonly #read: () => HostNetwork;
  readonly #isDirect: ReturnType<typeof addressTest>;
  #network: HostNetwork = { addresses: [], links: [], routers: [] };
  #recorded: readonly Link[] = [];
  #bridges = new NetworkSet([]);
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
    const ageMs = performance.now() - this.#readAtMs;
    // A known address needs no file, so that a stalled disk does not delay its connections.
    if (isKnown() && ageMs > HIT_MS) this.#readNetwork();
    if (!isKnown() && ageMs > MISS_MS) this.refresh();
    return isKnown();
  }

  /** Returns whether an address is in the network of a container bridge, as the bridge's own address is. */
  isOnBridge(host: string): boolean {
    return this.isLocal({ host, port: 1 }) && this.#bridges.has(host);
  }

  /** Returns the addresses that lead to this host's own programs, other than loopback. */
  ownAddresses(): string[] {
    if (performance.now() - this.#readAtMs > HIT_MS) this.refresh();
    const { addresses, routers } = this.#network;
    const all = [
      ...addresses,
      this.endpoint.host,
      ...routers.filter((ip) => this.#bridges.has(ip)),
    ];
    return all.filter((ip) => !LOOPBACK.has(ip));
  }

  /** Returns the smallest attached network that contains an address, as of the last refresh. */
  linkOf(host: string): Link | undefined {
    const bitsOf = ({ network }: Link): number => Number(network.split("/")[1] ?? 128);
    return this.#network.links
      .filter(({ network }) => new NetworkSet([network]).has(host))
      .toSorted((one, other) => bitsOf(other) - bitsOf(one))[0];
  }

  /** Makes all instances treat the attached network of an address, if there is one, as a bridge. Throws if the disk fails. */
  recordBridgeOf(host: string): void {
    const link = this.linkOf(host);
    if (link === undefined || isBridge(link, this.#recorded)) return;
    const present = this.#recorded.filter((one) =>
      this.#network.links.some(({ name, network }) => name === one.name && network === one.network),
    );
    saveRecordedBridges(this.#stateFolder, [...present, link]);
    this.refresh();
  }

  refresh(): void {
    if (this.#config.sources.docker) this.#recorded = readRecordedBridges(this.#stateFolder);
    this.#readNetwork();
  }

  /**
   * Returns the place to connect to, or null if that is forbidden. An address that is no longer local would
   * lead to another computer, in plaintext.
   */
  resolve(place: Place): Place | null {
    const { host, port } = place;
    if (isSocketPlace(place) && this.socketProblemOf(host) !== null) return null;
    if (isBuiltInPath(host)) return { host: dashboardSocketOf(this.#stateFolder), port };
    if (isSocketPlace(place)) return place;
    if (!this.isLocal(place)) return null;
    if (host !== this.endpoint.host || this.hasAddress(host)) return place;
    // A connection to the public address of a NAT would pass through the provider's firewall.
    const bound = splitHostPort(this.#config.gossip.addr).host;
    const own = this.#network.addresses.includes(bound)
      ? bound
      : this.#network.addresses.find((one) => isIP(one) === isIP(host));
    return own === undefined ? null : { host: own, port };
  }

  hasAddress(host: string): boolean {
    return (
      LOOPBACK.has(host) ||
      (this.isLocal({ host, port: 1 }) && this.#network.addresses.includes(host))
    );
  }

  /** Returns why a service may not use a Unix socket, or null if it may. */
  socketProblemOf(path: string): string | null {
    const { admin, gossip, replica, routing, sources } = this.#config;
    if (isBuiltInPath(path)) {
      return isApiOpen(this.#config.api)
        ? "a site cannot publish the dashboard or the API while api.authz.required is false"
        : null;
    }
    const isAdmin =
      dirname(path) === this.#stateFolder && /(?:admin|dashboard|hub\d)\.sock$/.test(path);
    if (isAdmin || path === admin.path || path === sources.docker?.socket)
      return `${path} is a socket that controls this host`;
    // Any member can write a row that names this host, so rows alone must not open its sockets.
    const isOnlyWriter = gossip.standalone && replica.engine === "patina";
    const directories = routing.socket_directories ?? [isOnlyWriter ? "/" : "/run/patina-apps"];
    if (directories.some((directory) => path.startsWith(join(directory, "/")))) return null;
    return `${path} is outside routing.socket_directories (${directories.join(", ")}); move the socket, or add its directory`;
  }

  #readNetwork(): void {
    this.#network = this.#read();
    const { addresses, links } = this.#network;
    const bridges = links.flatMap((link) => (isBridge(link, this.#recorded) ? link.network : []));
    this.#bridges = new NetworkSet(bridges);
    this.#isInside = addressTest([...addresses, ...bridges, ...this.#config.relay.local_networks]);
    this.#readAtMs = performance.now();
  }
}

/** Returns the address at which other hosts reach this host's relay. */
export function endpointOf({ gossip, relay, uplink }: PatinaConfig): Place {
  // Such a host has no public address, so only its own programs reach it.
  if (uplink?.outbound_only === true) return { host: "127.0.0.1", port: relay.port };
  if (uplink !== undefined && relay.mode !== "off") {
    const identity = claimedIdentityOf(certificatesIn(uplink.cert_file)[0]);
    return { host: identity?.ip ?? "", port: relay.port };
  }
  const { host, port } = splitHostPort(gossip.external_addr ?? gossip.addr);
  return { host: clientAddress(host), port };
}

const HIT_MS = 1_000;
const MISS_MS = 20;
