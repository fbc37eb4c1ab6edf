/**
 * Decides whether a connection to another computer's container would enter a bridge of this computer instead.
 * Most hosts have the same bridge networks, so it would reach an unrelated container there.
 */
import { NetworkSet } from "#base/net/network-set.ts";
import type { OwnBridge } from "../types.ts";

export class OwnBridges {
  readonly #all: NetworkSet;
  readonly #bridges: readonly { name: string; network: NetworkSet; except: NetworkSet }[];

  constructor(bridges: readonly OwnBridge[]) {
    this.#all = new NetworkSet(bridges.map(({ network }) => network));
    this.#bridges = bridges.map(({ name, network, except }) => ({
      name,
      network: new NetworkSet([network]),
      except: new NetworkSet(except),
    }));
  }

  /** Returns whether an address is in the network of any bridge. */
  has(ip: string): boolean {
    return this.#bridges.length > 0 && this.#all.has(ip);
  }

  /**
   * Returns the name of the bridge that would receive the connections to `ip`, or null if they reach the
   * machine. A bridge that carries the gossip of the publisher or of this edge is shared between hosts.
   */
  interceptorOf(ip: string, gossipIps: readonly string[]): string | null {
    const bridge = this.#bridges.find(({ network, except }) => network.has(ip) && !except.has(ip));
    return bridge === undefined || gossipIps.some((one) => bridge.network.has(one))
      ? null
      : bridge.name;
  }
}
