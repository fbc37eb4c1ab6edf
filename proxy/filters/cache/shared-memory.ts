/** Holds the memory that the caches of all data-plane threads have in common. */
import { randomUUID } from "node:crypto";
import { getEnvironmentData, setEnvironmentData } from "node:worker_threads";
import { UNCACHEABLE_WORDS } from "./uncacheable-keys.ts";

export interface CacheMemory {
  /** Has the layout of `COUNTER`. */
  readonly counters: Int32Array;
  /** The records of `EntryDirectory`. */
  readonly directory: Int32Array;
  /** The records of `UncacheableKeys`. */
  readonly uncacheable: Int32Array;
  /** A thread's channel for copies has this name, followed by the thread's number. */
  readonly channelPrefix: string;
}

export const COUNTER = { purgesStarted: 0, purgesQueued: 1, threads: 2 } as const;

/**
 * Creates the memory, which threads that start afterwards inherit. Without it, a cache polls for purges
 * before every lookup, and copies nothing from other threads.
 */
export function shareCacheMemory(): Disposable {
  const memory: CacheMemory = {
    counters: new Int32Array(new SharedArrayBuffer(Object.keys(COUNTER).length * 4)),
    directory: new Int32Array(new SharedArrayBuffer(DIRECTORY_BYTES)),
    uncacheable: new Int32Array(new SharedArrayBuffer(UNCACHEABLE_WORDS * 4)),
    channelPrefix: randomUUID(),
  };
  setEnvironmentData(KEY, memory);
  return { [Symbol.dispose]: () => setEnvironmentData(KEY) };
}

export function cacheMemory(): CacheMemory | undefined {
  return getEnvironmentData(KEY) as CacheMemory | undefined;
}

const KEY = "patina.cacheMemory";
/** Enough for twice the entries of a cache with the default size. Unused pages are not resident. */
const DIRECTORY_BYTES = 3 * 2 ** 20;
