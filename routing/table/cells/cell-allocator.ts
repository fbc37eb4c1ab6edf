/**
 * Allocates the shared-memory slots in which each service's in-flight requests are counted (see
 * `service-cells.ts`). Only the thread that builds the routing table uses it. The slot of a deleted
 * service is reused once it has no in-flight requests.
 *
 * The allocation state is stored in the slots themselves, so a replacement table thread can
 * continue from it. A slot version (`generation`) has the layout `[change count | is free |
 * receives traffic]`, where the last two fields are one bit each.
 */
import { hashText } from "../memory/texts.ts";
import type { ServiceRow } from "../table-rows.ts";
import type { ServiceCellsPlan } from "./service-cells.ts";

/** Looks up services' request counter slots in the previous routing table of the same process. */
interface PreviousServiceCells {
  /**
   * Returns the slot of the same service if its address and protocol are unchanged, otherwise 0.
   */
  serviceCell(service: ServiceRow): number;
}

export class CellAllocator {
  readonly #cells: Int32Array;
  readonly #releasedBy: Int32Array;
  /**
   * Queue of freed slots, oldest first, starting at index `#next`. They may still have in-flight
   * requests.
   */
  #leaving: number[] = [];
  #next = 0;
  /** Slots whose traffic the next call to `settle` disables. */
  readonly #withdrawn = new Set<number>();
  readonly #released: number[] = [];
  /**
   * The table from which services inherit their slots. Null if there is none, and after
   * `freeUninherited`.
   */
  #previous: PreviousServiceCells | null;
  /**
   * While the previous routing table is being replaced, holds 1 for each slot that a service in the
   * new table has claimed.
   */
  #taken: Uint8Array | null = null;

  constructor(plan: ServiceCellsPlan, previous: PreviousServiceCells | null = null) {
    this.#cells = new Int32Array(plan.cells);
    this.#releasedBy = new Int32Array(plan.releasedBy);
    this.#previous = previous;
    if (previous !== null) this.#taken = new Uint8Array(this.#cells.length / 2);
    for (let cell = this.#last; cell > 0; cell -= 1) {
      if ((this.#generation(cell) & FREE) !== 0) this.#leaving.push(cell);
    }
  }

  /**
   * Allocates a slot for a service, reusing its slot from the previous table if possible. Returns 0
   * if no slot is free.
   */
  allocate(service: () => ServiceRow): number {
    const inherited = this.#previous?.serviceCell(service()) ?? 0;
    const isFree = inherited === 0 || (this.#generation(inherited) & FREE) !== 0;
    const cell = isFree || this.#taken?.[inherited] === 1 ? this.#takeFree() : inherited;
    if (this.#taken !== null) this.#taken[cell] = 1;
    return cell;
  }

  /**
   * Frees the slots of the previous table that no service inherited.
   */
  freeUninherited(): void {
    const taken = this.#taken;
    if (taken === null) return;
    for (let cell = this.#last; cell > 0; cell -= 1) {
      if (taken[cell] === 0 && (this.#generation(cell) & FREE) === 0) this.release(cell);
    }
    this.#previous = null;
    this.#taken = null;
  }

  /** Length of the queue of free cells, including entries that were taken but are not yet dropped. */
  get queueLength(): number {
    return this.#leaving.length;
  }

  #takeFree(): number {
    if (this.#next > this.#leaving.length / 2) {
      this.#leaving = this.#leaving.slice(this.#next);
      this.#next = 0;
    }
    const end = Math.min(this.#leaving.length, this.#next + PROBES_MAX);
    while (this.#next < end) {
      const cell = this.#leaving[this.#next++] as number;
      if (Atomics.load(this.#cells, cell * 2) === 0) {
        this.#setGeneration(cell, this.#generation(cell) & ~FREE);
        this.#releasedBy[cell] = 0;
        return cell;
      }
      this.#leaving.push(cell);
    }
    const cell = this.#last + 1;
    if (cell * 2 === this.#cells.length) return 0;
    this.#cells[0] = cell;
    return cell;
  }

  /** Enables traffic to a service and returns the slot version that its candidates must carry. */
  admit(cell: number): number {
    if (cell === 0) return 0;
    this.#withdrawn.delete(cell);
    const generation = this.#generation(cell);
    if (takesTraffic(generation)) return generation;
    return this.#setGeneration(cell, next(generation) | TAKES_TRAFFIC);
  }

  /** Disables traffic to a service immediately. */
  stop(cell: number): void {
    this.withdraw(cell);
    this.#stopWithdrawn();
  }

  /** Disables traffic to a service at the next `settle`, unless `admit` is called first. */
  withdraw(cell: number): void {
    if (cell !== 0 && takesTraffic(this.#generation(cell))) this.#withdrawn.add(cell);
  }

  /** Frees the slot of a deleted service at the next `settle`. */
  release(cell: number, machineId?: string): void {
    if (cell === 0) return;
    if (machineId !== undefined) this.#releasedBy[cell] = hashOf(machineId);
    this.withdraw(cell);
    this.#released.push(cell);
  }

  /**
   * Yields the slots that a machine has released and that have not been reused. They count the requests
   * to its former addresses. Rarely, they include a slot of another machine whose ID has the same hash.
   */
  *releasedBy(machineId: string): Generator<number> {
    const hashes = this.#releasedBy.subarray(0, this.#last + 1);
    const hash = hashOf(machineId);
    for (let cell = hashes.indexOf(hash); cell > 0; cell = hashes.indexOf(hash, cell + 1))
      yield cell;
  }

  /**
   * Applies pending withdrawals and releases. Call it after the new candidates are published. From
   * then on, no request can start on a withdrawn service, even if an earlier pick returned it.
   */
  settle(): void {
    this.#stopWithdrawn();
    for (const cell of this.#released) {
      // Change the version even if the service was stopped, because a start request may be pending.
      this.#setGeneration(cell, next(this.#generation(cell)) | FREE);
      this.#leaving.push(cell);
    }
    this.#released.length = 0;
  }

  #stopWithdrawn(): void {
    for (const cell of this.#withdrawn) this.#setGeneration(cell, next(this.#generation(cell)));
    this.#withdrawn.clear();
  }

  /** The highest slot number allocated so far. */
  get #last(): number {
    return this.#cells[0] as number;
  }

  #generation(cell: number): number {
    return this.#cells[cell * 2 + 1] as number;
  }

  #setGeneration(cell: number, generation: number): number {
    return Atomics.store(this.#cells, cell * 2 + 1, generation);
  }
}

/**
 * Disables traffic to a service while no thread is building the routing table. A new table thread
 * may start concurrently, which is safe because it and the caller would write the same slot version.
 */
export function stopTraffic(cells: Int32Array, cell: number): void {
  const at = cell * 2 + 1;
  const generation = Atomics.load(cells, at);
  if (takesTraffic(generation)) Atomics.compareExchange(cells, at, generation, next(generation));
}

export function takesTraffic(generation: number): boolean {
  return (generation & TAKES_TRAFFIC) !== 0;
}

function hashOf(machineId: string): number {
  return hashText(machineId, 0, 0) || 1;
}

function next(generation: number): number {
  return ((generation | FREE | TAKES_TRAFFIC) + 1) | 0;
}

const TAKES_TRAFFIC = 1;
const FREE = 2;
/**
 * Maximum number of freed slots to inspect before allocating a new one. Most requests finish within
 * seconds, and a few extra slots are cheap.
 */
const PROBES_MAX = 4;
