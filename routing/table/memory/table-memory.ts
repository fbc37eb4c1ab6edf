/**
 * Memory allocator for one routing table. It manages a fixed-size shared buffer that one thread
 * writes and several threads read. Pages that are never written use no physical memory, so the size
 * is only an upper limit.
 *
 * Pointers are offsets in 4-byte words, and 0 is the null pointer. Chunks come in size classes: one
 * for each length up to 32 words, then four per power of two. The first word of a free chunk points
 * to the next free chunk in its class.
 *
 * A reader in another thread may still be accessing a freed chunk. The chunk is reused only after
 * all reads that were in progress when it was freed have finished (see `ReaderEpochs`), however
 * long that takes.
 *
 * ```
 * word 0  format      3  high-water mark     8..  free list head of each size class
 *      1  salt, low   4  words in use      136..  roots of indexes and lists
 *      2  salt, high                       168..  chunks
 * ```
 */
import type { Salt } from "#base/bytes/salted-hash.ts";
import type { ReaderEpochs } from "./reader-epochs.ts";

/** Thrown when an allocation would exceed the routing table's memory limit. */
export class TableFullError extends Error {
  constructor(bytesMax: number) {
    super(`the routing table needs more than ${bytesMax} bytes`);
    this.name = "TableFullError";
  }
}

/** Offsets of the header words that hold the two halves of the salt for string hashes. */
export const SALT = { low: 1, high: 2 } as const;

/** Offsets of the header words that hold the table's index roots, list heads and counters. */
export const ROOT = {
  hostnames: 136,
  machines: 137,
  apps: 138,
  nodes: 139,
  names: 140,
  /** Head of the list of all hostnames. */
  firstHostname: 141,
  lastHostname: 142,
  /**
   * Index of the global change stream's rows that a regional row overrides. See `covered-rows.ts`.
   */
  covered: 143,
  /** Counter that is incremented whenever a hostname is added or removed. */
  hostnamesChanged: 149,
  /** Counter that is incremented whenever an app's regions or a region's gateways change. */
  regionsChanged: 162,
  /** Number of machines that have a `machines` row. */
  machineRows: 144,
  /** Number of candidates without a shared counter for in-flight requests. */
  uncounted: 145,
  /** Number of entries in the deny set (machines and hostnames that must receive no traffic). */
  denied: 146,
  /**
   * String pool offset of the JSON with the inputs that the candidates were built with. See
   * `candidate-inputs.ts`.
   */
  madeFor: 147,
  /** Serial number of the most recently written settings record. */
  settingsSerial: 148,
  /** The value of `settingsSerial` when an app was last suspended. */
  suspensionSerial: 164,
  /** Start of two consecutive `STREAM` records. */
  streams: 150,
  /** Index of services by IP address. See `routing/directory/address-index.ts`. */
  addresses: 166,
  /** The apps' revision counters, or 0 if the table has no directory. See `routing/directory/`. */
  revisions: 167,
  /** Index of the routes in long lists, or 0 if there has been none. See `service-routes.ts`. */
  routes: 163,
} as const;

/** The memory of one routing table. Only one thread may call `allocate` and `free`. */
export class TableMemory {
  readonly words: Int32Array;
  readonly floats: Float32Array;
  readonly bytes: Uint8Array;
  /** Called regularly during a scan of an index, which can take longer than the watchdog allows. */
  onProgress: (() => void) | undefined;
  /** The length of each chunk that only this writer knows, by offset. A restored table frees these chunks. */
  readonly unfinished = new Map<number, number>();
  /** Chunks freed since the last `settle`, as alternating offsets and size classes. */
  #freed: number[] = [];
  /**
   * Batches of freed chunks, oldest first, each with the reads that must finish before it is
   * reused.
   */
  readonly #waiting: { readonly freed: readonly number[]; readonly reading: readonly number[] }[] =
    [];

  /** Number of words that ordinary allocations must leave free. See `withReserve`. */
  #reserve: number;

  constructor(buffer: SharedArrayBuffer) {
    this.words = new Int32Array(buffer);
    this.#reserve = this.words.length >> RESERVE_SHIFT;
    this.floats = new Float32Array(buffer);
    this.bytes = new Uint8Array(buffer);
  }

  /** Allocates the shared buffer for a new, empty table. */
  static create({ bytesMax, salt }: { readonly bytesMax: number; readonly salt: Salt }) {
    const memory = new TableMemory(new SharedArrayBuffer(Math.ceil(bytesMax / 4) * 4));
    memory.clear(salt);
    return memory;
  }

  /** Resets the memory to an empty table. No thread may be reading it. */
  clear([low, high]: Salt): void {
    this.words.fill(0, 0, HEADER_WORDS);
    this.words[0] = FORMAT;
    this.words[SALT.low] = low;
    this.words[SALT.high] = high;
    this.words[3] = HEADER_WORDS;
    this.#freed = [];
    this.#waiting.length = 0;
    this.unfinished.clear();
  }

  /** The salt for this table's string hashes. */
  get salt(): Salt {
    return [this.words[SALT.low] as number, this.words[SALT.high] as number];
  }

  get bytesUsed(): number {
    return (this.words[4] as number) * 4;
  }

  /** High-water mark: the offset just past the last word that was ever allocated. */
  get end(): number {
    return this.words[3] as number;
  }

  /**
   * Allocates `length` words, which are not zeroed. Throws `TableFullError` if only the reserve is
   * left.
   */
  allocate(length: number): number {
    const { words } = this;
    const sizeClass = classOf(length);
    const size = sizeOf(sizeClass);
    const head = FREE + sizeClass;
    let at = words[head] as number;
    if (at !== 0) {
      words[head] = words[at] as number;
    } else {
      at = words[3] as number;
      if (at + size + this.#reserve > words.length) at = this.#split(sizeClass);
      else words[3] = at + size;
    }
    words[4] = (words[4] as number) + size;
    return at;
  }

  /** Splits a larger free chunk and puts the remainder on the free lists. */
  #split(sizeClass: number): number {
    const { words } = this;
    for (let larger = sizeClass + 1; larger < CLASSES; larger += 1) {
      const at = words[FREE + larger] as number;
      if (at === 0) continue;
      words[FREE + larger] = words[at] as number;
      const end = at + sizeOf(larger);
      for (let rest = at + sizeOf(sizeClass); rest < end; rest += EXACT) {
        const head = FREE + Math.min(end - rest, EXACT);
        words[rest] = words[head] as number;
        words[head] = rest;
      }
      return at;
    }
    throw new TableFullError(words.length * 4);
  }

  /**
   * Runs `work` with access to the reserved memory, for operations that must succeed even when the
   * table is full.
   */
  withReserve<T>(work: () => T): T {
    const reserve = this.#reserve;
    this.#reserve = 0;
    try {
      return work();
    } finally {
      this.#reserve = reserve;
    }
  }

  /** Frees a chunk. The caller must already have unlinked it from all lists and indexes. */
  free(at: number, length: number): void {
    this.#freed.push(at, classOf(length));
  }

  /**
   * Reclaims the freed chunks that no reader can still access. Call it after each batch of changes.
   * Pass `isLinked` if recently freed chunks are still referenced, which defers them until a call
   * without it.
   */
  settle(readers: ReaderEpochs, isLinked = false): void {
    if (this.#freed.length > 0 && !isLinked) {
      this.#waiting.push({ freed: this.#freed, reading: readers.reading() });
      this.#freed = [];
    }
    while (this.#waiting.length > 0) {
      const oldest = this.#waiting[0];
      if (oldest === undefined || !readers.haveEnded(oldest.reading)) return;
      this.#release(oldest.freed);
      this.#waiting.shift();
    }
  }

  /**
   * Returns the freed chunks that are not yet reclaimed and the unfinished ones, as alternating offsets and size classes.
   */
  waiting(): Int32Array {
    return Int32Array.from([
      ...this.#waiting.flatMap(({ freed }) => freed),
      ...this.#freed,
      ...[...this.unfinished].flatMap(([at, length]) => [at, classOf(length)]),
    ]);
  }

  /**
   * Immediately reclaims chunks that `waiting` returned in another process, since no reader in this
   * process can be accessing them.
   */
  reclaim(waiting: Int32Array): void {
    this.#release(waiting);
  }

  #release(freed: ArrayLike<number>): void {
    const { words } = this;
    for (let index = 0; index < freed.length; index += 2) {
      const at = freed[index] as number;
      const sizeClass = freed[index + 1] as number;
      const head = FREE + sizeClass;
      words[at] = words[head] as number;
      words[head] = at;
      words[4] = (words[4] as number) - sizeOf(sizeClass);
    }
  }
}

/**
 * Returns the index of the table buffer that readers use. `active` has the layout `[switch count <<
 * 1 | index]`. The count lets a reader that missed two switches detect that the same buffer holds a
 * different table.
 */
export function activeBufferIndex(active: number): number {
  return active & 1;
}

/**
 * Switches all readers to the buffer with index `place`. Only the thread that builds the routing
 * table may call it.
 */
export function activate(active: Int32Array, place: number): void {
  Atomics.store(active, 0, ((Atomics.load(active, 0) | 1) + 1) | place);
}

function classOf(length: number): number {
  if (length <= EXACT) return length;
  const doubling = 31 - Math.clz32(length - 1);
  const step = 1 << (doubling - 2);
  return EXACT + (doubling - 5) * 4 + Math.ceil(length / step) - 4;
}

function sizeOf(sizeClass: number): number {
  if (sizeClass <= EXACT) return sizeClass;
  const above = sizeClass - EXACT - 1;
  return ((above & 3) + 5) * (1 << ((above >> 2) + 3));
}

/** Version of the memory format. Increment it whenever the meaning of any stored value changes. */
export const FORMAT = 0x50_54_00_07;
const FREE = 8;
const CLASSES = 128;
const HEADER_WORDS = 168;
/**
 * Reserves 1/16 of the memory for candidate rebuilds and for changes that take something out of
 * service.
 */
const RESERVE_SHIFT = 4;
/** Every length up to this many words has its own size class. */
const EXACT = 32;
