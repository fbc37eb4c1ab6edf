/**
 * Excludes the direct addresses that would lead this edge to another computer than the machine's: the loopback
 * addresses of a remote host, its containers' addresses that are on a bridge of this computer too, and the
 * address of a host that vanished long ago.
 *
 * Host records have no address, so the addresses are kept on the heap. A saved table has only those of the
 * hosts with an excluded service, and the replica reports the others when it has started.
 */
import { leadsToLoopback } from "#base/net/host-port.ts";
import { httpProtocolOf } from "#model/rows/http-protocols.ts";
import { isFromKubernetes } from "#model/rows/kubernetes-ids.ts";
import { isGlobalNode } from "../../regions/global-rows.ts";
import type { OwnAddresses, OwnBridge, RowChange } from "../../types.ts";
import { readPlace } from "../memory/addresses.ts";
import { MACHINE, SERVICE } from "../memory/layout.ts";
import type { TableMemory } from "../memory/table-memory.ts";
import { OwnBridges } from "../own-bridges.ts";
import type { Rows } from "../records/rows.ts";
import { parseAddress } from "../table-rows.ts";

export interface HostAddress {
  readonly name: string;
  readonly ip: string;
  /** Whether the address may have another owner by now. */
  readonly hasVanished: boolean;
}

export interface HostReport {
  /** All members, and the restricted hosts that have vanished. */
  readonly hosts: readonly HostAddress[];
  /** The hosts that are down. They keep the status that an earlier process has observed. */
  readonly down: readonly string[];
}

interface Parts {
  readonly memory: TableMemory;
  readonly rows: Rows;
  readonly ownNodeId: string;
}

/** The state from a saved table. */
interface Saved {
  readonly hosts?: readonly HostAddress[];
  readonly own?: Pick<OwnAddresses, "bridges">;
}

export class HostAddresses {
  readonly #parts: Parts;
  readonly #byName: Map<string, HostAddress>;
  /** The names of the hosts that have had a service excluded. */
  readonly #excluded: Set<string>;
  readonly #onChange: () => void;
  /** False while no host has vanished, which saves a lookup for most services. */
  #mayHaveVanished: boolean;
  #bridges: OwnBridges;
  #bridgesText: string;

  /** `onChange` is called when `saved` has changed. */
  constructor(parts: Parts, before: Saved, onChange: () => void) {
    const { hosts: saved = [], own: { bridges = [] } = {} } = before;
    this.#bridges = new OwnBridges(bridges);
    this.#bridgesText = JSON.stringify(bridges);
    this.#parts = parts;
    this.#byName = new Map(saved.map((host) => [host.name, host]));
    this.#excluded = new Set(this.#byName.keys());
    this.#onChange = onChange;
    this.#mayHaveVanished = saved.length > 0;
  }

  get saved(): HostAddress[] {
    return [...this.#excluded].flatMap((name) => this.#byName.get(name) ?? []);
  }

  /** Returns why this edge must not connect to a service's address, or null if it may. */
  problemOf(service: number, own: OwnAddresses): string | null {
    if (this.#byName.size === 0) return null;
    const place = readPlace(this.#parts.memory, service + SERVICE.address);
    if (place === null || place.via !== undefined) return null;
    if (!this.#mayHaveVanished && !this.#leadsHere(place.host)) return null;
    const host = this.#hostOf(service);
    if (host === undefined) return null;
    const { name, ip, hasVanished } = host;
    const ownIp = this.#byName.get(this.#parts.ownNodeId)?.ip ?? "";
    const isHere = own.hostAddresses.has(ip) || ip === ownIp;
    if (leadsToLoopback(place.host))
      return isHere ? null : `is a loopback address of ${name}, which is another computer; ${FIX}`;
    const bridge = isHere ? null : this.#bridges.interceptorOf(place.host, [ip, ownIp]);
    if (bridge !== null)
      return `would reach this edge's own bridge ${bridge} instead of ${name}, which is another computer; ${FIX}`;
    if (!hasVanished || place.host !== ip || this.#isVouchedFor(service)) return null;
    return `may have a new owner, because ${name} is gone and the address stopped responding; start Patina there, or publish the machine on another host`;
  }

  /** Like `problemOf`, but also makes the exclusion survive a restart. */
  excludes(service: number, own: OwnAddresses): boolean {
    if (this.problemOf(service, own) === null) return false;
    const { name } = this.#hostOf(service) as HostAddress;
    if (this.#excluded.has(name) || this.#excluded.size >= SAVED_MAX) return true;
    this.#excluded.add(name);
    this.#onChange();
    return true;
  }

  /** Applies a change to `nodes`. The caller rebuilds the candidates, as after the methods below. */
  nodeChanged({ key, row }: RowChange): void {
    const name = String(key[0]);
    if (row === null) return this.#set(name, undefined);
    const ip = parseAddress(String(row["address"]))?.host;
    if (ip === undefined || isGlobalNode(name) || ip === this.#byName.get(name)?.ip) return;
    this.#set(name, { name, ip, hasVanished: false });
  }

  /** An address from the change stream can be newer than the report, and takes priority. */
  applyReport(report: HostReport): void {
    const down = new Set(report.down);
    for (const host of this.#byName.values()) {
      if (host.hasVanished && !down.has(host.name))
        this.#set(host.name, { ...host, hasVanished: false });
    }
    for (const host of report.hosts) {
      const known = this.#byName.get(host.name);
      if (known === undefined || (host.hasVanished && !known.hasVanished))
        this.#set(host.name, host);
    }
    this.#mayHaveVanished = this.#byName.values().some((host) => host.hasVanished);
  }

  /** Marks the machines of the hosts at addresses that this computer has gained or lost. */
  ownAddressesChanged(ips: ReadonlySet<string | undefined>): void {
    for (const { name, ip } of this.#byName.values()) if (ips.has(ip)) this.#touch(name, false);
  }

  /** Marks the machines on the former bridges and on the new ones. */
  setBridges(bridges: readonly OwnBridge[]): void {
    const text = JSON.stringify(bridges);
    if (text === this.#bridgesText) return;
    for (const name of this.#byName.keys()) this.#touch(name, false);
    this.#bridges = new OwnBridges(bridges);
    this.#bridgesText = text;
    for (const name of this.#byName.keys()) this.#touch(name, false);
  }

  #leadsHere(ip: string): boolean {
    return leadsToLoopback(ip) || this.#bridges.has(ip);
  }

  #set(name: string, host: HostAddress | undefined): void {
    const before = this.#byName.get(name);
    // A host that gossips on loopback is on this computer, and a wildcard address shows nothing.
    if (host !== undefined && !leadsToLoopback(host.ip)) this.#byName.set(name, host);
    else if (!this.#byName.delete(name)) return;
    if (this.#excluded.delete(name)) this.#onChange();
    this.#touch(name, before?.hasVanished === true || host?.hasVanished === true);
    if (name !== this.#parts.ownNodeId) return;
    const ips = [before?.ip ?? "", host?.ip ?? ""];
    const isOnBridge = ips.some((ip) => this.#bridges.has(ip));
    if (isOnBridge) for (const other of this.#byName.keys()) this.#touch(other, false);
    else this.ownAddressesChanged(new Set(ips));
  }

  /** Marks all of a host's machines for rebuilding, or only those on loopback and on bridges. */
  #touch(name: string, isAll: boolean): void {
    const { memory, rows } = this.#parts;
    const { nodes, services, machines } = rows;
    for (let one = nodes.firstMachine(nodes.find(name)); one !== 0; one = nodes.nextMachine(one)) {
      for (let service = services.first(one); service !== 0; service = services.next(service)) {
        const ip = readPlace(memory, service + SERVICE.address)?.host ?? "";
        if (isAll || this.#leadsHere(ip)) machines.touch(one);
      }
    }
  }

  /** Returns undefined for a pod, which does not run on the host that has published it. */
  #hostOf(service: number): HostAddress | undefined {
    const { memory, rows } = this.#parts;
    const machine = memory.words[service + SERVICE.machine] as number;
    const node = memory.words[machine + MACHINE.node] as number;
    const id = rows.apps.id(memory.words[machine + MACHINE.app] as number);
    return node === 0 || isFromKubernetes({ id })
      ? undefined
      : this.#byName.get(rows.nodes.id(node));
  }

  /** A new owner of the address cannot present the machine's certificate. */
  #isVouchedFor(service: number): boolean {
    const protocol = httpProtocolOf(this.#parts.rows.services.row(service, "").protocol);
    return protocol?.isTls === true && protocol.skipsVerification !== true;
  }
}

const FIX = "enable the relay, or publish an address that edges can reach";
/** The saved hosts are one string, which is rewritten for each change. */
const SAVED_MAX = 250;
