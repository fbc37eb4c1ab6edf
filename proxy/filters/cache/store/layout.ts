/**
 * Defines the memory in which all threads of a process share the cached responses.
 *
 * The memory consists of equal blocks, so it cannot fragment. A record is a chain of blocks, and its ID is
 * the number of its first block. Records are entries or partitions. An entry holds a response's metadata
 * and body. A partition holds one app's counters and purge log. Block 0 has the layout of a partition, and
 * holds the totals. Elsewhere, the ID 0 means none.
 *
 * With a store per thread, the capacity and the largest body would shrink as threads are added. A
 * `SharedArrayBuffer` per body is freed only after every thread has collected its garbage, so its
 * memory has no bound. The routing table's epochs would let one slow client delay the reuse of all
 * memory.
 *
 * An entry never changes once it is published, so a revalidation stores a copy. Sockets never refer
 * to this memory, because a reused block would send one user's response to another. The edge copies
 * or encrypts a body, or passes it to one system call and copies the part that the kernel has not
 * accepted.
 */
import { getRandomValues } from "node:crypto";
import type { Salt } from "#base/bytes/salted-hash.ts";

interface StoreLimits {
  readonly bytesMax: number;
  /** The fraction of the memory that one app may use. */
  readonly appShare: number;
}

export interface CacheMemory extends StoreLimits {
  readonly blocks: SharedArrayBuffer;
  /** The successor of each block in its chain. */
  readonly nextBlocks: Int32Array;
  /** The fields of `RECORD`, for each block that may start a record. */
  readonly records: Int32Array;
  /** The buckets of the two hash tables. */
  readonly byKey: Int32Array;
  readonly byUrl: Int32Array;
  /** Has the layout of `STATE`. */
  readonly state: Int32Array;
  /** The owner of each bit in `RECORD.readers`, or 0. An owner is a thread's ID plus 1. */
  readonly readers: Int32Array;
  /** Counts, by hash, the purges that a fetch in progress cannot find in a purge log. */
  readonly purgeCounts: Int32Array;
  /** The counters of `HostGenerations`. */
  readonly hostGenerations: Int32Array;
  /** The records of `UncacheableKeys`. */
  readonly uncacheable: Int32Array;
  readonly salt: Salt;
}

/** The offsets of a record's fields. */
export const RECORD = {
  /** Odd while an entry may be served. It only ever increases, also when the block is reused. */
  version: 0,
  /** Two words with a bit for each thread that is using the record's blocks. */
  readers: 1,
  segment: 3,
  older: 4,
  newer: 5,
  blockCount: 6,
  lastBlock: 7,
  partition: 8,
  /** Each hash is followed by the next and the previous record in its bucket. */
  keyHash: 9,
  urlHash: 12,
  /** The other half of the hash of an entry's app and URL, or of a partition's app. */
  highHash: 15,
  /** The hash of the entry's Vary rule, or 0 if it has none. */
  varyHash: 16,
  /** The position in the purge log up to which the entry has been checked. */
  purgeSerial: 17,
  metadataBytes: 18,
  bodyBytes: 19,
  /** 1 if the entry has had a hit since an eviction last examined it. */
  isUsed: 20,
  usedAtTick: 21,
  refreshedAtTick: 22,
} as const;

/** The list that a record is in. `none` means that the block does not start a record. */
export const SEGMENT = {
  none: 0,
  /** Entries that have not proven to be popular. */
  probation: 1,
  popular: 2,
  /** Entries whose bodies are being received. */
  incoming: 3,
  /** Entries that clients may still be receiving, including removed ones. */
  outgoing: 4,
  partitions: 5,
} as const;
export type Segment = (typeof SEGMENT)[keyof typeof SEGMENT];

/** The offsets of the words in a partition's first block. The first four are arrays by segment. */
export const PARTITION = {
  blockCounts: 0,
  oldest: 8,
  newest: 16,
  /** The largest known partition. Only block 0 has this field and the next one. */
  largest: 24,
  freeBlocks: 32,
  /** Number of purges so far. */
  purgeSerial: 48,
  /** An entry that has not been checked up to this serial is purged. */
  purgeFloor: 49,
  /** The blocks of the purge log. */
  logBlocks: 64,
} as const;

/** The lock has its own cache line, because every lookup reads the other words. */
export const STATE = {
  /** Increases to empty the cache. */
  epoch: 0,
  /** The records are valid only while this equals `epoch`. */
  builtEpoch: 1,
  isSuspended: 2,
  lockOwner: 16,
  lockCount: 17,
  /** No block above this one has ever been used. */
  highestBlock: 18,
} as const;

/** Large enough for the metadata and body of a small response. */
export const BLOCK_BYTES = 2_048;
/** The fields of a record add 5% to each block. */
export const RECORD_WORDS = 24;
/** Times in records count ticks of this length, which wrap after 13 years. */
export const TICK_MS = 100;

/** Only reserves address space. A page becomes resident when it is first used. */
export function allocateMemory({ bytesMax, appShare }: StoreLimits): CacheMemory {
  const count = Math.floor(bytesMax / BLOCK_BYTES) + 1;
  const [first = 0, second = 0] = getRandomValues(new Int32Array(2));
  return {
    bytesMax,
    appShare,
    blocks: new SharedArrayBuffer(count * BLOCK_BYTES),
    nextBlocks: sharedWords(count),
    records: sharedWords(count * RECORD_WORDS),
    byKey: sharedWords(count),
    byUrl: sharedWords(count),
    state: sharedWords(32),
    readers: sharedWords(READERS_MAX),
    purgeCounts: sharedWords(HINT_WORDS),
    hostGenerations: sharedWords(HINT_WORDS),
    uncacheable: sharedWords(HINT_WORDS),
    salt: [first, second],
  };
}

function sharedWords(count: number): Int32Array {
  return new Int32Array(new SharedArrayBuffer(count * 4));
}

/** The maximum of `proxy.threads`. */
const READERS_MAX = 64;
/** Size of the tables in which a collision costs only additional fetches. */
const HINT_WORDS = 2 ** 18;
