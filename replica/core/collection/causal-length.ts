/**
 * Divides causal lengths (cr-sqlite's count of a row's inserts and deletes) into epochs, so that a
 * new row supersedes every tombstone that has been collected.
 *
 * A row that is inserted during an epoch starts at `epoch × 2^32 + 1`. Epoch 0 is the time before
 * collection started.
 *
 * Odd values are live rows and even values are tombstones, as always.
 */

/** Returns the causal length just below that of a row inserted during an epoch. */
export function insertFloor(epoch: number): number {
  return epoch * EPOCH_SIZE;
}

/** Returns the epoch in which a row was inserted. */
export function epochOf(cl: number): number {
  return Math.floor(cl / EPOCH_SIZE);
}

export function isLive(cl: number): boolean {
  return cl % 2 === 1;
}

/** Number of causal lengths in one epoch. */
export const EPOCH_SIZE = 2 ** 32;
/** Highest epoch whose causal lengths are safe integers. The default retention needs 417 a year. */
export const EPOCH_MAX = 2 ** 21 - 1;
