/** Configures the queue between the sync client and the store. */
import { ApplyQueue } from "../apply-queue.ts";
import type { SyncClientConfig } from "./config.ts";

/**
 * Creates the queue for received changesets. It never drops any, because backpressure stops
 * requests and then reading instead.
 */
export function createSyncQueue(config: SyncClientConfig): ApplyQueue {
  const { applyBatchMax, applyChangesMax, applyInFlightMax, pendingChangesMax } = config;
  return new ApplyQueue({
    batchChangesetsMax: applyBatchMax,
    batchChangesMax: applyChangesMax,
    inFlightMax: applyInFlightMax,
    isFilledFirst: true,
    waitingMax: Number.POSITIVE_INFINITY,
    // Buffered chunks must stay below the backpressure limit, or the rest of their versions could
    // not be requested.
    heldChangesMax: Math.min(HELD_BATCHES_MAX * applyChangesMax, pendingChangesMax / 2),
    isDistinct: false,
  });
}

/**
 * Maximum size of the buffered chunks, in batches. It is well below the level at which reading
 * pauses.
 */
const HELD_BATCHES_MAX = 2;
