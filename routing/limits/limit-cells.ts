/**
 * Holds this edge's shares of cluster-wide hard limits (maximum concurrent requests per service) in
 * shared memory. Proxy threads read the shares and record demand. `LimitSharing`, which runs on the
 * replica thread, reads the demand and writes the shares.
 *
 * The first request to a service with a hard limit allocates a limit slot (a record for the share
 * and the demand), which `LimitSharing` frees when the service is idle. If no slot is available,
 * the limit is enforced on this edge's requests only.
 *
 * Demand is written without atomics, because the next request repeats any lost update.
 */
import { loadAcquire } from "#base/shared-memory/ordering.ts";
import { SaltedHash } from "#base/bytes/salted-hash.ts";

export interface LimitCellsPlan {
  /** Maps each service slot (see `ServiceCells`) to its limit slot, or to 0 if it has none. */
  readonly slotOfCell: SharedArrayBuffer;
  /**
   * The limit slots, laid out as in `SLOT`. A slot is identified by the offset of its first word.
   */
  readonly slots: SharedArrayBuffer;
  /**
   * Demand from other edges, in buckets by service ID. Colliding IDs add up, which can only
   * overestimate demand.
   */
  readonly remoteDemand: SharedArrayBuffer;
  /**
   * Time of the last update of this edge's shares of hard limits, on the clock that all threads
   * share.
   */
  readonly updatedAt: SharedArrayBuffer;
}

export interface LimitedService {
  readonly cell: number;
  readonly generation: number;
  /** The candidate key, which is identical on every edge. */
  readonly key: string;
}

/**
 * Word offsets within a limit slot, the record of this edge's share of one service's hard limit.
 */
export const SLOT = {
  /** The service slot that owns this limit slot, or 0 if it is free. */
  cell: 0,
  generation: 1,
  idLow: 2,
  idHigh: 3,
  limit: 4,
  share: 5,
  /**
   * Highest in-flight count at the start of a request since the last sample, or 0 if no request
   * started.
   */
  peak: 6,
  /** Set to 1 if load balancing found the service full since the last sample. */
  skipped: 7,
  /** Set to 1 if load balancing found the service full and had no other machine to use. */
  waiting: 8,
  words: 9,
} as const;

/**
 * Offset in `words` of the counter of limit slot allocations. Waiters are notified when it changes.
 */
export const SLOTS_TAKEN = 0;
/**
 * Sentinel share that lets an edge use a service's entire concurrency limit, even if the limit
 * changes.
 */
export const WHOLE_LIMIT = 0x7fff_ffff;
/**
 * How long an unresponsive edge keeps its share of a service's concurrency limit. It is below the
 * default `proxy.queue_timeout_ms`.
 */
export const LEASE_MS = 4_000;

export class LimitCells {
  readonly words: Int32Array;
  readonly #slotOfCell: Int32Array;
  readonly #remoteDemand: Int32Array;
  readonly #updatedAt: Float64Array;
  /** The hash is unsalted, because all edges must compute the same service IDs. */
  readonly #hash = new SaltedHash([0, 0]);

  constructor(plan: LimitCellsPlan) {
    this.words = new Int32Array(plan.slots);
    this.#slotOfCell = new Int32Array(plan.slotOfCell);
    this.#remoteDemand = new Int32Array(plan.remoteDemand);
    this.#updatedAt = new Float64Array(plan.updatedAt);
  }

  static allocate(cells: number): LimitCellsPlan {
    const slots = Math.min(cells, SLOTS_MAX);
    return {
      slotOfCell: new SharedArrayBuffer(cells * 4),
      slots: new SharedArrayBuffer((1 + slots * SLOT.words) * 4),
      remoteDemand: new SharedArrayBuffer(slots * BUCKETS_PER_SLOT * 4),
      updatedAt: new SharedArrayBuffer(8),
    };
  }

  // Methods called by the threads that proxy requests.

  /**
   * Returns whether `inFlight` has reached the limit or this edge's share of it, and records the
   * demand if so.
   */
  isFull(cell: number, inFlight: number, limit: number): boolean {
    const slot = loadAcquire(this.#slotOfCell, cell);
    if (slot === 0) return inFlight >= limit;
    const { words } = this;
    if (inFlight < limit && inFlight < (words[slot + SLOT.share] as number)) return false;
    words[slot + SLOT.limit] = limit;
    words[slot + SLOT.skipped] = 1;
    return true;
  }

  shareOf(cell: number): number {
    const slot = loadAcquire(this.#slotOfCell, cell);
    return slot === 0 ? WHOLE_LIMIT : (this.words[slot + SLOT.share] as number);
  }

  /**
   * Returns whether this edge's share of the limit allows a request that `inFlight` already
   * includes. The caller increments the count before this reads the share, and `LimitSharing`
   * lowers a share before it reads the count, so at least one sees the other's write.
   */
  admits(service: LimitedService, inFlight: number, limit: number): boolean {
    const slot = loadAcquire(this.#slotOfCell, service.cell) || this.#allocateSlot(service, limit);
    if (slot === 0) return true;
    const { words } = this;
    if (words[slot + SLOT.generation] !== service.generation) this.#identify(slot, service);
    if (words[slot + SLOT.limit] !== limit) words[slot + SLOT.limit] = limit;
    if (inFlight > Atomics.load(words, slot + SLOT.share)) return false;
    if (inFlight > (words[slot + SLOT.peak] as number)) words[slot + SLOT.peak] = inFlight;
    return true;
  }

  /** Records that a request is waiting for this service, if a pick found it full. */
  noteWaiting(cell: number, nowMs: number): void {
    const slot = loadAcquire(this.#slotOfCell, cell);
    if (slot === 0 || this.words[slot + SLOT.skipped] === 0) return;
    this.words[slot + SLOT.waiting] = 1;
    // Fall back to the entire limit if the replica thread has stalled or exited, so that requests
    // are not blocked.
    if (nowMs - (this.#updatedAt[0] as number) > LEASE_MS) this.setShare(slot, WHOLE_LIMIT);
  }

  #allocateSlot(service: LimitedService, limit: number): number {
    const { words } = this;
    const { cell } = service;
    const slots = (words.length - 1) / SLOT.words;
    const first = Math.imul(cell, FIBONACCI_HASH) >>> 16;
    for (let probe = 0; probe < PROBES_MAX; probe += 1) {
      const slot = 1 + ((first + probe) % slots) * SLOT.words;
      if (words[slot + SLOT.cell] !== 0) continue;
      if (Atomics.compareExchange(words, slot + SLOT.cell, 0, cell) !== 0) continue;
      words.fill(0, slot + SLOT.peak, slot + SLOT.words);
      this.#identify(slot, service);
      const remote = this.#remoteDemand[this.idAt(slot) % this.#remoteDemand.length] as number;
      words[slot + SLOT.limit] = limit;
      words[slot + SLOT.share] = remote > 0 ? Math.max(0, limit - remote) : WHOLE_LIMIT;
      const ofOtherThread = Atomics.compareExchange(this.#slotOfCell, cell, 0, slot);
      if (ofOtherThread !== 0) {
        Atomics.store(words, slot + SLOT.cell, 0);
        return ofOtherThread;
      }
      Atomics.add(words, SLOTS_TAKEN, 1);
      Atomics.notify(words, SLOTS_TAKEN);
      return slot;
    }
    return 0;
  }

  /**
   * Recomputes the service ID. After a version change, the service slot may belong to a different
   * service.
   */
  #identify(slot: number, { key, generation }: LimitedService): void {
    this.#hash.compute(key);
    this.words[slot + SLOT.idLow] = this.#hash.low;
    this.words[slot + SLOT.idHigh] = this.#hash.high >>> 11;
    this.words[slot + SLOT.generation] = generation;
  }

  // Methods called by `LimitSharing`.

  slotsInUse(): number[] {
    const slots: number[] = [];
    for (let slot = 1; slot < this.words.length; slot += SLOT.words) {
      const cell = this.words[slot + SLOT.cell] as number;
      if (cell !== 0 && Atomics.load(this.#slotOfCell, cell) === slot) slots.push(slot);
    }
    return slots;
  }

  /** Returns the ID by which edges refer to a service, which is 53 bits of the hash of its key. */
  idAt(slot: number): number {
    const low = (this.words[slot + SLOT.idLow] as number) >>> 0;
    return (this.words[slot + SLOT.idHigh] as number) * 2 ** 32 + low;
  }

  /** Reads a demand field and resets it to 0. */
  sample(at: number): number {
    return this.words[at] === 0 ? 0 : Atomics.exchange(this.words, at, 0);
  }

  setShare(slot: number, share: number): void {
    Atomics.store(this.words, slot + SLOT.share, share);
  }

  release(slot: number): void {
    Atomics.store(this.#slotOfCell, this.words[slot + SLOT.cell] as number, 0);
    Atomics.store(this.words, slot + SLOT.cell, 0);
  }

  addRemoteDemand(id: number, change: number): void {
    if (change !== 0) Atomics.add(this.#remoteDemand, id % this.#remoteDemand.length, change);
  }

  /**
   * Clears the remote demand that a previous replica thread recorded. Does nothing if the memory
   * was never used, so that its pages stay unallocated.
   */
  clearRemoteDemand(): void {
    if (this.#updatedAt[0] !== 0) this.#remoteDemand.fill(0);
  }

  markUpdated(nowMs: number): void {
    this.#updatedAt[0] = nowMs;
  }
}

/**
 * Maximum number of limit slots, one per service whose hard limit is being shared. It bounds the
 * work of the replica thread, which samples each active slot 50 times per second.
 */
const SLOTS_MAX = 4_096;
/**
 * Remote demand buckets per slot. If other edges use as many services as there are slots, 1 in 64
 * IDs collides.
 */
const BUCKETS_PER_SLOT = 64;
/** Maximum number of slots that a request probes before it gives up on finding a free one. */
const PROBES_MAX = 32;
const FIBONACCI_HASH = 0x9e37_79b1;
