/** Sizes of the heap of a thread that keeps little in it. */
import { getHeapStatistics } from "node:v8";
import type { ResourceLimits } from "node:worker_threads";

/**
 * For `new Worker`. The old generation stays below 2 GiB: from there on V8 maps its built-in code once more
 * for the thread, 2 MiB of resident memory, for calls that are not measurably faster in such a thread.
 */
export function smallHeap(youngGenerationMiB: number): ResourceLimits {
  const defaultMiB = Math.floor(getHeapStatistics().heap_size_limit / 2 ** 20);
  return {
    maxYoungGenerationSizeMb: youngGenerationMiB,
    maxOldGenerationSizeMb: Math.min(defaultMiB, OLD_GENERATION_MIB_MAX),
  };
}

const OLD_GENERATION_MIB_MAX = 2_000;
