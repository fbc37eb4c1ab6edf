/** Describes a candidate's load and health for `patina explain` and the dashboard. */
import { AVERAGE, HEALTH, STANDING, TIME } from "../table/cells/health-cells.ts";
import type { Candidate, CandidateView, LoadBand } from "../types.ts";
import type { PickContext } from "./pick.ts";
import { fractionOf, isDelayed, recentRequests } from "./response-estimate.ts";

interface Moment {
  readonly isHostDown: boolean;
  readonly nowMs: number;
}

export function viewOf(context: PickContext, candidate: Candidate, moment: Moment): CandidateView {
  const { cells, health } = context;
  const { nowMs } = moment;
  const at = health.find(candidate.cell, candidate.generation);
  const overflowedMs = health.time(at, TIME.overflowed);
  return {
    candidate,
    inFlight: cells.inFlight(candidate.cell),
    band: bandOf(context, candidate),
    avoidedFor: avoidanceOf(context, candidate, moment),
    recentRequests: recentRequests(health, at, nowMs),
    delayMs: isDelayed(health, at, nowMs) ? health.average(at, AVERAGE.delayMs) : 0,
    failureShare: fractionOf(health, at, AVERAGE.unsuccessful, nowMs),
    isUnreachable: cells.isUnreachable(candidate.cell),
    isShedding: nowMs < health.time(at, TIME.shedUntil),
    isInOverflow: overflowedMs > 0 && nowMs - overflowedMs < OVERFLOW_SHOWN_MS,
  };
}

function bandOf({ cells }: PickContext, { cell, softLimit, hardLimit }: Candidate): LoadBand {
  const inFlight = cells.inFlight(cell);
  if (hardLimit > 0 && inFlight >= Math.min(hardLimit, cells.limits.shareOf(cell))) return "full";
  return inFlight < softLimit ? "belowSoft" : "softToHard";
}

/** Returns why picks avoid a candidate or send it a reduced share, or "" if they do not. */
export function avoidanceOf(
  { cells, health }: PickContext,
  { cell, generation }: Pick<Candidate, "cell" | "generation">,
  { isHostDown, nowMs }: Moment,
): CandidateView["avoidedFor"] {
  if (!cells.isCurrent(cell, generation)) return "denied";
  if (cells.isAvoided(cell, nowMs)) return "connectFailed";
  if (isHostDown) return "hostDown";
  const weight = health.weight(cell, generation, nowMs);
  if (weight === 0) return "ejected";
  if (weight < 1) return "slowStart";
  const at = health.find(cell, generation);
  if (recentRequests(health, at, nowMs) === 0) return "";
  const standing = health.words[at + HEALTH.standing];
  if (standing === STANDING.slow) return "slow";
  return standing === STANDING.unsuccessful ? "unsuccessful" : "";
}

const OVERFLOW_SHOWN_MS = 3_000;
