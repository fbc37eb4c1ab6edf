/**
 * Limits the CPU time of the store's ordinary merges while requests saturate the edge's cores.
 *
 * Thread priorities cannot do this. The threads that apply changes need a high one for urgent changes, and
 * together they then receive more than half of a core.
 */
import { RateBucket } from "#base/rate-bucket.ts";
import type { RequestLoad } from "./overload.ts";

export class MergePacer {
  /** See `Overload.mayPauseMerges`. */
  mayPause = false;
  readonly #load: RequestLoad | undefined;
  readonly #budget = new RateBucket(CPU_MS_RATE);

  constructor(load: RequestLoad | undefined) {
    this.#load = load;
  }

  /** Whether merges are limited now, so that the caller must report their CPU time. */
  get isLimiting(): boolean {
    return this.mayPause && this.#load?.isSaturated === true;
  }

  /** Returns 0 if the next merge may start, and otherwise the time after which to check again. */
  pauseMs(nowMs: number): number {
    const resumeMs = this.#budget.availableAtMs(0);
    if (nowMs >= resumeMs || !this.isLimiting) return 0;
    return Math.min(resumeMs - nowMs, CHECK_MS);
  }

  /** Records a merge that has just finished. */
  merged(cpuMs: number, nowMs: number): void {
    this.#budget.spend(cpuMs / (this.#load?.cores ?? 1), nowMs, PAUSE_MAX_MS);
  }
}

/**
 * Milliseconds of each core for merges, which is 4%. Receiving the changes and updating the routing table cost
 * more on top. An unused share accumulates for a second, so that a short burst of changes does not pause.
 */
const CPU_MS_RATE = { burst: 40, perSecond: 40 };
/** Longest pause, which keeps one huge transaction from delaying the next ones by many seconds. */
const PAUSE_MAX_MS = 1_000;
/** Interval at which a paused store checks whether the load has fallen. */
const CHECK_MS = 50;
