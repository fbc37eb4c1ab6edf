/**
 * The router's choice for one attempt, with what only the engine knows: which machines have as many
 * connections as they may.
 */
import type { Pick } from "../types.ts";
import type { EngineSettings } from "./engine-parts.ts";
import type { RequestRecord } from "./request-record.ts";

/** Picks, and counts the attempt as started; machines without a free connection are passed over. */
export function pickUpstream({ router, waker, pool }: EngineSettings, record: RequestRecord): Pick {
  const failedBefore = record.excluded;
  const picker = record.policy.startsMachines ? (waker ?? router) : router;
  for (;;) {
    const pick = picker.pick(record);
    const isFull = pick.kind === "upstream" && !pool.reserve(pick.upstream.key);
    if (isFull && pool.isFull) {
      record.excluded = failedBefore;
      return ALL_FULL;
    }
    if (isFull) record.excluded = [...record.excluded, pick.upstream.key];
    // Another thread may have taken the last place since the router looked.
    else if (pick.kind === "none" || router.started(pick.upstream)) {
      const hasPassedOver = record.excluded !== failedBefore;
      record.excluded = failedBefore;
      return pick.kind === "none" && hasPassedOver ? ALL_FULL : pick;
    } else pool.unreserve();
  }
}

/** Also for whoever comes while others wait for the same host: it goes behind them. */
export const ALL_FULL: Pick = { kind: "none", code: "ROUTE_ALL_FULL" };
