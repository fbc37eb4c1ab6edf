/** The state and results of one round of the sync client. */
import type { ActorId } from "../../types.ts";
import { RoundPlan } from "./needs.ts";

export interface Round {
  readonly plan: RoundPlan;
  readonly startedMs: number;
  /** All servers contacted in this round, including those whose sessions have ended. */
  readonly asked: Set<ActorId>;
  /** True if at least one server had nothing that we lack. */
  isInStep: boolean;
  /** Number of versions received. */
  received: number;
  /** Number of changesets that the store recorded. */
  applied: number;
  refused: number;
  /** Number of sessions that have ended as `withheld`. */
  withheld: number;
}

export function createRound(nowMs: number): Round {
  return {
    plan: new RoundPlan(),
    startedMs: nowMs,
    asked: new Set(),
    isInStep: false,
    received: 0,
    applied: 0,
    refused: 0,
    withheld: 0,
  };
}
