/**
 * Allocates the records of the shared store, and keeps them in their lists. Methods that change a list or a
 * chain require the lock.
 */
import { loadAcquire } from "#base/shared-memory/ordering.ts";
import { IS_POISONING, poison } from "../../../sockets/poison.ts";
import {
  BLOCK_BYTES,
  type CacheMemory,
  PARTITION,
  RECORD,
  RECORD_WORDS,
  SEGMENT,
  type Segment,
  STATE,
} from "./layout.ts";
import { isPinned } from "./pins.ts";

export class RecordTable {
  readonly memory: CacheMemory;
  /** Number of blocks that records can use. */
  readonly capacity: number;
  readonly #records: Int32Array;
  readonly #next: Int32Array;
  readonly #words: Int32Array;

  constructor(memory: CacheMemory) {
    this.memory = memory;
    this.capacity = memory.nextBlocks.length - 1;
    this.#records = memory.records;
    this.#next = memory.nextBlocks;
    this.#words = new Int32Array(memory.blocks);
  }

  /** Reads a field of `RECORD`. Lookups do so without the lock, so these accesses are ordered. */
  get(id: number, field: number): number {
    return loadAcquire(this.#records, id * RECORD_WORDS + field);
  }

  set(id: number, field: number, value: number): void {
    Atomics.store(this.#records, id * RECORD_WORDS + field, value);
  }

  /** Reads a word of a block, such as a field of `PARTITION`. */
  word(block: number, offset: number): number {
    return Atomics.load(this.#words, block * BLOCK_WORDS + offset);
  }

  setWord(block: number, offset: number, value: number): void {
    Atomics.store(this.#words, block * BLOCK_WORDS + offset, value);
  }

  versionOf(id: number): number {
    return Atomics.load(this.#records, id * RECORD_WORDS + RECORD.version);
  }

  isLive(id: number): boolean {
    return (this.versionOf(id) & 1) === 1;
  }

  /** Changes whether an entry may be served. */
  advanceVersion(id: number): void {
    Atomics.add(this.#records, id * RECORD_WORDS + RECORD.version, 1);
  }

  isPinned(id: number): boolean {
    return isPinned(this.#records, id);
  }

  /** Returns the number of a partition's blocks in a segment. The partition 0 has the totals. */
  blocksIn(partition: number, segment: Segment): number {
    return this.word(partition, PARTITION.blockCounts + segment);
  }

  blocksOf(partition: number): number {
    let count = partition === 0 ? 0 : this.get(partition, RECORD.blockCount);
    for (const segment of SEGMENTS) count += this.blocksIn(partition, segment);
    return count;
  }

  /** Each partition has its own lists for `probation` and `popular`. The partition 0 has the others. */
  oldestIn(partition: number, segment: Segment): number {
    return this.word(partition, PARTITION.oldest + segment);
  }

  /** Creates a record of one block, which must be available. */
  create(partition: number, segment: Segment): number {
    const id = this.#takeBlock();
    this.#records.fill(0, id * RECORD_WORDS + RECORD.segment, (id + 1) * RECORD_WORDS);
    this.set(id, RECORD.blockCount, 1);
    this.set(id, RECORD.lastBlock, id);
    this.set(id, RECORD.partition, partition);
    if (segment === SEGMENT.partitions) this.#clearBlock(id);
    this.#link(id, segment);
    return id;
  }

  /** Appends blocks, which must be available. */
  grow(id: number, count: number): void {
    let last = this.get(id, RECORD.lastBlock);
    for (let left = count; left > 0; left -= 1) last = this.#next[last] = this.#takeBlock();
    this.set(id, RECORD.lastBlock, last);
    this.set(id, RECORD.blockCount, this.get(id, RECORD.blockCount) + count);
    this.#count(id, count);
  }

  /** Makes a record the newest of a segment. */
  move(id: number, segment: Segment): void {
    this.#unlink(id);
    this.#link(id, segment);
  }

  /** Frees a record that is neither live nor pinned. */
  free(id: number): void {
    this.#unlink(id);
    this.set(id, RECORD.segment, SEGMENT.none);
    if (IS_POISONING) for (const block of this.#chainOf(id)) this.#poison(block);
    this.#next[this.get(id, RECORD.lastBlock)] = this.word(0, PARTITION.freeBlocks);
    this.setWord(0, PARTITION.freeBlocks, id);
  }

  /**
   * Frees every record, except for the pinned entries, which stop being live. It relies only on each
   * record's segment and chain, which are consistent wherever a thread has been terminated.
   */
  rebuild(): void {
    const highest = Atomics.load(this.memory.state, STATE.highestBlock);
    const isKept = new Uint8Array(highest + 1);
    this.#clearBlock(0);
    for (let id = 1; id <= highest; id += 1) {
      const segment = this.get(id, RECORD.segment);
      if (segment === SEGMENT.none) continue;
      if (this.isLive(id)) this.advanceVersion(id);
      if (segment === SEGMENT.partitions || !this.isPinned(id)) {
        this.set(id, RECORD.segment, SEGMENT.none);
        continue;
      }
      for (const block of this.#chainOf(id)) {
        isKept[block] = 1;
        this.set(id, RECORD.lastBlock, block);
      }
      this.set(id, RECORD.partition, 0);
      this.#link(id, SEGMENT.outgoing);
    }
    let free = 0;
    for (let block = highest; block > 0; block -= 1) {
      if (isKept[block] === 1) continue;
      if (IS_POISONING) this.#poison(block);
      this.#next[block] = free;
      free = block;
    }
    this.setWord(0, PARTITION.freeBlocks, free);
  }

  *#chainOf(id: number): Generator<number> {
    let block = id;
    for (let left = this.get(id, RECORD.blockCount); left > 0; left -= 1) {
      yield block;
      block = this.#next[block] as number;
    }
  }

  #takeBlock(): number {
    const block = this.#words[PARTITION.freeBlocks] as number;
    if (block === 0) return Atomics.add(this.memory.state, STATE.highestBlock, 1) + 1;
    this.#words[PARTITION.freeBlocks] = this.#next[block] as number;
    return block;
  }

  #link(id: number, segment: Segment): void {
    this.set(id, RECORD.segment, segment);
    const owner = this.#listOwnerOf(id);
    const newest = this.word(owner, PARTITION.newest + segment);
    this.set(id, RECORD.older, newest);
    this.set(id, RECORD.newer, 0);
    if (newest === 0) this.setWord(owner, PARTITION.oldest + segment, id);
    else this.set(newest, RECORD.newer, id);
    this.setWord(owner, PARTITION.newest + segment, id);
    this.#count(id, this.get(id, RECORD.blockCount));
  }

  #unlink(id: number): void {
    const owner = this.#listOwnerOf(id);
    const segment = this.get(id, RECORD.segment);
    const [older, newer] = [this.get(id, RECORD.older), this.get(id, RECORD.newer)];
    if (older === 0) this.setWord(owner, PARTITION.oldest + segment, newer);
    else this.set(older, RECORD.newer, newer);
    if (newer === 0) this.setWord(owner, PARTITION.newest + segment, older);
    else this.set(newer, RECORD.older, older);
    this.#count(id, -this.get(id, RECORD.blockCount));
  }

  #listOwnerOf(id: number): number {
    return this.get(id, RECORD.segment) <= SEGMENT.popular ? this.get(id, RECORD.partition) : 0;
  }

  #count(id: number, blocks: number): void {
    const offset = PARTITION.blockCounts + this.get(id, RECORD.segment);
    const partition = this.get(id, RECORD.partition);
    this.setWord(0, offset, this.word(0, offset) + blocks);
    if (partition !== 0) this.setWord(partition, offset, this.word(partition, offset) + blocks);
  }

  #clearBlock(block: number): void {
    this.#words.fill(0, block * BLOCK_WORDS, (block + 1) * BLOCK_WORDS);
  }

  #poison(block: number): void {
    poison(new Uint8Array(this.memory.blocks, block * BLOCK_BYTES, BLOCK_BYTES));
  }
}

const BLOCK_WORDS = BLOCK_BYTES / 4;
const SEGMENTS = Object.values(SEGMENT).filter((segment) => segment !== SEGMENT.none);
