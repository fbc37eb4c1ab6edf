/**
 * Decides which machines are excluded from routing because their host has lost their address, or is
 * restricted and lacks a grant. It marks them for rebuilding when that may have changed.
 *
 * Besides the grant itself, it checks that a machine does not point at the machine of an app that its
 * host may not serve, which would bypass that app's access rules. A member's machine always keeps its
 * address, and so does a restricted host's machine at that host's own address. A restricted host
 * therefore cannot displace another machine, whichever was published first.
 */
import {
  addressBasis,
  type GrantKey,
  type HostAccess,
  isOutboundOnly,
} from "#model/rows/grants.ts";
import type { OwnAddresses, Place, RowChange } from "../../types.ts";
import { readPlace } from "../memory/addresses.ts";
import { MACHINE, OF_SECOND, SERVICE } from "../memory/layout.ts";
import type { TableMemory } from "../memory/table-memory.ts";
import type { Rows } from "../records/rows.ts";
import { changedGrantOf, HostGrants } from "./host-grants.ts";

interface GrantEnforcerParts {
  readonly memory: TableMemory;
  readonly rows: Rows;
  /** Returns the services at an IP address. Its first call may have to build an index. */
  readonly servicesAt: (ip: string) => readonly number[];
}

export class GrantEnforcer {
  readonly grants: HostGrants;
  readonly #parts: GrantEnforcerParts;
  /** The rows that have changed since the last rebuild. */
  #changed: GrantKey[] = [];
  /** The services whose eligibility depends on the other machines at an IP address or at `IP port`. */
  readonly #dependentsByPlace = new Map<string, Set<number>>();
  /** Cache for one rebuild: the apps that have a right to an IP address, by port. Port 0 has all. */
  readonly #holdersByIp = new Map<string, Map<number, Set<string>>>();

  constructor(parts: GrantEnforcerParts) {
    this.#parts = parts;
    this.grants = new HostGrants(parts.rows);
  }

  /** Returns why a machine that has a row is excluded, or null if it is not. */
  problemOf(machine: number, own: OwnAddresses): string | null {
    const displacement = this.#displacementOf(machine);
    const host = this.grants.hostOf(machine);
    if (displacement !== null || host === null) return displacement;
    const problem = this.grants.problemOf(machine, host);
    const access = this.grants.accessOf(host);
    return problem === null && access !== null ? this.#conflictOf(machine, access, own) : problem;
  }

  /** Returns whether the networks in a restricted host's grants cover the address of its relayed service. */
  readonly isAddressGranted = (service: number): boolean => {
    const { memory, rows } = this.#parts;
    const machine = memory.words[service + SERVICE.machine] as number;
    const host = this.grants.hostOf(machine);
    const access = host === null ? null : this.grants.accessOf(host);
    const place = readPlace(memory, service + SERVICE.address);
    // The networks of an outbound-only host are not reachable from the cluster.
    if (access === null || place === null || isOutboundOnly(access.identity)) return false;
    const appId = rows.apps.id(memory.words[machine + MACHINE.app] as number);
    return addressBasis(access, { appId, ip: place.host }) !== null;
  };

  /** Call it after applying a change to `apps`. */
  rowChanged(change: RowChange): void {
    const key = changedGrantOf(change);
    if (key === null) return;
    this.grants.applied(key);
    this.#changed.push(key);
  }

  /** Makes the next rebuild check all restricted and displaced hosts. */
  recheckAll(): void {
    for (const name of this.grants.hostsOf(null)) this.#changed.push({ kind: "host", name });
  }

  /** Forgets the anticipated changes, which a reset may have replaced without delivering them. */
  resetEnded(): void {
    for (const key of this.grants.forgetAnticipated()) this.#changed.push(key);
  }

  /** Marks the machines that the changes since the last rebuild affect indirectly. */
  beforeRebuild(): void {
    const { rows } = this.#parts;
    if (this.#holdersByIp.size > 0) this.#holdersByIp.clear();
    if (this.#changed.length > 0) {
      const hosts = new Set(this.#changed.flatMap((key) => this.grants.hostsOf(key)));
      this.#changed = [];
      for (const host of hosts) rows.touchHost(host);
    }
    if (this.#dependentsByPlace.size > 0) this.#touchDependents();
  }

  #touchDependents(): void {
    const { memory, rows } = this.#parts;
    const { changes, services, machines } = rows;
    const changed = [...changes.removedByMachine.values()].flat();
    for (const ofApp of changes.machinesByApp.values()) {
      for (const machine of ofApp) {
        for (let one = services.first(machine); one !== 0; one = services.next(one))
          changed.push(one);
      }
    }
    const affected = new Set<string>();
    for (const service of changed) {
      const place = readPlace(memory, service + SERVICE.address);
      for (const key of place === null ? [] : [place.host, keyOf(place)]) {
        // A service that still exists is registered again when its machine is rebuilt.
        this.#dependentsByPlace.get(key)?.delete(service);
        affected.add(key);
      }
    }
    for (const key of affected) {
      for (const service of this.#dependentsByPlace.get(key) ?? []) {
        machines.touch(memory.words[service + SERVICE.machine] as number);
      }
      this.#dependentsByPlace.delete(key);
    }
  }

  #displacementOf(machine: number): string | null {
    const { memory, rows } = this.#parts;
    const node = memory.words[machine + MACHINE.node] as number;
    return node === 0 ? null : this.grants.displacementOf(machine, rows.nodes.id(node));
  }

  #conflictOf(machine: number, access: HostAccess, own: OwnAddresses): string | null {
    const { memory, rows } = this.#parts;
    const { services, apps } = rows;
    const appId = apps.id(memory.words[machine + MACHINE.app] as number);
    for (let service = services.first(machine); service !== 0; service = services.next(service)) {
      const place = readPlace(memory, service + SERVICE.address);
      const basis = place && addressBasis(access, { appId, ip: place.host });
      if (place === null || place.via !== undefined || basis === "own") continue;
      // Several hosts can share an address that the operator has listed, so only the port counts.
      const isShared = basis === "listed";
      if (!isShared && own.hostAddresses.has(place.host)) {
        return `${place.host} is an address of this edge, so the grant must list it explicitly`;
      }
      const key = isShared ? keyOf(place) : place.host;
      this.#dependentsByPlace.getOrInsertComputed(key, () => new Set()).add(service);
      for (const holder of this.#holdersAt(place.host).get(isShared ? place.port : 0) ?? []) {
        if (access.grants.some(({ appSet }) => appSet.has(holder))) continue;
        const { address } = services.row(service, "");
        return `${address} belongs to a machine of an app that is not granted to ${access.identity.name}`;
      }
    }
    return null;
  }

  #holdersAt(ip: string): ReadonlyMap<number, ReadonlySet<string>> {
    return this.#holdersByIp.getOrInsertComputed(ip, () => {
      const { memory, rows, servicesAt } = this.#parts;
      const appsByPort = new Map<number, Set<string>>();
      for (const service of servicesAt(ip)) {
        const machine = memory.words[service + SERVICE.machine] as number;
        const row = rows.machines.row(machine);
        const isGateway = ((memory.words[service + SERVICE.link] as number) & OF_SECOND) !== 0;
        // The address of a stopped machine may have been given to another.
        if (row === undefined || isGateway || row.state === "stopped" || row.state === "destroyed")
          continue;
        if (this.#displacementOf(machine) !== null) continue;
        const host = this.grants.hostOf(machine);
        const access = host === null ? null : this.grants.accessOf(host);
        if (
          host !== null &&
          (access === null || addressBasis(access, { appId: row.appId, ip }) !== "own")
        )
          continue;
        for (const port of [0, readPlace(memory, service + SERVICE.address)?.port ?? 0]) {
          appsByPort.getOrInsertComputed(port, () => new Set()).add(row.appId);
        }
      }
      return appsByPort;
    });
  }
}

function keyOf({ host, port }: Place): string {
  return `${host} ${port}`;
}
