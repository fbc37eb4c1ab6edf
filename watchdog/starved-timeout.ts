/** A timeout that is extended while this process's threads are waiting for a CPU. */
import { StarvedLimit } from "./core/starved-limit.ts";
import { longestWaitMs, starvedMsByThread } from "./driver/proc-facts.ts";

/**
 * Calls `onTimeout` when the limit has expired, after at most `limitsMax` times `limitMs`. Returns a function
 * that cancels the timeout.
 */
export function setStarvedTimeout(
  onTimeout: () => void,
  limitMs: number,
  limitsMax = LIMITS_MAX,
): () => void {
  const limit = new StarvedLimit(limitMs, limitsMax);
  const before = starvedMsByThread(process.pid);
  const check = (): void => {
    const restMs = limit.extendMs(longestWaitMs(before, starvedMsByThread(process.pid)));
    if (restMs === 0) onTimeout();
    else timer = setTimeout(check, restMs);
  };
  let timer = setTimeout(check, limitMs);
  return () => clearTimeout(timer);
}

/** Enough for a thread that gets 1% of a core. Restarting the process would need far more CPU. */
const LIMITS_MAX = 100;
