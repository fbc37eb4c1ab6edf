/**
 * Decides whether a request goes to a farther candidate although a near one is below its limits. It does if
 * the best near candidate is failing, would shed the request, or has a wait that costs more than the trip.
 *
 * A wait is known in two ways. The delay of recent responses proves a long queue, and the candidate's
 * sensitivity to load predicts a short one.
 *
 * The decision depends on the current load of both candidates. It thus acts like a limit on concurrent
 * requests, which neither oscillates nor outlasts the spike.
 */
import type { Prng } from "#base/prng.ts";
import { AVERAGE, HEALTH, type HealthCells, TIME } from "../table/cells/health-cells.ts";
import { isBusy, predictedWaitMs, trialShare, typicalLatencyMs } from "./load-sensitivity.ts";
import {
  FAILURE_MARGIN,
  fractionOf,
  isDelayed,
  isQueued,
  isRetestDue,
  isSurging,
  isTimed,
  NOTICEABLE_MS,
  provenLagMs,
  queueDelayMs,
  type RetestQuery,
  SAMPLES_MIN,
  wouldShed,
} from "./response-estimate.ts";
import { Choice, Shortlist } from "./shortlist.ts";

/** The reason to look for a farther candidate. */
type Pressure = "none" | "failing" | "shedding" | "queued" | "busy";

/** The inputs of one decision. */
interface OverflowQuery {
  /** If false, only failures send the request to a farther candidate. */
  readonly mayOverflow: boolean;
  readonly nowMs: number;
}

/** Each thread needs its own instance, and uses it for one pick at a time. */
export class Overflow {
  readonly #health: HealthCells;
  readonly #accepted: Shortlist;
  readonly #random: Prng;
  #near = new Choice();
  #pressure: Pressure = "none";
  #rampLoad = 0;

  constructor(health: HealthCells, random: Prng) {
    this.#health = health;
    this.#random = random;
    this.#accepted = new Shortlist(health);
  }

  /** Starts a decision. Returns whether a farther candidate could beat `near`, the best of `list`. */
  begin(near: Choice, list: Shortlist, latencyFactor: number, query: OverflowQuery): boolean {
    this.#pressure = this.#pressureOn(near, latencyFactor, query);
    if (this.#pressure === "none") return false;
    this.#near = near;
    // One bad machine is no reason to leave a region whose other machines have spare capacity.
    for (let index = 0; near.isWorse && index < list.length; index += 1) {
      const peer = list.choices[index] as Choice;
      if (!peer.isWorse && this.#pressureOn(peer, latencyFactor, query) === "none") return false;
    }
    return true;
  }

  #pressureOn({ record, load }: Choice, latencyFactor: number, query: OverflowQuery): Pressure {
    const health = this.#health;
    const { nowMs } = query;
    if (fractionOf(health, record, AVERAGE.failures, nowMs) > FAILURE_MARGIN) return "failing";
    if (!query.mayOverflow) return "none";
    if (
      fractionOf(health, record, AVERAGE.unsuccessful, nowMs) > ALL_REJECTED &&
      !isQueued(health, record, nowMs)
    )
      return "failing";
    if (wouldShed(health, record, load, nowMs)) return "shedding";
    if (latencyFactor === 0) return "none";
    if (isQueued(health, record, nowMs)) return "queued";
    if (!isBusy(health, record, load)) return "none";
    return this.#random.next() < trialShare(health, record) ? "none" : "busy";
  }

  /** Picks one of the equally near candidates in `farther`, or returns null if none is better. */
  pick(
    farther: Shortlist,
    kind: keyof typeof RAMP_LOAD,
    latencyFactor: number,
    query: Readonly<RetestQuery>,
  ): Choice | null {
    const { nowMs } = query;
    this.#rampLoad = RAMP_LOAD[kind];
    const health = this.#health;
    const near = this.#near;
    const accepted = this.#accepted;
    let isAnyBetter = false;
    accepted.length = 0;
    for (let index = 0; index < farther.length; index += 1) {
      const far = farther.choices[index] as Choice;
      if (far.record === 0) continue;
      if (this.#pressure === "queued") this.#renewFloor(far.record, nowMs);
      const isBetter = this.#isBetter(far, far.record, nowMs);
      if (!isBetter && !this.#needsRetest(far, query)) continue;
      isAnyBetter ||= isBetter;
      const choice = Object.assign(accepted.add(far.id, far.record), far);
      choice.isWorse = !isBetter;
      choice.isAtypical = true;
    }
    if (accepted.length === 0) return null;
    near.isWorse ||= isAnyBetter;
    // A near candidate that still has requests in flight needs no other to update its delay.
    const isUntested =
      this.#pressure === "failing" || (this.#pressure === "queued" && near.load < 1);
    if (isUntested && isAnyBetter && isRetestDue(health, near.record, query)) return null;
    const far = accepted.best(latencyFactor, query);
    accepted.commit(far, nowMs);
    if (far.isWorse) return far;
    health.setTime(near.record, TIME.overflowed, nowMs);
    health.setTime(far.record, TIME.overflowed, nowMs);
    const timed = isTimed(health, far.record, nowMs) ? far.record : 0;
    if (this.#pressure === "queued" && provenLagMs(health, near.record, timed) > 0)
      health.setTime(near.record, TIME.queuedUntil, nowMs + QUEUED_MS);
    return far;
  }

  /** A retest is useful only if a candidate without history would be better. */
  #needsRetest(far: Choice, query: Readonly<RetestQuery>): boolean {
    if (this.#pressure === "busy" || !isRetestDue(this.#health, far.record, query)) return false;
    return this.#isBetter(far, 0, query.nowMs);
  }

  /** Measures the floor again when an overload begins, because a slower release may be its cause. */
  #renewFloor(far: number, nowMs: number): void {
    const health = this.#health;
    const { words, floats } = health;
    const punctualMs = health.time(this.#near.record, TIME.punctual);
    if (punctualMs <= health.time(far, TIME.floorSince) + QUEUED_MS) return;
    health.setTime(far, TIME.floorSince, nowMs);
    words[far + HEALTH.samples] = Math.min(words[far + HEALTH.samples] as number, SAMPLES_MIN);
    floats[far + AVERAGE.weight] = 0;
  }

  /** Compares `far` with the near candidate, assuming that it has the history in `record`. */
  #isBetter(far: Choice, record: number, nowMs: number): boolean {
    const health = this.#health;
    const near = this.#near;
    const lead =
      fractionOf(health, near.record, AVERAGE.unsuccessful, nowMs) -
      fractionOf(health, record, AVERAGE.unsuccessful, nowMs);
    if (this.#pressure === "failing") return lead > FAILURE_MARGIN;
    if (lead < -FAILURE_MARGIN || wouldShed(health, record, far.load, nowMs)) return false;
    const timed = isTimed(health, record, nowMs) ? record : 0;
    if (!this.#hasHeadroom(far, timed)) return false;
    if (this.#pressure === "shedding") return true;
    const floorMs = health.average(timed, AVERAGE.floorMs);
    const isFarDelayed = isDelayed(health, timed, nowMs);
    const farMs = isFarDelayed ? Math.max(floorMs, queueDelayMs(health, timed, far.load)) : 0;
    const tripMs = Math.max(0, far.rttMs - near.rttMs);
    const costMs =
      tripMs + NOTICEABLE_MS + GAIN_MIN * (typicalLatencyMs(health, near.record) + floorMs);
    const farWaitMs = Math.max(farMs, predictedWaitMs(health, record, far.load));
    const nearWaitMs = predictedWaitMs(health, near.record, near.load);
    if (far.load < near.load && nearWaitMs > farWaitMs + costMs) return true;
    if (this.#pressure === "busy") return false;
    const isProven = nowMs < health.time(near.record, TIME.queuedUntil);
    if (!isProven && provenLagMs(health, near.record, timed) <= tripMs) return false;
    return queueDelayMs(health, near.record, near.load) > farMs + costMs;
  }

  /**
   * Protects a farther region's own visitors, however long the near queue is. The allowed load is the recent
   * load, scaled by the ratio of the tolerated latency to the current one.
   */
  #hasHeadroom(far: Choice, timed: number): boolean {
    const health = this.#health;
    const usualMs = health.average(timed || this.#near.record, AVERAGE.usualMs);
    // A slower release or a few database round trips explain a floor. The rest is the overflow of other edges.
    const tripsMs = 4 * far.rttMs;
    const floorMs = Math.min(health.average(timed, AVERAGE.floorMs), usualMs + tripsMs);
    const delayMs = Math.max(floorMs, health.average(timed, AVERAGE.delayMs));
    let toleratedMs = SLOWDOWN_MAX * (usualMs + floorMs);
    // A surge explains the overload without a slower release, so only the round trips can justify a floor.
    const isSurge = isSurging(health, this.#near.record);
    if (isSurge) {
      const provenMs = floorMs - 3 * Math.sqrt(health.average(timed, AVERAGE.variance));
      const explainedMs = Math.min(SLOWDOWN_MAX * (usualMs + provenMs), usualMs + tripsMs);
      toleratedMs = Math.max(SLOWDOWN_MAX * usualMs, explainedMs);
    }
    let ratio = Math.min(2, (toleratedMs + NOTICEABLE_MS) / (usualMs + delayMs));
    // Many edges with one request each must back off too.
    if (isSurge && ratio < 1) ratio *= ratio;
    // A request that stays would fail, so shedding starts less gently.
    const rampLoad = this.#pressure === "shedding" ? 4 * this.#rampLoad : this.#rampLoad;
    const scaledLoad = (health.average(timed, AVERAGE.load) + 1) * ratio;
    return far.load + 1 <= scaledLoad + rampLoad * Math.max(0, ratio - 1);
  }
}

/** Overflow shortens a queue until it is barely measurable, so its proof remains valid for this long. */
const QUEUED_MS = 2_000;
/** Smallest expected gain that justifies overflow, as a fraction of the latency. */
const GAIN_MIN = 1 / 8;
/** Factor by which overflow may raise a farther candidate's latency. */
const SLOWDOWN_MAX = 4 / 3;
/** Scaled like the load, so that a candidate without history starts with about four requests per machine. */
const RAMP_LOAD = { machine: 9, region: 18 };
/** Clients can cause 4xx statuses, so only about 20 in a row are a reason to try another region. */
const ALL_REJECTED = 0.93;
