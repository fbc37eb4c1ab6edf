/**
 * Records each host's SWIM status and RTT samples in its shared-memory slot. Both can arrive before
 * the host's `nodes` row, so they are stored by the ID of the host's replica (actor ID) until the
 * row is applied.
 */
import { setNewest } from "#base/bounded-map.ts";
import type { ActorId } from "#replica/types.ts";
import type { RowChange } from "../../types.ts";
import type { HostCells } from "./host-cells.ts";
import { NODE } from "../memory/layout.ts";
import type { Rows } from "../records/rows.ts";
import type { TableMemory } from "../memory/table-memory.ts";

/** Identifies a host by its node ID or by its replica's actor ID. */
export type HostId = { readonly nodeId: string } | { readonly actorId: ActorId };

export class HostStatus {
  readonly #memory: TableMemory;
  readonly #rows: Rows;
  readonly #hosts: HostCells;
  /** SWIM status by actor ID. A host that went down before this process started has no entry. */
  readonly #isDownByActor = new Map<ActorId, boolean>();
  /** RTT samples for replicas whose `nodes` row has not arrived yet. */
  readonly #earlyRttByActor = new Map<ActorId, number>();

  constructor(memory: TableMemory, rows: Rows, hosts: HostCells) {
    this.#memory = memory;
    this.#rows = rows;
    this.#hosts = hosts;
  }

  /** Number of hosts whose status is stored. */
  get size(): number {
    return this.#isDownByActor.size;
  }

  /** Returns whether SWIM has reported the host as up. A host with no status is not up. */
  isUp(actorId: ActorId): boolean {
    return this.#isDownByActor.get(actorId) === false;
  }

  /** Returns the measured RTT to the host with this record, or null if there is no sample. */
  rttMs(node: number): number | null {
    const rttMs = this.#hosts.distance(this.#cellOf(node));
    return rttMs < 0 ? null : rttMs;
  }

  setDown(actorId: ActorId, isDown: boolean): void {
    this.#isDownByActor.delete(actorId);
    if (this.#isDownByActor.size >= STATUSES_MAX) this.#forgetPastHost();
    this.#isDownByActor.set(actorId, isDown);
    const node = this.#rows.nodes.ofActor(actorId);
    if (node !== 0) this.#hosts.setDown(this.#cellOf(node), isDown);
  }

  /** Records a sample. Returns the node ID if the host's candidates must be re-sorted, or null. */
  sampleRtt(host: HostId, rttMs: number): string | null {
    const { nodes } = this.#rows;
    const node = "nodeId" in host ? nodes.find(host.nodeId) : nodes.ofActor(host.actorId);
    if (node === 0) {
      if ("actorId" in host) this.#keepEarlySample(host.actorId, rttMs);
      return null;
    }
    return this.#hosts.sample(this.#cellOf(node), rttMs) ? nodes.id(node) : null;
  }

  /** Applies the stored status and RTT sample to a host whose `nodes` row has just been applied. */
  nodeChanged(change: RowChange): void {
    const actorId = change.row?.["actor_id"];
    if (typeof actorId !== "string") return;
    const node = this.#rows.nodes.ofActor(actorId);
    if (node === 0) return;
    this.#hosts.setDown(this.#cellOf(node), this.#isDownByActor.get(actorId) === true);
    const rttMs = this.#earlyRttByActor.get(actorId);
    if (rttMs === undefined) return;
    this.#earlyRttByActor.delete(actorId);
    if (this.#hosts.sample(this.#cellOf(node), rttMs)) this.#rows.touchHost(String(change.key[0]));
  }

  /**
   * Stores a sample until the host's row arrives. A path is often measured before that, and is not
   * reported again while its RTT is stable.
   */
  #keepEarlySample(actorId: ActorId, rttMs: number): void {
    setNewest(this.#earlyRttByActor, actorId, rttMs, EARLY_SAMPLES_MAX);
  }

  /** Drops the status of the host that has been down for longest, among those without a row. */
  #forgetPastHost(): void {
    for (const [actorId, isDown] of this.#isDownByActor) {
      if (isDown && this.#rows.nodes.ofActor(actorId) === 0)
        return void this.#isDownByActor.delete(actorId);
    }
  }

  #cellOf(node: number): number {
    return this.#memory.words[node + NODE.cell] as number;
  }
}

/** Number of statuses above which those of past hosts are dropped. */
const STATUSES_MAX = 10_000;
/** Maximum number of stored early RTT samples, chosen to exceed the size of any cluster. */
const EARLY_SAMPLES_MAX = 10_000;
