/**
 * Detects the versions of a horizon that sync cannot fetch, because their last holder has left or has
 * another horizon. If replicas waited for those, none could repair a peer or start an epoch again.
 */
import { RangeSet } from "#base/range-set.ts";
import type { ActorId, VersionRange } from "../../types.ts";
import type { Bookkeeping } from "../bookkeeping/bookkeeping.ts";
import type { Horizon } from "./horizon.ts";

export class LostVersions {
  #lost = new Map<ActorId, RangeSet>();
  /** The versions that were missing at the last check, and the uptime since which they have been. */
  #missing = { text: "", sinceMs: 0 };

  /** Whether the versions are stored or lost. */
  isSettled(bookkeeping: Bookkeeping, actorId: ActorId, range: VersionRange): boolean {
    const others = this.#lost.get(actorId)?.missing(range) ?? [range];
    return others.every((part) => bookkeeping.contains(actorId, part));
  }

  /**
   * Treats the missing versions as lost once none of them has arrived for `waitMs`. Null restarts the
   * wait, because too few members are reachable or the replica is still fetching the cluster's data.
   */
  check(
    { horizon, bookkeeping }: { readonly horizon: Horizon; readonly bookkeeping: Bookkeeping },
    uptimeMs: number,
    waitMs: number | null,
  ): void {
    const missing = new Map<ActorId, RangeSet>();
    for (const [actorId, { versions }] of horizon.writers) {
      if (versions.every((range) => bookkeeping.contains(actorId, range))) continue;
      const known = { start: 1, end: bookkeeping.head(actorId) };
      const stored = known.end === 0 ? [] : RangeSet.from(bookkeeping.gaps(actorId)).missing(known);
      missing.set(actorId, RangeSet.from(versions).subtract(RangeSet.from(stored)));
    }
    const text = JSON.stringify(Array.from(missing, ([actorId, { ranges }]) => [actorId, ranges]));
    if (waitMs === null || text !== this.#missing.text) this.#missing = { text, sinceMs: uptimeMs };
    else if (uptimeMs - this.#missing.sinceMs >= waitMs) this.#lost = missing;
  }
}
