/** Explains each candidate's share of this edge's recent requests, for `patina explain` and the dashboard. */
import { isUsable } from "#routing/pick/explanation.ts";
import { isEquallyNear } from "#routing/pick/pick.ts";
import type { SteeredExplanation } from "../settings-view.ts";
import type { AppMachine } from "./view-schemas.ts";

type RankedView = SteeredExplanation["candidates"][number];
type Standing = Pick<AppMachine, "traffic" | "reason">;

export interface TrafficShare extends Standing {
  /** Null if none of the candidates has had a recent request. */
  readonly share: number | null;
}

/** Returns one entry for each of `candidates`, which must be in order of preference. */
export function explainShares(candidates: readonly RankedView[]): TrafficShare[] {
  const total = candidates.reduce((sum, { recentRequests }) => sum + recentRequests, 0);
  const open = candidates.filter(({ avoidedFor, band }) => isUsable(avoidedFor) && band !== "full");
  // A machine over its soft limit still comes before another region's cluster.
  const machines = open[0]?.candidate.isRegion
    ? open
    : open.filter((one) => !one.candidate.isRegion);
  const best = machines.find(({ band }) => band === "belowSoft") ?? open[0];
  return candidates.map((view) => {
    const share = total === 0 ? null : Math.round((1_000 * view.recentRequests) / total) / 1_000;
    const { traffic, reason } = standingOf(view, best);
    const hasRequests = traffic === "standby" && share !== null && share >= 0.01;
    return { traffic, reason: hasRequests ? `${reason}; ${STANDBY_SHARE}` : reason, share };
  });
}

/** `best` is the first candidate of the group that requests go to. */
function standingOf(view: RankedView, best: RankedView | undefined): Standing {
  const { avoidedFor, band, candidate } = view;
  if (!isUsable(avoidedFor)) return { traffic: "none", reason: AVOIDED[avoidedFor] };
  if (view.isUnreachable)
    return { traffic: "none", reason: "the last attempt to connect to it failed" };
  if (band === "full") return active("it is at its hard limit, and gets no more requests for now");
  if (band === "softToHard") return active("it is at or above its soft limit");
  if (best !== undefined && best.isPreferred && best.candidate.region !== candidate.region) {
    return { traffic: "standby", reason: "preferred_regions puts another region first" };
  }
  if (best !== undefined && isFarther(view, best)) {
    if (view.isInOverflow) return active("requests overflow to it from nearer machines");
    const isNearFine = best.delayMs === 0 && !best.isShedding && best.failureShare < FAILING_SHARE;
    return { traffic: "standby", reason: isNearFine ? NEARER_IS_FREE : NO_OVERFLOW };
  }
  const trouble = troubleOf(view);
  if (view.isInOverflow)
    return active(
      `${trouble ?? "it is at its capacity"}, so requests overflow to a farther region`,
    );
  return active(trouble ?? "it is healthy, and among the nearest available machines");
}

function isFarther({ candidate }: RankedView, { candidate: best }: RankedView): boolean {
  return candidate.isRegion !== best.isRegion || !isEquallyNear(best.rttMs, candidate.rttMs);
}

function troubleOf(view: RankedView): string | null {
  const { avoidedFor, delayMs, failureShare, isShedding } = view;
  if (avoidedFor === "slowStart") return "it gets a reduced share after an ejection";
  if (avoidedFor === "unsuccessful")
    return "it has more errors or unanswered requests than equally near machines";
  if (avoidedFor === "slow") return "it responds more slowly than equally near machines";
  if (failureShare >= FAILING_SHARE)
    return "many of its recent requests got an error or no response";
  if (isShedding) return "it responds with 503 when it is busy";
  return delayMs > 0 ? `it responds ${Math.round(delayMs)} ms later than usual` : null;
}

function active(reason: string): Standing {
  return { traffic: "active", reason };
}

const FAILING_SHARE = 0.3;
const NEARER_IS_FREE = "a nearer machine has spare capacity";
const NO_OVERFLOW =
  "nearer machines are late or return errors, but no request has overflowed to it recently";
const STANDBY_SHARE = "its share is from sessions, steered requests or earlier load";
const AVOIDED = {
  connectFailed: "a connection attempt failed, so it is only a last resort",
  hostDown: "its host is down, so it is only a last resort",
  ejected: "it was ejected after failed responses",
  denied: "a quarantined change has disabled it",
} as const;
