/**
 * Allocates the shared-memory slots that hold each host's status and RTT samples (see
 * `host-cells.ts`). Only the thread that builds the routing table uses it. A freed slot is reused
 * only after all other slots have been used, because a request that is still in flight may write an
 * RTT sample to it.
 */
import type { HostCells } from "./host-cells.ts";

/** Looks up hosts' RTT slots in the previous routing table of the same process. */
interface PreviousHostCells {
  /** Returns the host's slot, or 0 if it had none. */
  hostCell(nodeId: string): number;
}

export class HostCellAllocator {
  readonly #hosts: HostCells;
  readonly #free: number[] = [];
  #previous: PreviousHostCells | null;
  readonly #taken = new Set<number>();

  constructor(hosts: HostCells, previous: PreviousHostCells | null = null) {
    this.#hosts = hosts;
    this.#previous = previous;
  }

  /** Builds the free list for a restored table, given the slots that it uses. */
  adopt(used: ReadonlySet<number>): void {
    // While a routing table is being replaced, the slots belong to the previous table, and hosts
    // inherit them one at a time.
    if (this.#previous !== null) return;
    for (let host = 1; host <= this.#hosts.last; host += 1) {
      if (!used.has(host)) this.#free.push(host);
    }
  }

  /**
   * Allocates a slot for a host, reusing its slot from the previous table if possible. Returns 0 if
   * no slot is free, in which case the host's RTT is never measured.
   */
  take(id: string): number {
    const inherited = this.#previous?.hostCell(id) ?? 0;
    const host = inherited === 0 || this.#taken.has(inherited) ? this.#takeFree() : inherited;
    if (this.#previous !== null) this.#taken.add(host);
    return host;
  }

  /** Frees the slots of the previous table that no host inherited. */
  freeUninherited(): void {
    this.#previous = null;
    this.adopt(this.#taken);
    this.#taken.clear();
  }

  #takeFree(): number {
    if (this.#hosts.last + 1 < this.#hosts.capacity) return (this.#hosts.last += 1);
    const host = this.#free.shift() ?? 0;
    if (host !== 0) this.#hosts.forget(host);
    return host;
  }

  /** Frees the slot of a deleted host. */
  release(host: number): void {
    if (host === 0) return;
    this.#hosts.forget(host);
    this.#free.push(host);
  }

  /** Records the host's current RTT as the value that its candidates are about to be sorted by. */
  placed(host: number): void {
    this.#hosts.placed(host);
  }

  /** Returns whether the host's RTT has changed since its candidates were last sorted. */
  isMisplaced(host: number): boolean {
    return this.#hosts.isMisplaced(host);
  }
}
