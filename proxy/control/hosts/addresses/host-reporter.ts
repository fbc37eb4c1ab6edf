/** Passes the members' IP addresses and the hosts that have vanished to this host's routing table. */
import { leadsToLoopback, splitHostPort } from "#base/net/host-port.ts";
import { acceptsConnection } from "#base/net/tcp-probe.ts";
import { parseAddress } from "#routing/table/table-rows.ts";
import type { Place } from "#routing/types.ts";
import { machineHostTest } from "../../../table-builder/routing-guards.ts";
import type { ControlContext } from "../../service.ts";
import type { ClusterView } from "../uplink/member/cluster-view.ts";
import type { Absence } from "./address-owners.ts";
import type { AddressStore } from "./address-store.ts";
import { VanishedHosts } from "./vanished-hosts.ts";

export class HostReporter {
  readonly #context: ControlContext;
  readonly #view: ClusterView;
  readonly #store: AddressStore;
  readonly #vanished: VanishedHosts;
  #reported = "";

  constructor(context: ControlContext, view: ClusterView, store: AddressStore) {
    this.#context = context;
    this.#view = view;
    this.#store = store;
    this.#vanished = new VanishedHosts({
      goneAfterMs: context.config.replica.gone_after_secs * 1_000,
      targetsOf: (host) => this.#targetsOf(host),
      accepts: acceptsConnection,
    });
  }

  /** Reports any change immediately, and resolves when the probes that were due have finished. */
  async update(absences: ReadonlyMap<string, Absence>): Promise<void> {
    const nowMs = performance.now();
    const down = [...absences.keys()];
    const vanished = this.#vanished.list(absences, nowMs);
    const state = JSON.stringify([down, vanished]);
    if (state !== this.#reported) {
      const members = this.#view.members.values().flatMap(({ name, address }) => {
        const ip = parseAddress(address)?.host;
        return ip === undefined ? [] : [{ name, ip, hasVanished: false }];
      });
      this.#context.reportHost({ kind: "hostAddresses", hosts: [...members, ...vanished], down });
      this.#reported = state;
    }
    // Every host is absent at startup, until it has been contacted.
    const isKnown = ([, { downAtMs }]: [string, Absence]): boolean =>
      downAtMs > 0 || nowMs > STARTUP_MS;
    await this.#vanished.probe(new Map(absences.entries().filter(isKnown)), nowMs);
  }

  async #targetsOf(host: string): Promise<Place[]> {
    const { config, replica } = this.#context;
    const ip = await this.#store.ipOf(host);
    if (leadsToLoopback(ip) || ip === splitHostPort(replica.gossipAddress).host) return [];
    const isAllowed = machineHostTest(config.routing) ?? (() => true);
    return (await this.#store.servicesOf([host]))
      .filter((one) => one.isStarted && one.ip === ip && isAllowed(ip))
      .map(({ address }) => splitHostPort(address));
  }
}

const STARTUP_MS = 30_000;
