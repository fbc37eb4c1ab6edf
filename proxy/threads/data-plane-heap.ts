/**
 * Limits the young generation of the threads that proxy requests.
 *
 * V8 enlarges the young generation when many objects survive, as those of a new connection do. Every
 * collection then has more objects to copy, which pauses all requests for tens of milliseconds, and
 * the added space remains resident.
 */
import type { ResourceLimits } from "node:worker_threads";

const SEMI_SPACE_MIB = 4;
const HELPER_THREADS_MAX = 4;

/**
 * Node flags for an edge, whose main thread is a data plane. A parallel collection of so little data
 * gains nothing, and on a busy host it waits for helper threads that have no core.
 */
export const DATA_PLANE_FLAGS: readonly string[] = [
  `--max-semi-space-size=${SEMI_SPACE_MIB}`,
  "--no-parallel-scavenge",
];

/**
 * Returns the Node flag that sets the number of V8's helper threads, which compile code and collect garbage.
 * Node starts four on any host. On fewer cores, a burst of compilation then leaves requests only a fraction
 * of a core for several hundred milliseconds.
 */
export function helperThreadsFlag(cores: number): string {
  return `--v8-pool-size=${Math.max(1, Math.min(HELPER_THREADS_MAX, cores - 1))}`;
}

/** Limits for a data plane in a worker thread. V8 divides the young generation into three spaces. */
export const DATA_PLANE_LIMITS: ResourceLimits = { maxYoungGenerationSizeMb: 3 * SEMI_SPACE_MIB };
