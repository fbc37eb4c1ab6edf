/**
 * Distinguishes the hosts that cause a storm from the others, by their recent changes. A quiet host's
 * changes may overtake the storm's, up to a common allowance that bounds their cost.
 */
import type { ActorId } from "../types.ts";

export class QuietWriters {
  /** Number of column changes received from each actor, halved once per period. */
  readonly #recentByActor = new Map<ActorId, number>();
  #recentTotal = 0;
  #periodStartMs = Number.NEGATIVE_INFINITY;
  /** Time at which the allowance covers the changesets so far. */
  #coveredMs = Number.NEGATIVE_INFINITY;

  isQuiet(actorId: ActorId, nowMs: number): boolean {
    if (nowMs >= this.#periodStartMs + PERIOD_MS) this.#decay(nowMs);
    const counts = this.#recentByActor;
    const recent = counts.get(actorId) ?? 0;
    if (recent === 0 && counts.size >= ACTORS_MAX) return false;
    return recent * counts.size < Math.max(QUIET_SHARE * this.#recentTotal, CALM_TOTAL);
  }

  /** Records a changeset, and returns whether its writer was quiet until then. */
  record(actorId: ActorId, changes: number, nowMs: number): boolean {
    const isQuiet = this.isQuiet(actorId, nowMs);
    const counts = this.#recentByActor;
    const recent = counts.get(actorId) ?? 0;
    if (recent === 0 && counts.size >= ACTORS_MAX) return false;
    counts.set(actorId, recent + changes);
    this.#recentTotal += changes;
    return isQuiet;
  }

  /** Charges a changeset to the allowance. Returns false if that is used up. */
  takeAllowance(changes: number, nowMs: number): boolean {
    if (this.#coveredMs > nowMs) return false;
    const costMs = ((COMMIT_COST + changes) * 1_000) / ALLOWANCE_PER_SECOND;
    this.#coveredMs = Math.max(this.#coveredMs, nowMs - BURST_MS) + costMs;
    return true;
  }

  #decay(nowMs: number): void {
    const factor = 0.5 ** ((nowMs - this.#periodStartMs) / PERIOD_MS);
    this.#periodStartMs = nowMs;
    this.#recentTotal = 0;
    for (const [actorId, before] of this.#recentByActor) {
      const count = Math.floor(before * factor);
      this.#recentTotal += count;
      if (count > 0) this.#recentByActor.set(actorId, count);
      else this.#recentByActor.delete(actorId);
    }
  }
}

const PERIOD_MS = 2_500;
/** A writer is quiet below this share of the mean writer's recent changes. */
const QUIET_SHARE = 0.25;
/** A writer is also quiet below an equal share of this many recent changes, such as after a storm. */
const CALM_TOTAL = 2_000;
/** Column changes per second, which suffice for about 25 new machines. */
const ALLOWANCE_PER_SECOND = 1_000;
const BURST_MS = 4_000;
/** Cost of a separate commit, expressed in column changes. */
const COMMIT_COST = 20;
/** The same as the default of `replica.actors_max`. */
const ACTORS_MAX = 20_000;
