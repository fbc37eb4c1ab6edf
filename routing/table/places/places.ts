/**
 * Decides where a service runs, which determines its distance and whose failure affects it.
 *
 * A machine's row names only the host that has published it. The service certainly runs there if it has a
 * loopback address or the host's gossip address. Any other address may belong to a container on that host
 * or to a server on another continent, so it is measured separately. Until then, the publisher's distance
 * serves as an estimate, unless the machine is a pod or is in another region.
 *
 * The measurements are kept on the table thread's heap, and only for the apps that receive requests. A
 * saved table has just the resulting distances, in its candidates.
 */
import { setNewest } from "#base/bounded-map.ts";
import type { ActorId } from "#replica/types.ts";
import { guessRttMs } from "../../pick/distance.ts";
import type { EdgeLocation } from "../../types.ts";
import type { HostCells } from "../cells/host-cells.ts";
import { MACHINE, NODE, SERVICE } from "../memory/layout.ts";
import type { TableMemory } from "../memory/table-memory.ts";
import type { Rows } from "../records/rows.ts";
import { AddressDistance } from "./address-distance.ts";
import { isOutsidePublisherRegion, remoteIpOf } from "./publisher.ts";

interface PlaceParts {
  readonly memory: TableMemory;
  readonly rows: Rows;
  readonly hosts: HostCells;
  readonly standpoint: EdgeLocation;
}

interface Location {
  /** Slot of the host on which the service may run, or 0 if it runs on no known host. */
  readonly host: number;
  /** The distance, with the float32 precision of a stored candidate. */
  readonly rttMs: number;
  readonly isAddressMeasured: boolean;
}

export class Places {
  /** The IP addresses on which the members gossip. */
  readonly ipByActor = new Map<ActorId, string>();
  /** For each member that is down, the addresses of its machines that have accepted a connection since. */
  readonly survivorsByActor = new Map<ActorId, Set<string>>();
  readonly #parts: PlaceParts;
  /** The measurements, least recently used first. */
  readonly #distanceByIp = new Map<string, AddressDistance>();
  /**
   * Cache of estimated RTTs, keyed by the region name's offset in the string pool. Cleared whenever
   * a string is removed from the pool, because offsets are reused.
   */
  readonly #guessByRegion = new Map<number, number>();
  #namesRemoved = 0;

  constructor(parts: PlaceParts) {
    this.#parts = parts;
  }

  locate(service: number, isPod: boolean): Location {
    const { memory } = this.#parts;
    const { words } = memory;
    const machine = words[service + SERVICE.machine] as number;
    let node = isPod ? 0 : (words[machine + MACHINE.node] as number);
    const isOutside = isOutsidePublisherRegion(memory, machine);
    // A table that is being loaded has no measurements, so it need not decode every address.
    const ip = isOutside || this.#distanceByIp.size > 0 ? remoteIpOf(memory, service) : "";
    let measuredMs = this.#distanceByIp.get(ip)?.rttMs ?? -1;
    if (node !== 0 && ip !== "" && (isOutside || measuredMs >= 0)) {
      if (this.isAddressOf(node, ip)) measuredMs = -1;
      else if (isOutside || this.survivorsByActor.get(this.#actorOf(node))?.has(ip)) node = 0;
    }
    const isAddressMeasured = measuredMs >= 0;
    const rttMs = Math.fround(isAddressMeasured ? measuredMs : this.#estimate(machine, node));
    return { host: this.#cellOf(node), rttMs, isAddressMeasured };
  }

  /** Returns whether a host gossips on this address, so that gossip measures its distance. */
  isAddressOf(node: number, ip: string): boolean {
    return node !== 0 && this.ipByActor.get(this.#actorOf(node)) === ip;
  }

  /** Finds or creates the measurements of an address. */
  distanceOf(ip: string): AddressDistance {
    const all = this.#distanceByIp;
    const distance = all.get(ip) ?? new AddressDistance();
    setNewest(all, ip, distance, ADDRESSES_MAX);
    return distance;
  }

  /** Returns the distance of the host `node`, or otherwise an estimate from the machine's region. */
  #estimate(machine: number, node: number): number {
    const { rows, hosts, standpoint, memory } = this.#parts;
    const measured = hosts.distance(this.#cellOf(node));
    if (measured >= 0) return measured;
    const coordinates = rows.nodes.coordinates(node);
    if (coordinates !== null && standpoint.coordinates !== undefined) {
      return guessRttMs(standpoint, { region: "", coordinates });
    }
    const region = memory.words[machine + MACHINE.region] as number;
    const publisher = memory.words[machine + MACHINE.node] as number;
    const inherits = region === 0 && publisher !== 0;
    return this.#guess(inherits ? (memory.words[publisher + NODE.region] as number) : region);
  }

  /** Returns the estimated RTT to a region, given its name's offset in the string pool. */
  #guess(region: number): number {
    const { names } = this.#parts.rows;
    if (this.#namesRemoved !== names.removed) {
      this.#guessByRegion.clear();
      this.#namesRemoved = names.removed;
    }
    let rttMs = this.#guessByRegion.get(region);
    if (rttMs === undefined) {
      rttMs = guessRttMs(this.#parts.standpoint, { region: names.text(region) });
      this.#guessByRegion.set(region, rttMs);
    }
    return rttMs;
  }

  #cellOf(node: number): number {
    return node === 0 ? 0 : (this.#parts.memory.words[node + NODE.cell] as number);
  }

  #actorOf(node: number): ActorId {
    const { rows, memory } = this.#parts;
    return rows.names.text(memory.words[node + NODE.actor] as number);
  }
}

/** More than the machines of a large region. */
const ADDRESSES_MAX = 100_000;
