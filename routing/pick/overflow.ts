/**
 * Decides whether a request goes to a farther candidate although a near one is below its limits. It does if
 * the best near candidate is failing, would shed the request, or has a queue that costs more than the trip.
 *
 * The decision depends on the current load of both candidates. It thus acts like a limit on concurrent
 * requests, which neither oscillates nor outlasts the spike.
 */
import { AVERAGE, type HealthCells, TIME } from "../table/cells/health-cells.ts";
import {
  FAILURE_MARGIN,
  fractionOf,
  isDelayed,
  isQueued,
  isRetestDue,
  isTimed,
  NOTICEABLE_MS,
  provenLagMs,
  queueDelayMs,
  type RetestQuery,
  wouldShed,
} from "./response-estimate.ts";
import { Choice, Shortlist } from "./shortlist.ts";

/** The reason to look for a farther candidate. */
type Pressure = "none" | "failing" | "shedding" | "queued";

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
  #near = new Choice();
  #pressure: Pressure = "none";
  #rampLoad = 0;

  constructor(health: HealthCells) {
    this.#health = health;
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
    return latencyFactor > 0 && isQueued(health, record, nowMs) ? "queued" : "none";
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
      const isBetter = this.#isBetter(far, far.record, nowMs);
      // A retest is useful only if a candidate without history would be better.
      if (!isBetter && !(isRetestDue(health, far.record, query) && this.#isBetter(far, 0, nowMs)))
        continue;
      isAnyBetter ||= isBetter;
      Object.assign(accepted.add(far.id, far.record), far).isWorse = !isBetter;
    }
    if (accepted.length === 0) return null;
    near.isWorse ||= isAnyBetter;
    if (this.#pressure !== "shedding" && isAnyBetter && isRetestDue(health, near.record, query))
      return null;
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
    if (far.load > 2 * health.average(timed, AVERAGE.load) + this.#rampLoad) return false;
    const floorMs = health.average(timed, AVERAGE.floorMs);
    const isFarDelayed = isDelayed(health, timed, nowMs);
    const farMs = isFarDelayed ? Math.max(floorMs, queueDelayMs(health, timed, far.load)) : 0;
    const marginMs = NOTICEABLE_MS + (health.average(near.record, AVERAGE.usualMs) + floorMs) / 2;
    // However long the near queue is, overflow builds no queue in a healthy region.
    if (farMs > floorMs + marginMs) return false;
    if (this.#pressure === "shedding") return true;
    const tripMs = Math.max(0, far.rttMs - near.rttMs);
    const isProven = nowMs < health.time(near.record, TIME.queuedUntil);
    if (!isProven && provenLagMs(health, near.record, timed) <= tripMs) return false;
    return queueDelayMs(health, near.record, near.load) > farMs + tripMs + marginMs;
  }
}

/** Overflow shortens a queue until it is barely measurable, so its proof remains valid for this long. */
const QUEUED_MS = 2_000;
/** A farther candidate gets twice the load that it has shown it can serve, plus this much. */
const RAMP_LOAD = { machine: 8, region: 16 };
/** Clients can cause 4xx statuses, so only about 20 in a row are a reason to try another region. */
const ALL_REJECTED = 0.93;
