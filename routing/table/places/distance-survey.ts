/**
 * Keeps the distances of the apps that receive requests up to date, and decides which addresses to probe.
 *
 * Requests cannot correct an estimate that is too high, because they avoid that machine. If an app's machines
 * are in several places, those that gossip does not measure are therefore probed with a TCP connect.
 *
 * When a host goes down, its machines at other addresses are probed once, and those that respond keep their
 * traffic. A later response proves nothing, because the address may have been reused by then.
 *
 * This module does no I/O and reads no clock.
 */
import { isLoopbackHost } from "#base/net/host-port.ts";
import { isFromKubernetes } from "#model/rows/kubernetes-ids.ts";
import type { ActorId } from "#replica/types.ts";
import type { Place, ServicePlace } from "../../types.ts";
import { takesTraffic } from "../cells/cell-allocator.ts";
import type { HostStatus } from "../cells/host-status.ts";
import type { ServiceCells } from "../cells/service-cells.ts";
import { readPlace } from "../memory/addresses.ts";
import { APP, blockEnd, CANDIDATE, MACHINE, SERVICE } from "../memory/layout.ts";
import type { TableMemory } from "../memory/table-memory.ts";
import type { Rows } from "../records/rows.ts";
import type { Places } from "./places.ts";
import { isOutsidePublisherRegion, remoteIpOf } from "./publisher.ts";

/** Reports that an app receives requests. */
export interface AppUse {
  readonly appId: string;
  /** A connect to one of the app's machines, and that machine's publisher. */
  readonly connect?: { readonly ip: string; readonly nodeId: string; readonly rttMs: number };
}

/** A TCP connect that the driver must time. It then calls `probed`, unless the connect has failed. */
export interface DistanceProbe extends Place {
  readonly appId: string;
  readonly machineId: string;
  readonly cell: number;
  readonly generation: number;
  /** The set that a success adds the address to, if the machine's publisher has gone down. */
  readonly survivors: Set<string> | undefined;
}

interface SurveyParts {
  readonly memory: TableMemory;
  readonly rows: Rows;
  readonly places: Places;
  readonly cells: ServiceCells;
  readonly hostStatus: HostStatus;
  /** The node ID of this edge's host. */
  readonly ownNodeId: string;
  readonly rebuild: () => void;
}

export class DistanceSurvey {
  /** Called when `hasWork` may have become true. */
  onWork: () => void = () => undefined;
  readonly #parts: SurveyParts;
  /** The apps that have recently received requests, least recently used first. */
  readonly #usedApps = new Map<string, { usedAtMs: number; notBeforeMs: number }>();
  /** The apps whose candidates must be compared with the measurements. */
  readonly #dueApps = new Set<string>();
  readonly #probes: DistanceProbe[] = [];

  constructor(parts: SurveyParts) {
    this.#parts = parts;
  }

  /** Whether `run` must be called again. */
  get hasWork(): boolean {
    return this.#dueApps.size + this.#probes.length > 0;
  }

  appUsed({ appId, connect }: AppUse, nowMs: number): void {
    const { places, rows } = this.#parts;
    if (connect !== undefined) {
      const { ip, nodeId, rttMs } = connect;
      if (places.isAddressOf(rows.nodes.find(nodeId), ip)) this.#sampleHost(nodeId, rttMs);
      else places.distanceOf(ip).connected(rttMs, nowMs);
    }
    const notBeforeMs = this.#usedApps.get(appId)?.notBeforeMs ?? nowMs;
    this.#usedApps.delete(appId);
    this.#usedApps.set(appId, { usedAtMs: nowMs, notBeforeMs });
    this.#schedule(appId);
  }

  /** Notes that an app's candidates are being rebuilt, so that new machines are measured without delay. */
  appChanged(app: number): void {
    if (this.#usedApps.size > 0) this.#schedule(this.#parts.rows.apps.id(app));
  }

  /** Records the canonical IP address on which a member gossips. */
  setHostAddress(actorId: ActorId, ip: string): void {
    const { ipByActor, survivorsByActor } = this.#parts.places;
    ipByActor.delete(actorId);
    ipByActor.set(actorId, ip);
    if (ipByActor.size <= MEMBERS_MAX) return;
    const [oldest = ""] = ipByActor.keys();
    ipByActor.delete(oldest);
    survivorsByActor.delete(oldest);
  }

  setHostDown(actorId: ActorId, isDown: boolean): void {
    const { places, rows, rebuild } = this.#parts;
    const node = rows.nodes.ofActor(actorId);
    const known = places.survivorsByActor.get(actorId);
    if (!isDown) {
      places.survivorsByActor.delete(actorId);
      if (node === 0 || (known?.size ?? 0) === 0) return;
      rows.touchHost(rows.nodes.id(node));
      rebuild();
    } else if (known === undefined && places.ipByActor.has(actorId)) {
      const survivors = new Set<string>();
      places.survivorsByActor.set(actorId, survivors);
      this.#probeMachinesOf(node, survivors);
      this.onWork();
    }
  }

  /** Records a probe's connect time. The next `run` applies it to the candidates. */
  probed({ host, appId, machineId, survivors }: DistanceProbe, rttMs: number): void {
    const { places, rows, ownNodeId } = this.#parts;
    places.distanceOf(host).probed(rttMs);
    if (isLoopbackHost(host)) this.#sampleHost(ownNodeId, rttMs);
    this.#schedule(appId);
    const machine = rows.machines.find(machineId);
    if (survivors === undefined || machine === 0) return;
    survivors.add(host);
    this.#touch(machine);
    this.#parts.rebuild();
  }

  /** Updates the candidates that are out of date, and returns up to `probesMax` probes to start. */
  run(nowMs: number, probesMax: number): DistanceProbe[] {
    for (const [appId, { usedAtMs }] of this.#usedApps) {
      if (nowMs - usedAtMs < IN_USE_MS) break;
      this.#usedApps.delete(appId);
    }
    for (const appId of this.#dueApps) {
      const use = this.#usedApps.get(appId);
      if (use !== undefined && nowMs < use.notBeforeMs) continue;
      this.#dueApps.delete(appId);
      if (use !== undefined) use.notBeforeMs = nowMs + this.#review(appId, nowMs) * PAUSE_MS;
    }
    const { cells } = this.#parts;
    const next = this.#probes.splice(0, probesMax);
    return next.filter(({ cell, generation }) => cells.isCurrent(cell, generation));
  }

  #schedule(appId: string): void {
    if (!this.#usedApps.has(appId)) return;
    this.#dueApps.add(appId);
    this.onWork();
  }

  /** Updates an app's candidates, queues its probes, and returns the number of its candidates. */
  #review(appId: string, nowMs: number): number {
    const { memory, rows, places, rebuild } = this.#parts;
    const { words, floats } = memory;
    const isPod = isFromKubernetes({ id: appId });
    const serviceByPlace = new Map<string | number, number>();
    const outdated = new Set<number>();
    let count = 0;
    for (const at of this.#candidatesOf(rows.apps.find(appId))) {
      count += 1;
      const service = words[at + CANDIDATE.service] as number;
      const machine = words[service + SERVICE.machine] as number;
      const { host, rttMs, isAddressMeasured } = places.locate(service, isPod);
      // A distance from a saved table is better than a new estimate.
      const hasMoved = isAddressMeasured && rttMs !== floats[at + CANDIDATE.rtt];
      if (hasMoved || host !== words[at + CANDIDATE.host]) outdated.add(machine);
      if (!this.#takesTraffic(service)) continue;
      const place = remoteIpOf(memory, service) || host;
      if (!serviceByPlace.has(place)) serviceByPlace.set(place, service);
    }
    if (serviceByPlace.size > 1) {
      for (const service of serviceByPlace.values()) this.#probeIfDue(service, isPod, nowMs);
    }
    for (const machine of outdated) this.#touch(machine);
    if (outdated.size > 0) rebuild();
    return count;
  }

  *#candidatesOf(app: number): Generator<number> {
    const { words } = this.#parts.memory;
    const { routes } = this.#parts.rows.apps;
    for (let route = app; route !== 0;) {
      const block = words[route + APP.block] as number;
      for (let at = block + 1; at < blockEnd(words, block); at += CANDIDATE.words) yield at;
      route = route === app ? routes.first(app) : routes.next(route);
    }
  }

  #probeIfDue(service: number, isPod: boolean, nowMs: number): void {
    if (this.#probes.length >= QUEUED_PROBES_MAX) return;
    const { memory, rows, places, ownNodeId } = this.#parts;
    const machine = memory.words[service + SERVICE.machine] as number;
    const node = isPod ? 0 : (memory.words[machine + MACHINE.node] as number);
    const { host, via } = readPlace(memory, service + SERVICE.address) as ServicePlace;
    if (via?.name === ownNodeId) return this.#sampleHost(ownNodeId, OWN_HOST_RTT_MS);
    // The address is local to another host, whose distance gossip measures.
    if (via !== undefined) return;
    if (isLoopbackHost(host)) {
      // Gossip measures every host but this one.
      const isHere = node !== 0 && node === rows.nodes.find(ownNodeId);
      if (!isHere || isOutsidePublisherRegion(memory, machine)) return;
    } else if (places.isAddressOf(node, host)) return;
    if (places.distanceOf(host).claimProbe(nowMs, rows.isHttp(service))) this.#queue(service);
  }

  #probeMachinesOf(node: number, survivors: Set<string>): void {
    const { memory, rows, places } = this.#parts;
    const { nodes, services, apps } = rows;
    for (let one = nodes.firstMachine(node); one !== 0; one = nodes.nextMachine(one)) {
      const isPod = isFromKubernetes({ id: apps.id(memory.words[one + MACHINE.app] as number) });
      const probed = new Set([""]);
      for (let service = services.first(one); service !== 0; service = services.next(service)) {
        if (this.#probes.length >= QUEUED_PROBES_MAX) return;
        const ip = remoteIpOf(memory, service);
        if (probed.has(ip) || !this.#takesTraffic(service)) continue;
        if (places.isAddressOf(node, ip) || places.locate(service, isPod).host === 0) continue;
        probed.add(ip);
        this.#queue(service, survivors);
      }
    }
  }

  /** Only the services that requests may reach are probed, so all routing guards apply to probes too. */
  #takesTraffic(service: number): boolean {
    const cell = this.#parts.memory.words[service + SERVICE.cell] as number;
    return cell !== 0 && takesTraffic(this.#parts.cells.generationOf(cell));
  }

  #queue(service: number, survivors?: Set<string>): void {
    const { memory, rows, cells } = this.#parts;
    const machine = memory.words[service + SERVICE.machine] as number;
    const cell = memory.words[service + SERVICE.cell] as number;
    this.#probes.push({
      ...(readPlace(memory, service + SERVICE.address) as Place),
      appId: rows.apps.id(memory.words[machine + MACHINE.app] as number),
      machineId: rows.machines.id(machine),
      cell,
      generation: cells.generationOf(cell),
      survivors,
    });
  }

  #sampleHost(nodeId: string, rttMs: number): void {
    const { hostStatus, rows, rebuild } = this.#parts;
    if (hostStatus.sampleRtt({ nodeId }, rttMs) === null) return;
    rows.touchHost(nodeId);
    rebuild();
  }

  #touch(machine: number): void {
    this.#parts.rows.services.restamp(machine);
    this.#parts.rows.machines.touch(machine);
  }
}

/** The typical time of a connect on loopback. */
const OWN_HOST_RTT_MS = 0.1;
const IN_USE_MS = 60_000;
/** Pause between two reviews of an app, per candidate. A review takes a few microseconds per candidate. */
const PAUSE_MS = 0.5;
const QUEUED_PROBES_MAX = 4_096;
/** More than the members of any cluster. */
const MEMBERS_MAX = 20_000;
