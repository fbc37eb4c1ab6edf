/**
 * Keeps the shared store within its size, and each app within its share. Every method requires the lock.
 *
 * A hit only marks its entry. A new entry is on probation, and becomes popular if it has been marked when its
 * turn for eviction comes. Popular entries are evicted only while they use more than `POPULAR_SHARE` of the
 * memory, so a scan of new URLs displaces little more than itself. When the memory is full, the app that uses
 * the most loses an entry.
 *
 * Pinned entries cannot be freed. Those that are being received may use the part that popular entries leave,
 * and those with slow clients may use the rest. An app gets only its share of what the other apps leave.
 */
import { PARTITION, RECORD, SEGMENT, type Segment, TICK_MS } from "./layout.ts";
import type { RecordTable } from "./record-table.ts";
import type { StoreIndex } from "./store-index.ts";

type Evictable = typeof SEGMENT.probation | typeof SEGMENT.popular;
type Pinned = typeof SEGMENT.incoming | typeof SEGMENT.outgoing;

export class Eviction {
  /** Number of blocks that one app may use. */
  readonly appBlocksMax: number;
  readonly #index: StoreIndex;
  readonly #table: RecordTable;
  readonly #nowTick: (() => number) | null;
  #reprievesLeft = 0;

  /** Without a clock, idle entries are not evicted first. */
  constructor(index: StoreIndex, nowTick: (() => number) | null) {
    this.#index = index;
    this.#table = index.table;
    this.#nowTick = nowTick;
    this.appBlocksMax = Math.floor(index.table.capacity * index.table.memory.appShare);
  }

  /** Returns whether an app may pin this many more blocks in a segment. */
  mayPin(partition: number, segment: Pinned, blocks: number): boolean {
    if (this.#fits(partition, segment, blocks)) return true;
    this.sweep(SWEPT.beforeFailing);
    return this.#fits(partition, segment, blocks);
  }

  /** Evicts entries until the blocks are available. The partition is 0 for an app that has none yet. */
  makeSpace(partition: number, blocks: number): boolean {
    const table = this.#table;
    this.#reprievesLeft = REPRIEVES_MAX;
    this.sweep(SWEPT.usually);
    if (partition !== 0) {
      while (table.blocksOf(partition) + blocks > this.appBlocksMax)
        if (!this.#evictFrom(partition, this.#segmentToShrink(partition, this.appBlocksMax)))
          return false;
    }
    while (table.blocksOf(0) + blocks > table.capacity)
      if (!this.#evictFromAnyApp(partition)) return false;
    return true;
  }

  /** Examines some pinned entries. Those that threads have finished with are freed or become evictable. */
  sweep(count: number): void {
    const table = this.#table;
    for (const segment of [SEGMENT.incoming, SEGMENT.outgoing]) {
      const last = table.word(0, PARTITION.newest + segment);
      for (let left = count, id = 0; left > 0 && id !== last; left -= 1) {
        id = table.oldestIn(0, segment);
        if (table.isPinned(id)) table.move(id, segment);
        else if (table.isLive(id)) this.place(id, SEGMENT.popular);
        else table.free(id);
      }
    }
  }

  place(id: number, segment: Evictable): void {
    this.#table.move(id, segment);
    this.#compare(this.#table.get(id, RECORD.partition), segment);
  }

  #fits(partition: number, segment: Pinned, blocks: number): boolean {
    const table = this.#table;
    const own = table.blocksIn(partition, segment);
    const part = segment === SEGMENT.outgoing ? POPULAR_SHARE : 1 - POPULAR_SHARE;
    const left = table.capacity * part - (table.blocksIn(0, segment) - own);
    return own + blocks <= left * table.memory.appShare;
  }

  #segmentToShrink(partition: number, blocksMax: number): Evictable {
    const table = this.#table;
    const kept =
      table.blocksIn(partition, SEGMENT.popular) + table.blocksIn(partition, SEGMENT.outgoing);
    return kept > blocksMax * POPULAR_SHARE ? SEGMENT.popular : SEGMENT.probation;
  }

  /** Removes or promotes one entry. Returns false if the partition has none that can be evicted. */
  #evictFrom(partition: number, segment: Evictable): boolean {
    const table = this.#table;
    if (this.#evictUseless(partition)) return true;
    const id = table.oldestIn(partition, segment) || table.oldestIn(partition, otherThan(segment));
    if (id === 0) return false;
    if (table.get(id, RECORD.isUsed) === 1 && (this.#reprievesLeft -= 1) > 0) {
      table.set(id, RECORD.isUsed, 0);
      this.place(id, SEGMENT.popular);
    } else this.#index.removeEntry(id);
    return true;
  }

  /** Removes a purged or idle entry. Otherwise, many small apps would keep their memory forever. */
  #evictUseless(partition: number): boolean {
    const table = this.#table;
    for (const segment of [SEGMENT.probation, SEGMENT.popular]) {
      const id = table.oldestIn(partition, segment);
      if (id === 0) continue;
      const isPurged =
        table.get(id, RECORD.purgeSerial) < table.word(partition, PARTITION.purgeFloor);
      const idleTicks =
        this.#nowTick === null ? 0 : (this.#nowTick() - table.get(id, RECORD.usedAtTick)) | 0;
      if (!isPurged && idleTicks <= IDLE_TICKS) continue;
      this.#index.removeEntry(id);
      return true;
    }
    return false;
  }

  #evictFromAnyApp(requester: number): boolean {
    const table = this.#table;
    const usable = table.capacity - table.blocksIn(0, SEGMENT.partitions);
    const segment = this.#segmentToShrink(0, usable);
    // Sampling keeps the largest partitions up to date, so that an eviction needs no search.
    for (let left = SAMPLES; left > 0; left -= 1) {
      const sampled = table.oldestIn(0, SEGMENT.partitions);
      if (sampled === 0) break;
      table.move(sampled, SEGMENT.partitions);
      if (
        sampled !== requester &&
        table.blocksOf(sampled) === table.get(sampled, RECORD.blockCount)
      ) {
        this.#index.removePartition(sampled);
        return true;
      }
      if (this.#evictUseless(sampled)) return true;
      for (const one of [SEGMENT.probation, SEGMENT.popular]) this.#compare(sampled, one);
    }
    return [segment, otherThan(segment)].some((one) => {
      const largest = table.word(0, PARTITION.largest + one);
      return largest !== 0 && table.oldestIn(largest, one) !== 0 && this.#evictFrom(largest, one);
    });
  }

  #compare(partition: number, segment: Segment): void {
    const table = this.#table;
    const largest = table.word(0, PARTITION.largest + segment);
    if (largest === 0 || table.blocksIn(partition, segment) > table.blocksIn(largest, segment))
      table.setWord(0, PARTITION.largest + segment, partition);
  }
}

function otherThan(segment: Evictable): Evictable {
  return segment === SEGMENT.popular ? SEGMENT.probation : SEGMENT.popular;
}

/** The fraction of a limit that is safe from a scan. The rest is for new entries and transfers. */
export const POPULAR_SHARE = 0.75;
/** Number of partitions that an eviction compares. */
const SAMPLES = 4;
/** Number of pinned entries of each kind that an allocation examines. */
const SWEPT = { usually: 8, beforeFailing: 256 };
/** Bounds the time for which an allocation holds the lock while every entry has hits. */
const REPRIEVES_MAX = 2_048;
/** An entry that has had no hit for an hour is evicted first. */
const IDLE_TICKS = 3_600_000 / TICK_MS;
