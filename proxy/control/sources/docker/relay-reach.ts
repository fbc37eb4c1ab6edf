/**
 * Applies the relay's decision about local addresses to containers. It first records each bridge that the engine
 * reports, so that the publisher, the relay and this host's edge all make the same decision.
 */
import { LruCache } from "#base/lru-cache.ts";
import { NetworkSet } from "#base/net/network-set.ts";
import type { LocalTargets } from "../../../relay/host/local-targets.ts";
import type { DockerEngine } from "./docker-engine.ts";

/** A container's IP addresses by network. */
export type Addresses = ReadonlyMap<string, string>;

export class RelayReach {
  readonly #targets: LocalTargets;
  /** The networks that have no bridge (true), or whose driver the engine does not reveal (null). */
  readonly #isRoutedByNetwork = new LruCache<string, true | null>(NETWORKS_MAX);

  constructor(targets: LocalTargets) {
    this.#targets = targets;
  }

  /** Examines a container's networks. Call it before the other methods. Rejects if the engine or the disk fails. */
  async examine(ips: Addresses, engine: Pick<DockerEngine, "driverOf">): Promise<void> {
    const targets = this.#targets;
    for (const [network, host] of ips) {
      if (targets.isLocal({ host, port: 1 })) continue;
      const driver = await engine.driverOf(network);
      if (driver === "bridge") this.#isRoutedByNetwork.delete(network);
      else this.#isRoutedByNetwork.set(network, driver === null ? null : true);
      targets.refresh();
      if ((driver ?? "bridge") === "bridge" && !this.#isOnEdgesLink(host))
        targets.recordBridgeOf(host);
    }
  }

  /** Returns whether edges connect to an address through this host. */
  isRelayed(host: string): boolean {
    const place = { host, port: 1 };
    return this.#targets.isLocal(place) && !this.#targets.isDirect(place);
  }

  /**
   * Returns whether edges reach the right container at its own address. If the driver is unknown, an operator
   * who has selected the network is trusted.
   */
  reaches(
    host: string,
    { network, isSelected }: { network: string; isSelected: boolean },
  ): boolean {
    if (this.isRelayed(host) || this.#targets.isDirect({ host, port: 1 })) return true;
    const isRouted = this.#isRoutedByNetwork.get(network);
    return isRouted === true || (isRouted === null && isSelected) || this.#isOnEdgesLink(host);
  }

  /**
   * Returns whether this host receives its own traffic on a container's bridge, through NAT. Patina then runs
   * in a container, even if the engine cannot confirm that.
   */
  sharesBridgeWith(ips: Addresses): boolean {
    const targets = this.#targets;
    const own = targets.resolve(targets.endpoint)?.host;
    if (own === undefined || own === targets.endpoint.host || !targets.isOnBridge(own))
      return false;
    return ips.values().some((ip) => this.#isOnLinkOf(own, ip));
  }

  /** Edges reach this host on that link, so they reach its neighbours too. */
  #isOnEdgesLink(ip: string): boolean {
    const { host } = this.#targets.endpoint;
    return this.#targets.hasAddress(host) && this.#isOnLinkOf(host, ip);
  }

  #isOnLinkOf(own: string, ip: string): boolean {
    const link = this.#targets.linkOf(ip);
    return link !== undefined && new NetworkSet([link.network]).has(own);
  }
}

/** Each scan examines the networks in use again, so only deleted ones are evicted. */
const NETWORKS_MAX = 4_096;
