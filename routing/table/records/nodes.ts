/**
 * Stores hosts in routing table memory. A host has a record if it has a `nodes` row or if a machine
 * refers to it.
 */
import { loadAcquire } from "#base/shared-memory/ordering.ts";
import type { ActorId } from "#replica/types.ts";
import type { Coordinates } from "../../types.ts";
import type { NodeRow } from "../table-rows.ts";
import type { HostCellAllocator } from "../cells/host-cell-allocator.ts";
import { MACHINE, NODE, POSITION, TAG } from "../memory/layout.ts";
import type { Names } from "../memory/names.ts";
import { ROOT, type TableMemory } from "../memory/table-memory.ts";
import { TextIndex } from "../memory/text-index.ts";
import { readText } from "../memory/texts.ts";

/** Dependencies of `Nodes`. */
export interface NodeParts {
  readonly memory: TableMemory;
  readonly names: Names;
  readonly hosts: Pick<HostCellAllocator, "adopt" | "isMisplaced" | "placed" | "release" | "take">;
}

/** Returns a host's coordinates, or null if they are unknown. Reader threads may call this. */
export function coordinatesOf(words: Int32Array, node: number): Coordinates | null {
  if (node === 0) return null;
  for (let at = 0; at < 4; at += 1)
    DEGREE_WORDS[at] = loadAcquire(words, node + NODE.latitude + at);
  const latitude = DEGREES[0] as number;
  const longitude = DEGREES[1] as number;
  return Number.isNaN(latitude + longitude) ? null : { latitude, longitude };
}

const DEGREES = new Float64Array(2);
const DEGREE_WORDS = new Int32Array(DEGREES.buffer);

export class Nodes {
  readonly #memory: TableMemory;
  readonly #names: Names;
  readonly #hosts: NodeParts["hosts"];
  readonly #index: TextIndex;
  /**
   * Index of hosts by their replica's ID (actor ID). A JavaScript map is sufficient, because there
   * are far fewer hosts than machines.
   */
  readonly #nodeByActor = new Map<ActorId, number>();
  /** Scratch buffer for 64-bit floats, which are not necessarily 8-byte aligned in a record. */
  readonly #real = new Float64Array(1);
  readonly #realWords = new Int32Array(this.#real.buffer);

  constructor({ memory, names, hosts }: NodeParts) {
    this.#memory = memory;
    this.#names = names;
    this.#hosts = hosts;
    this.#index = new TextIndex(memory, ROOT.nodes, NODE.text);
    const used = new Set<number>();
    for (const node of this.#index.records()) {
      this.#noteActor(node);
      used.add(memory.words[node + NODE.cell] as number);
    }
    hosts.adopt(used);
  }

  /** Returns the offset of a host's record, or 0 if the host is unknown. */
  find(id: string): number {
    return this.#index.find(id);
  }

  /** Finds or creates a host's record. */
  need(id: string): number {
    const known = this.#index.find(id);
    if (known !== 0) return known;
    const node = this.#index.create();
    this.#writeReal(node + NODE.latitude, Number.NaN);
    this.#writeReal(node + NODE.longitude, Number.NaN);
    this.#index.add(node);
    Atomics.store(this.#memory.words, node + NODE.cell, this.#hosts.take(id));
    return node;
  }

  /** Returns the host that runs the replica with this actor ID, or 0 if there is none. */
  ofActor(actorId: ActorId): number {
    return this.#nodeByActor.get(actorId) ?? 0;
  }

  id(node: number): string {
    return readText(this.#memory, node + NODE.text);
  }

  /** Returns a host's row, or undefined if it has none. */
  row(node: number): NodeRow | undefined {
    const { words } = this.#memory;
    if (node === 0 || words[node + NODE.kind] === 0) return undefined;
    const [latitude, longitude] = [NODE.latitude, NODE.longitude].map((field) => {
      const degrees = this.#readReal(node + field);
      return Number.isNaN(degrees) ? null : degrees;
    }) as [number | null, number | null];
    return {
      id: this.id(node),
      actorId: this.#names.text(words[node + NODE.actor] as number),
      region: this.#names.text(words[node + NODE.region] as number),
      kind: this.#names.text(words[node + NODE.kind] as number),
      latitude,
      longitude,
    };
  }

  /** Returns a host's coordinates, or null if they are unknown. */
  coordinates(node: number): Coordinates | null {
    return coordinatesOf(this.#memory.words, node);
  }

  /** Yields all host records in no particular order. */
  all(): Generator<number> {
    return this.#index.records();
  }

  /**
   * Applies a `nodes` row. A null row is a deletion. Returns whether the host's region or
   * coordinates changed.
   */
  set(id: string, row: NodeRow | null, tag: number): boolean {
    const node = row === null ? this.find(id) : this.need(id);
    if (node === 0) return false;
    const { words } = this.#memory;
    const names = this.#names;
    const actor = names.intern(row?.actorId ?? "");
    const region = names.intern(row?.region ?? "");
    const kind = row === null ? 0 : names.internNonzero(row.kind);
    const latitude = row?.latitude ?? Number.NaN;
    const longitude = row?.longitude ?? Number.NaN;
    const isSamePlace =
      words[node + NODE.region] === region &&
      Object.is(this.#readReal(node + NODE.latitude), latitude) &&
      Object.is(this.#readReal(node + NODE.longitude), longitude);
    const actorBefore = names.text(words[node + NODE.actor] as number);
    if (this.#nodeByActor.get(actorBefore) === node) this.#nodeByActor.delete(actorBefore);
    for (const field of [NODE.actor, NODE.region, NODE.kind]) {
      names.release(words[node + field] as number);
    }
    words[node + NODE.link] = ((words[node + NODE.link] as number) & POSITION) | tag;
    Atomics.store(words, node + NODE.actor, actor);
    Atomics.store(words, node + NODE.region, region);
    words[node + NODE.kind] = kind;
    this.#writeReal(node + NODE.latitude, latitude);
    this.#writeReal(node + NODE.longitude, longitude);
    this.#noteActor(node);
    this.#settle(node);
    return !isSamePlace;
  }

  /** Adds a machine to its host's list. `node` is 0 if the machine has no host. */
  addMachine(node: number, machine: number): void {
    const { words } = this.#memory;
    Atomics.store(words, machine + MACHINE.node, node);
    words[machine + MACHINE.previousOfNode] = 0;
    words[machine + MACHINE.nextOfNode] = 0;
    if (node === 0) return;
    const first = (words[node + NODE.link] as number) & POSITION;
    words[machine + MACHINE.nextOfNode] = first;
    if (first !== 0) words[first + MACHINE.previousOfNode] = machine;
    words[node + NODE.link] = ((words[node + NODE.link] as number) & TAG) | machine;
  }

  /** Removes a machine from its host's list. */
  removeMachine(machine: number): void {
    const { words } = this.#memory;
    const node = words[machine + MACHINE.node] as number;
    if (node === 0) return;
    const next = words[machine + MACHINE.nextOfNode] as number;
    const previous = words[machine + MACHINE.previousOfNode] as number;
    if (next !== 0) words[next + MACHINE.previousOfNode] = previous;
    if (previous !== 0) words[previous + MACHINE.nextOfNode] = next;
    else words[node + NODE.link] = ((words[node + NODE.link] as number) & TAG) | next;
    this.#settle(node);
  }

  /** Records that the host's machines are about to be re-sorted by its current RTT. */
  placed(node: number): void {
    this.#hosts.placed(this.#memory.words[node + NODE.cell] as number);
  }

  /** Yields the hosts whose RTT has changed since their candidates were last sorted. */
  *misplaced(): Generator<number> {
    for (const node of this.all()) {
      if (this.#hosts.isMisplaced(this.#memory.words[node + NODE.cell] as number)) yield node;
    }
  }

  /** Returns a host's first machine, or 0 if it has none or `node` is 0. */
  firstMachine(node: number): number {
    return node === 0 ? 0 : (this.#memory.words[node + NODE.link] as number) & POSITION;
  }

  /** Returns the next machine on the same host, or 0 after the last one. */
  nextMachine(machine: number): number {
    return this.#memory.words[machine + MACHINE.nextOfNode] as number;
  }

  countMachines(node: number): number {
    let count = 0;
    for (let one = this.firstMachine(node); one !== 0; one = this.nextMachine(one)) count += 1;
    return count;
  }

  /** Frees a host's record if it has no row and no machines left. */
  #settle(node: number): void {
    const { words } = this.#memory;
    const hasMachine = ((words[node + NODE.link] as number) & POSITION) !== 0;
    if (hasMachine || words[node + NODE.kind] !== 0) return;
    this.#hosts.release(words[node + NODE.cell] as number);
    this.#index.remove(node);
  }

  #noteActor(node: number): void {
    const actorId = this.#names.text(this.#memory.words[node + NODE.actor] as number);
    if (actorId !== "") this.#nodeByActor.set(actorId, node);
  }

  #readReal(at: number): number {
    const { words } = this.#memory;
    this.#realWords[0] = words[at] as number;
    this.#realWords[1] = words[at + 1] as number;
    return this.#real[0] as number;
  }

  #writeReal(at: number, value: number): void {
    const { words } = this.#memory;
    this.#real[0] = value;
    Atomics.store(words, at, this.#realWords[0] as number);
    Atomics.store(words, at + 1, this.#realWords[1] as number);
  }
}
