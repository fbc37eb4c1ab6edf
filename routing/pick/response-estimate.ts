/**
 * Estimates how soon a candidate would respond, from the averages of `response-recorder.ts`. `at` is the
 * offset of the candidate's record in `HealthCells`.
 *
 * A difference counts only if chance cannot explain it. Equal machines therefore have equal estimates, and
 * their load alone decides between them.
 */
import { AVERAGE, HEALTH, type HealthCells, TIME } from "../table/cells/health-cells.ts";

/** Averages that have not been updated for this long are discarded. */
export const STALE_MS = 30_000;
/** Number of timed responses from which a delay is known. */
export const SAMPLES_MIN = 3;
/** Number of timed responses after which a machine is no longer cold. */
export const WARM_SAMPLES = 256;
/** Visitors do not notice a smaller difference in latency, whatever the ratio. */
export const NOTICEABLE_MS = 10;
/** Smallest difference in the fraction of failures that counts. Five failures in a row exceed it. */
export const FAILURE_MARGIN = 0.45;

export function isTimed(health: HealthCells, at: number, nowMs: number): boolean {
  const samples = health.words[at + HEALTH.samples] as number;
  return samples >= SAMPLES_MIN && nowMs - health.time(at, TIME.timed) < STALE_MS;
}

/** Returns whether the candidate's responses are later than usual. */
export function isDelayed(health: HealthCells, at: number, nowMs: number): boolean {
  if (health.average(at, AVERAGE.delayMs) <= NOTICEABLE_MS) return false;
  return isTimed(health, at, nowMs) && provenLagMs(health, at, 0) > 0;
}

/** Returns whether the candidate is delayed, or was until overflow shortened its queue. */
export function isQueued(health: HealthCells, at: number, nowMs: number): boolean {
  return nowMs < health.time(at, TIME.queuedUntil) || isDelayed(health, at, nowMs);
}

/**
 * Returns the time by which a candidate is later than `other`, less three standard errors and less the
 * difference that is not noticeable. An `other` of 0 stands for a machine with the usual latency.
 */
export function provenLagMs(health: HealthCells, at: number, other: number): number {
  const variance = health.average(at, AVERAGE.variance) + health.average(other, AVERAGE.variance);
  const lagMs = health.average(at, AVERAGE.delayMs) - health.average(other, AVERAGE.delayMs);
  return lagMs - NOTICEABLE_MS - 3 * Math.sqrt(variance);
}

/**
 * Returns the delay of a request that meets `load` others, if the candidate is saturated. Its throughput is
 * then constant, so latency is proportional to load (Little's law). The result follows the load immediately,
 * whereas a measured delay arrives too late to steer by.
 */
export function queueDelayMs(health: HealthCells, at: number, load: number): number {
  const usualMs = health.average(at, AVERAGE.usualMs);
  const latencyMs = usualMs + health.average(at, AVERAGE.delayMs);
  return (latencyMs * (load + 1)) / (health.average(at, AVERAGE.load) + 1) - usualMs;
}

/** Returns `AVERAGE.unsuccessful` or `AVERAGE.failures`, or 0 if it is stale. */
export function fractionOf(health: HealthCells, at: number, field: number, nowMs: number): number {
  return nowMs - health.time(at, TIME.reported) < STALE_MS ? health.average(at, field) : 0;
}

/** Returns whether the candidate has recently shed a request at this load or a lower one. */
export function wouldShed(health: HealthCells, at: number, load: number, nowMs: number): boolean {
  return nowMs < health.time(at, TIME.shedUntil) && load >= health.average(at, AVERAGE.shedLoad);
}

/** Updates `HEALTH.isUnusual`. If one candidate has a proven lag behind another, one of them is unusual. */
export function classify(health: HealthCells, at: number, nowMs: number): void {
  const chanceMs = NOTICEABLE_MS / 2 + 2 * Math.sqrt(health.average(at, AVERAGE.variance));
  const isUnusual =
    Math.abs(health.average(at, AVERAGE.delayMs)) > chanceMs ||
    health.average(at, AVERAGE.unsuccessful) > 0 ||
    nowMs < Math.max(health.time(at, TIME.queuedUntil), health.time(at, TIME.shedUntil));
  health.words[at + HEALTH.isUnusual] = Number(isUnusual);
}

/** The inputs of a pick that decide whether it may be a retest. */
export interface RetestQuery {
  nowMs: number;
  /** The request. Only the rare picks that consider a retest evaluate its property. */
  traits: RetestTraits;
}

export interface RetestTraits {
  /** Whether the request leaves retests to requests that can be hedged. */
  readonly defersRetest?: boolean;
  /** Whether the pick is a prediction, which takes no turn, no retest and no place among the waiting requests. */
  readonly isDryRun?: boolean;
}

/**
 * Returns whether an avoided candidate needs this request, without which its estimate could not improve. A
 * request that cannot be hedged is used only if the app has recently had no other kind.
 */
export function isRetestDue(
  health: HealthCells,
  at: number,
  { nowMs, traits }: Readonly<RetestQuery>,
): boolean {
  if (traits.isDryRun === true) return false;
  if (traits.defersRetest !== true) health.setTime(at, TIME.deferredUntil, nowMs + RETEST_MAX_MS);
  else if (nowMs < health.time(at, TIME.deferredUntil)) return false;
  return nowMs >= health.time(at, TIME.retest);
}

/** Schedules the next retest of a picked candidate. The interval doubles while it remains worse. */
export function scheduleRetest(
  health: HealthCells,
  at: number,
  isWorse: boolean,
  nowMs: number,
): void {
  let gapMs = RETEST_MIN_MS;
  if (isWorse) {
    const dueMs = health.time(at, TIME.retest);
    if (nowMs >= dueMs) health.setTime(at, TIME.retested, nowMs);
    const factor = dueMs > 0 && nowMs >= dueMs ? 2 : 1;
    gapMs = Math.min(
      RETEST_MAX_MS,
      Math.max(gapMs, health.average(at, AVERAGE.retestGapMs) * factor),
    );
  }
  health.floats[at + AVERAGE.retestGapMs] = gapMs;
  health.setTime(at, TIME.retest, nowMs + gapMs);
}

/**
 * Returns whether a slow candidate may only be cold, and lacks the requests that would fill its caches. It is
 * cold if it has served few requests and has never been much faster than now.
 */
export function needsWarmUp(health: HealthCells, at: number, peer: number, nowMs: number): boolean {
  if ((health.words[at + HEALTH.samples] as number) >= WARM_SAMPLES) return false;
  if (hasBeenFaster(health, at)) return false;
  return (
    recentRequests(health, at, nowMs) + 1 < recentRequests(health, peer, nowMs) * WARM_UP_SHARE
  );
}

/** Returns whether the candidate has had less than half of its current delay. */
export function hasBeenFaster(health: HealthCells, at: number): boolean {
  return health.average(at, AVERAGE.floorMs) < health.average(at, AVERAGE.delayMs) / 2;
}

/** Returns the approximate number of requests that the candidate has received in the last five seconds. */
export function recentRequests(health: HealthCells, at: number, nowMs: number): number {
  const ageMs = Math.max(0, nowMs - health.time(at, TIME.sent));
  return ageMs > STALE_MS ? 0 : health.average(at, AVERAGE.requests) * Math.exp(-ageMs / RECENT_MS);
}

/** Returns whether the candidate receives more than twice as many requests as before it had a queue. */
export function isSurging(health: HealthCells, at: number): boolean {
  return health.average(at, AVERAGE.requests) > 2 * (health.average(at, AVERAGE.usualRequests) + 1);
}

/** Applies the decay of the recent requests, and updates their usual number. */
export function decayRequests(health: HealthCells, at: number, nowMs: number): void {
  const requests = recentRequests(health, at, nowMs);
  const usual = health.average(at, AVERAGE.usualRequests);
  const rate = Math.min(1, (nowMs - health.time(at, TIME.sent)) / (2 * RECENT_MS));
  if (!isQueued(health, at, nowMs))
    health.floats[at + AVERAGE.usualRequests] = usual + (requests - usual) * rate;
  health.floats[at + AVERAGE.requests] = requests;
  health.setTime(at, TIME.sent, nowMs);
}

/** A cold machine's requests, relative to a healthy peer's. They are retests, so most can be hedged. */
const WARM_UP_SHARE = 1 / 10;
const RETEST_MIN_MS = 500;
const RETEST_MAX_MS = 10_000;
const RECENT_MS = 5_000;
