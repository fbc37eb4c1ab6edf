/** Creates the cache's memory for a process, and cleans up after the threads that have used it. */
import { getEnvironmentData, setEnvironmentData, type Worker } from "node:worker_threads";
import { allocateMemory, type CacheMemory } from "./store/layout.ts";
import { unpinAllOf } from "./store/pins.ts";
import { breakLockOf } from "./store/store-lock.ts";

/** The `[cache]` section. */
export interface CacheSection {
  readonly bytes_max: number;
  readonly app_share: number;
  readonly response_bytes_max: number;
}

/**
 * Creates the memory, which threads that start afterwards inherit. Call it on the thread that starts them.
 * The result has the cache's size, which is less than requested if the system does not provide that much.
 */
export function shareCacheMemory(
  section: CacheSection,
): Disposable & { readonly bytesMax: number } {
  const memory = createCacheMemory(section);
  const watch = (worker: Worker): void => {
    const { threadId } = worker;
    // The supervisor's listener may start a replacement, which needs the thread's reader bit.
    worker.prependOnceListener("exit", () => {
      breakLockOf(memory, threadId);
      unpinAllOf(memory, threadId);
    });
  };
  setEnvironmentData(KEY, memory);
  process.on("worker", watch);
  return {
    bytesMax: memory.bytesMax,
    [Symbol.dispose]() {
      setEnvironmentData(KEY);
      process.off("worker", watch);
    },
  };
}

export function createCacheMemory({ bytes_max, app_share: appShare }: CacheSection): CacheMemory {
  for (let bytesMax = bytes_max; ; bytesMax = Math.floor(bytesMax / 2)) {
    try {
      return allocateMemory({ bytesMax, appShare });
    } catch (error) {
      if (!(error instanceof RangeError) || bytesMax === 0) throw error;
    }
  }
}

/** Returns undefined in a process that is not an edge. */
export function cacheMemory(): CacheMemory | undefined {
  return getEnvironmentData(KEY) as CacheMemory | undefined;
}

const KEY = "patina.cacheMemory";
