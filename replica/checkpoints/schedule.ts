/**
 * Decides when a checkpoint is due and which old checkpoints can be deleted.
 *
 * Any replica that finds the newest checkpoint in the target too old takes the next one. Replicas
 * that share a target therefore need no coordination, and any of them can cover for the others.
 *
 * Two replicas occasionally both take a checkpoint, which is harmless. A designated replica might
 * be down or unable to reach the storage, and a lock needs conditional writes, which some
 * S3-compatible services lack.
 */
import { backoffMs } from "#base/backoff.ts";
import type { StoredCheckpoint } from "./checkpoint-target.ts";

/** Returns true if the newest checkpoint is at least one interval old. */
export function isDue(
  newest: StoredCheckpoint,
  { nowMs, every_secs }: { readonly nowMs: number; readonly every_secs: number },
): boolean {
  return nowMs - Date.parse(newest.taken) >= every_secs * 1000;
}

/**
 * Returns the checkpoints that a cluster's schedule manages. Those that are dated far in the future are
 * omitted, because after the clock is set back they would displace every new checkpoint.
 */
export function scheduledOf(
  all: readonly StoredCheckpoint[],
  options: { readonly clusterId: number; readonly nowMs: number; readonly every_secs: number },
): StoredCheckpoint[] {
  const latestMs = options.nowMs + options.every_secs * 1000;
  return all.filter(
    ({ clusterId, isManual, taken }) =>
      clusterId === options.clusterId && !isManual && Date.parse(taken) <= latestMs,
  );
}

/** Returns the checkpoints beyond the newest `keep`. The input must be sorted newest first. */
export function superfluous(
  all: readonly StoredCheckpoint[],
  keep: number,
): readonly StoredCheckpoint[] {
  return all.slice(keep);
}

/**
 * Returns the delay in milliseconds until the checkpoint storage should be checked again. `random`
 * (0 to 1) adds jitter of up to a tenth of the interval, so that usually only one replica finds a
 * checkpoint due.
 */
export function nextCheckMs(options: {
  /** The newest known checkpoint, or null if there is none or the target could not be listed. */
  readonly newest: StoredCheckpoint | null;
  readonly failuresInRow: number;
  readonly nowMs: number;
  readonly everySecs: number;
  readonly random: number;
}): number {
  const { newest, failuresInRow, nowMs, everySecs, random } = options;
  const everyMs = everySecs * 1000;
  const spreadMs = (random * everyMs) / 10;
  // The second failure raises the alert, so retry soon if the target has never worked.
  if (failuresInRow === 1 && newest === null) return Math.min(FIRST_RETRY_MS, everyMs);
  if (failuresInRow > 0) {
    const maxMs = Math.min(RETRY_MAX_MS, everyMs);
    return backoffMs(failuresInRow - 1, { firstMs: RETRY_MS, maxMs }) + spreadMs;
  }
  if (newest === null) return Math.min(spreadMs, FIRST_MS * random);
  const leftMs = Date.parse(newest.taken) + everyMs - nowMs;
  return Math.max(1_000, Math.min(leftMs, everyMs)) + spreadMs;
}

/**
 * Delay after the first failure. It doubles with each further failure, up to the checkpoint
 * interval.
 */
const RETRY_MS = 60_000;
/** This delay needs no jitter, because it follows the first check, which has some. */
const FIRST_RETRY_MS = 10_000;
const RETRY_MAX_MS = 1_024 * RETRY_MS;
/**
 * Maximum delay of the first check after startup. The jitter keeps replicas that start together
 * from checking together.
 */
const FIRST_MS = 60_000;
