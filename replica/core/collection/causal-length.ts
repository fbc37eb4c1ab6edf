/**
 * Divides causal lengths (cr-sqlite's count of a row's inserts and deletes) into epochs, so that a
 * new row supersedes every tombstone that has been collected.
 *
 *     epoch × 2^32 + 2^31 + n     a row inserted during that epoch, n = 1, 2, …
 *     epoch × 2^32 + rank         a lifted row: an unsent insert that a repair has republished
 *     n                           a row inserted before collection started (epoch 0)
 *
 * Odd values are live rows and even values are tombstones, as always.
 */

/** Returns the causal length just below that of a row inserted during an epoch. */
export function insertFloor(epoch: number): number {
  return epoch === 0 ? 0 : epoch * EPOCH_SIZE + LIFTED_SIZE;
}

/** Returns the epoch in which a row was inserted or lifted. */
export function epochOf(cl: number): number {
  return Math.floor(cl / EPOCH_SIZE);
}

export function isLive(cl: number): boolean {
  return cl % 2 === 1;
}

export function isLifted(cl: number): boolean {
  return cl >= EPOCH_SIZE && cl % EPOCH_SIZE < LIFTED_SIZE;
}

/** Returns the causal length of a row that is lifted above all tombstones from before `epoch`. */
export function lift(cl: number, epoch: number): number {
  return epoch * EPOCH_SIZE + rankOf(cl);
}

/**
 * Returns a number that preserves the order and parity of causal lengths, and that lifting does not
 * change. Rows that were inserted more than 512 times in one epoch share a rank.
 */
export function rankOf(cl: number): number {
  if (isLifted(cl)) return cl % EPOCH_SIZE;
  const count = cl % LIFTED_SIZE;
  return epochOf(cl) * RANKS_PER_EPOCH + Math.min(count, RANKS_PER_EPOCH - 2 + (count % 2));
}

/** Number of causal lengths in one epoch. */
export const EPOCH_SIZE = 2 ** 32;
/** Highest epoch whose causal lengths are safe integers. The default retention needs 417 a year. */
export const EPOCH_MAX = 2 ** 21 - 1;
const LIFTED_SIZE = 2 ** 31;
const RANKS_PER_EPOCH = 2 ** 10;
