/**
 * Decides when a host loses an address, and when it regains it.
 *
 * Only evidence of a newer host displaces an earlier one, and only if the earlier one does not respond.
 * A host that is merely down therefore stays available to panic mode, and live hosts can share an address.
 */
import type { Logger } from "#base/logger.ts";
import { isLoopbackHost, splitHostPort } from "#base/net/host-port.ts";
import { displacementText, type Displacements } from "#model/rows/displacements.ts";
import { isFromKubernetes } from "#model/rows/kubernetes-ids.ts";
import { isOutboundOnly } from "#model/rows/grants.ts";
import type { ClusterView } from "../uplink/member/cluster-view.ts";
import type { AddressStore, PlacedService } from "./address-store.ts";
import type { Arrival } from "./arrival.ts";
import type { HostContact } from "./host-contact.ts";

export interface AddressOwnersOptions {
  readonly self: { readonly name: string; readonly actorId: string };
  readonly view: Pick<ClusterView, "members" | "hosts" | "book">;
  readonly store: Pick<
    AddressStore,
    | "servicesOf"
    | "servicesAt"
    | "withMachines"
    | "hostsWithMachinesAt"
    | "restrictedHostsAt"
    | "edit"
    | "deleteMachines"
    | "hasStarted"
  >;
  readonly contact: Pick<HostContact, "locate" | "locateSelf" | "awaitEdges">;
  /** Returns whether a restricted host has been observed at a service's address, or its grant lists that. */
  readonly isAssigned: (service: PlacedService) => Promise<boolean>;
  readonly log: Logger;
}

/** Monotonic times for a host that is down. They are 0 if it has not been up since this thread started. */
export interface Absence {
  /** When it was declared down. */
  readonly downAtMs: number;
  /** When it was last known to be running. */
  readonly seenAtMs: number;
}

export class AddressOwners {
  readonly #options: AddressOwnersOptions;

  constructor(options: AddressOwnersOptions) {
    this.#options = options;
  }

  /**
   * Makes a host the owner of its IP address. Resolves when the edges have applied the result. `joinedAtMs`
   * protects the machines of a successor that is already running.
   */
  async admit(arrival: Arrival, joinedAtMs?: number): Promise<void> {
    const { name, ip, gossipPort, formerIp, isSuccessor } = arrival;
    const { store, contact, log } = this.#options;
    const results: boolean[] = [];
    // A duplicate of a join request can reach a second signer after the host has started.
    const isLate =
      isSuccessor === true && joinedAtMs === undefined && (await store.hasStarted(arrival));
    if (isSuccessor === true && !isLate) {
      const machines = await store.deleteMachines(name, joinedAtMs);
      const text = `a new host has taken the name ${name}, so its predecessor's machines were deleted`;
      if (machines > 0) log.info?.("predecessor-deleted", text, { host: name, machines });
      results.push(machines > 0, await store.edit(name, (all) => all.clear()));
    } else if (formerIp !== undefined && formerIp !== ip && !isLoopbackHost(formerIp)) {
      const isUsed = (await store.servicesOf([name])).some((one) => one.ip === formerIp);
      if (isUsed) results.push(await this.#displace(name, formerIp, name, true));
    }
    if (!isLoopbackHost(ip) && !isOutboundOnly(arrival))
      results.push(await this.#displaceAt({ name, ip, gossipPort }));
    if (results.includes(true)) await contact.awaitEdges();
  }

  /** Returns the former IP addresses at which this host has machines, and reports them as displacements. */
  async leave(formerIps: readonly string[]): Promise<string[]> {
    const { self, store } = this.#options;
    const services = await store.servicesOf([self.name]);
    const used = formerIps.filter((ip) => services.some((one) => one.ip === ip));
    for (const ip of used) await this.#displace(self.name, ip, self.name, true);
    return used;
  }

  /**
   * Displaces other members whose row has this member's gossip address, which two hosts cannot share. Returns
   * false if it must be repeated, because no peer has confirmed the address.
   */
  async claimGossipAddress(rivals: readonly string[]): Promise<boolean> {
    const { self, store, contact } = this.#options;
    const services = await store.servicesOf(rivals);
    if (services.length === 0) return true;
    const ip = await contact.locateSelf();
    if (ip === null) return false;
    const hosts = new Set(services.flatMap((one) => (one.ip === ip ? one.host : [])));
    await Promise.all(
      [...hosts].map(async (host) => {
        if ((await contact.locate(host)) !== ip) await this.#displace(host, ip, self.name, true);
      }),
    );
    return true;
  }

  /**
   * Displaces absent hosts from each `IP:PORT` that one of `publishers` has since published for another app.
   * This covers addresses that no host has as its own, such as those of containers.
   */
  async claimServices(
    publishers: readonly string[],
    absences: ReadonlyMap<string, Absence>,
  ): Promise<void> {
    const { self, view, store, isAssigned } = this.#options;
    const absent = await store.withMachines([...absences.keys()]);
    if (absent.length === 0) return;
    const published = await store.servicesOf(publishers);
    const byAddress = Map.groupBy(published, ({ address }) => address);
    // Rows have Unix times. The offset is read each time, because the clock may have been set.
    const offsetMs = Date.now() - performance.now();
    // After a restart or in a partition, the absent hosts can own most machines of the cluster.
    const earliestMs = absent
      .map((host) => absences.get(host) as Absence)
      .reduce((ms, { downAtMs, seenAtMs }) => Math.min(ms, downAtMs, seenAtMs), Infinity);
    const recent = published.filter(
      (one) => one.isStarted && one.updatedAtMs > earliestMs + offsetMs,
    );
    for (const old of await store.servicesAt(new Set(recent.map(({ ip }) => ip)), absent)) {
      const current = byAddress.get(old.address) ?? [];
      if (current.some(({ appId }) => appId === old.appId)) continue;
      const { downAtMs, seenAtMs } = absences.get(old.host) as Absence;
      for (const one of current) {
        // Hosts on one computer often share a server, so the earlier one must have been down for certain.
        const sinceMs = (isLoopbackHost(old.ip) ? downAtMs : seenAtMs) + offsetMs;
        // Several Services can select one pod, and the source takes over all of their machines itself.
        const arePods = [one, old].every(({ appId }) => isFromKubernetes({ id: appId }));
        if (!one.isStarted || one.updatedAtMs <= sinceMs || arePods) continue;
        if (one.host !== self.name && !(await isAssigned(one))) continue;
        const isFormerName = view.members.get(old.host)?.actorId === self.actorId;
        const isOwn = !isFormerName && (await this.#residentsAt(old.ip)).includes(old.host);
        await this.#displace(old.host, old.address, one.host, isOwn);
        break;
      }
    }
  }

  /** Deletes the displacements of a host that has reconnected, and those that no longer affect a machine. */
  async review(host: string, displacements: Displacements): Promise<void> {
    const { self, view, store, contact, log } = this.#options;
    const used = new Set((await store.servicesOf([host])).flatMap((one) => [one.ip, one.address]));
    const location = used.size === 0 ? null : await contact.locate(host);
    // The former name of a renamed host responds too, but no longer maintains its machines.
    const actorId = view.members.get(host)?.actorId;
    const isAlias =
      host !== self.name &&
      view.members.values().some((one) => one.actorId === actorId && one.name !== host);
    const regained = [...displacements].flatMap(([address, { isOwn }]) => {
      const ip = ipOfKey(address);
      if (location === null || !used.has(address) || (isAlias && address !== ip)) return [];
      return isOwn && location !== ip ? [] : address;
    });
    const unused = [...displacements.keys()].filter((address) => !used.has(address));
    const ended = [...regained, ...unused];
    if (ended.length === 0 && displacements.size > 0) return;
    const isChanged = await store.edit(host, (all) => {
      for (const address of ended) all.delete(address);
    });
    if (!isChanged || regained.length === 0) return;
    const text = `the host ${host} has reconnected, so its machines at ${regained.join(", ")} can receive traffic again`;
    log.info?.("address-regained", text, { host });
    if (location === null || !regained.includes(location)) return;
    const { port = null } = actorId ? splitHostPort(view.members.get(host)?.address ?? "") : {};
    await this.#displaceAt({ name: host, ip: location, gossipPort: port });
  }

  async #displaceAt({ name, ip, gossipPort }: Arrival): Promise<boolean> {
    const { view, store, contact } = this.#options;
    const residents = (await this.#residentsAt(ip)).filter((host) => host !== name);
    const earlier = (await store.hostsWithMachinesAt(ip)).filter((host) => {
      const member = view.members.get(host);
      // A host without a row, such as a Corrosion node, could never be seen to reconnect.
      if (host === name || (member === undefined && !view.hosts.has(host))) return false;
      // Members that share an IP address on purpose need different gossip ports.
      if (member === undefined || gossipPort === null || !residents.includes(host)) return true;
      return splitHostPort(member.address).port === gossipPort;
    });
    if (earlier.length === 0) return false;
    const probed = [...new Set([...earlier, ...residents])];
    const locations = await Promise.all(probed.map((host) => contact.locate(host)));
    // Another host is still there, so the address is shared.
    if (locations.includes(ip)) return false;
    let isChanged = false;
    for (const [at, host] of earlier.entries()) {
      if (locations[at] !== null) continue;
      isChanged = (await this.#displace(host, ip, name, residents.includes(host))) || isChanged;
    }
    return isChanged;
  }

  /** Returns the hosts that were last observed at an IP address. */
  async #residentsAt(ip: string): Promise<string[]> {
    const { view, store } = this.#options;
    const members = [...view.members.values()].filter(
      ({ address }) => splitHostPort(address).host === ip,
    );
    const restricted = (await store.restrictedHostsAt(ip)).filter(
      (host) => view.book.holders.get(host)?.isCertified === true,
    );
    return [...members.map(({ name }) => name), ...restricted];
  }

  async #displace(host: string, address: string, by: string, isOwn: boolean): Promise<boolean> {
    const { store, log } = this.#options;
    const isChanged = await store.edit(host, (all) => {
      if (all.has(address) || all.has(ipOfKey(address))) return;
      all.set(all.size < ADDRESSES_MAX ? address : ipOfKey(address), { by, isOwn });
    });
    const reason = displacementText(host, address, { by, isOwn });
    const text = `${reason}, so the machines that ${host} has left there receive no traffic`;
    if (isChanged) log.warn?.("address-reassigned", text, { host, address });
    return isChanged;
  }
}

function ipOfKey(address: string): string {
  const hasPort = address.startsWith("[") || address.split(":").length === 2;
  return hasPort ? splitHostPort(address).host : address;
}

/** Number of a host's displacements beyond which they cover entire IP addresses, to keep its row small. */
const ADDRESSES_MAX = 500;
