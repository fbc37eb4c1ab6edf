/**
 * Chooses among a few equally near candidates. The cost of a candidate is its load, multiplied by a penalty
 * if it is slower or less successful than the best of the others. Ties go to the least recently picked.
 */
import { AVERAGE, HEALTH, type HealthCells, STANDING, TIME } from "../table/cells/health-cells.ts";
import { measuredSlope } from "./load-sensitivity.ts";
import {
  FAILURE_MARGIN,
  fractionOf,
  hasBeenFaster,
  isDelayed,
  isRetestDue,
  isTimed,
  needsWarmUp,
  NOTICEABLE_MS,
  provenLagMs,
  queueDelayMs,
  type RetestQuery,
  scheduleRetest,
  wouldShed,
} from "./response-estimate.ts";

/** Maximum number of candidates that a pick compares, so that its cost does not grow with the app. */
export const SHORTLIST_MAX = 8;

/** A candidate on the list. The objects are reused. */
export class Choice {
  /** Identifies the candidate for the caller. */
  id = 0;
  /** Offset of the candidate's record in `HealthCells`, or 0 if it is uncounted. */
  record = 0;
  load = 0.5;
  rttMs = 0.5;
  /** The lowest turn wins a tie. */
  turn = 0.5;
  /** Whether the estimate is against the candidate, so that picking it is a retest. */
  isWorse = false;
  /** Whether the candidate is in a farther region or implausibly fast, and thus no standard for the others. */
  isAtypical = false;
}

export class Shortlist {
  readonly choices: readonly Choice[] = Array.from({ length: SHORTLIST_MAX }, () => new Choice());
  length = 0;
  /** Whether any candidate on the list has `HEALTH.isUnusual`. */
  hasUnusual = false;
  readonly #health: HealthCells;

  constructor(health: HealthCells) {
    this.#health = health;
  }

  /** Appends a candidate to a list that is not full. The caller sets its load and distance. */
  add(id: number, record: number): Choice {
    const isUnusual = this.#health.words[record + HEALTH.isUnusual] !== 0;
    this.hasUnusual = isUnusual || (this.length > 0 && this.hasUnusual);
    const choice = this.choices[this.length++] as Choice;
    choice.id = id;
    choice.record = record;
    choice.turn = this.#health.time(record, TIME.turn);
    choice.isWorse = false;
    choice.isAtypical = false;
    return choice;
  }

  /** Returns the candidate with the lowest cost, from a list that is not empty. */
  best(latencyFactor: number, query: Readonly<RetestQuery>): Choice {
    const { nowMs } = query;
    const { choices, length } = this;
    const health = this.#health;
    const fastest = latencyFactor === 0 ? -1 : this.#findStandard(nowMs);
    let fewestUnsuccessful = 1;
    for (let index = 0; index < length; index += 1) {
      const { record } = choices[index] as Choice;
      const unsuccessful = fractionOf(health, record, AVERAGE.unsuccessful, nowMs);
      fewestUnsuccessful = Math.min(fewestUnsuccessful, unsuccessful);
    }
    let best = choices[0] as Choice;
    let bestCost = Infinity;
    for (let index = 0; index < length; index += 1) {
      const choice = choices[index] as Choice;
      const { record, load } = choice;
      const unsuccessful = fractionOf(health, record, AVERAGE.unsuccessful, nowMs);
      const successRatio = (1.01 - fewestUnsuccessful) / (1.01 - unsuccessful);
      let standing: number = STANDING.equal;
      let penalty = 1;
      if (unsuccessful - fewestUnsuccessful > FAILURE_MARGIN) {
        standing = STANDING.unsuccessful;
        penalty = successRatio ** 4;
      } else if (fastest >= 0 && this.#isSlower(record, fastest, nowMs)) {
        standing = STANDING.slow;
        penalty = this.#slownessPenalty(choice, fastest, latencyFactor);
        if (needsWarmUp(health, record, fastest, nowMs)) health.setTime(record, TIME.retest, 0);
      }
      if (record !== 0 && length > 1) health.words[record + HEALTH.standing] = standing;
      choice.isWorse ||= standing !== STANDING.equal;
      if (penalty > 1 && isRetestDue(health, record, query)) penalty = 1;
      if (wouldShed(health, record, load, nowMs)) penalty *= SHEDDING_PENALTY;
      // Fast errors keep a machine's load low, which must not attract more requests.
      const cost = (1 + load * successRatio) * penalty;
      if (cost > bestCost || (cost === bestCost && choice.turn >= best.turn)) continue;
      best = choice;
      bestCost = cost;
    }
    return best;
  }

  /** Like `best`, but ignores the candidates' results. */
  leastLoaded(isDryRun = false): Choice {
    let best = this.choices[0] as Choice;
    for (let index = 1; index < this.length; index += 1) {
      const one = this.choices[index] as Choice;
      if (one.load < best.load || (one.load === best.load && one.turn < best.turn)) best = one;
    }
    return best.turn === 0 && !isDryRun ? this.#firstChoice(best) : best;
  }

  /** Records that a candidate on the list was picked. */
  commit({ record, isWorse, isAtypical, rttMs }: Choice, nowMs: number): void {
    if (record === 0) return;
    const health = this.#health;
    health.floats[record + AVERAGE.rttMs] = rttMs;
    health.words[record + HEALTH.isAtypical] = Number(isAtypical);
    let turn = nowMs;
    for (let index = 0; index < this.length; index += 1)
      turn = Math.max(turn, health.time((this.choices[index] as Choice).record, TIME.turn));
    health.setTime(record, TIME.turn, turn + TURN_STEP_MS);
    if (!isWorse) health.words[record + HEALTH.standing] = STANDING.equal;
    scheduleRetest(health, record, isWorse, nowMs);
  }

  /** Rotates the first pick among new candidates. Apps often list the same hosts in the same order. */
  #firstChoice(best: Choice): Choice {
    for (let index = 0; index < this.length; index += 1) {
      const { turn, load } = this.choices[index] as Choice;
      if (turn !== 0 || load !== best.load) return best;
    }
    if (this.length === 1) return best;
    return this.choices[this.#health.nextRotation() % this.length] as Choice;
  }

  /**
   * Returns the record of the fastest candidate, or -1. A single candidate that needs less than half of the
   * usual time may be skipping the work. It is ignored, unless its only peer is later than usual.
   */
  #findStandard(nowMs: number): number {
    const health = this.#health;
    let first: Choice | null = null;
    let second = -1;
    let timed = 0;
    for (let index = 0; index < this.length; index += 1) {
      const choice = this.choices[index] as Choice;
      const { record } = choice;
      if (!isTimed(health, record, nowMs)) continue;
      if (fractionOf(health, record, AVERAGE.unsuccessful, nowMs) > FAILURE_MARGIN) continue;
      timed += 1;
      if (first === null || isSooner(health, record, first.record)) {
        second = first?.record ?? -1;
        first = choice;
      } else if (second < 0 || isSooner(health, record, second)) second = record;
    }
    if (first === null) return -1;
    if (second < 0) return first.record;
    const halfMs = health.average(second, AVERAGE.usualMs) / 2;
    const isFast = latencyMs(health, first.record) < halfMs && latencyMs(health, second) >= halfMs;
    if (!isFast || (timed === 2 && isDelayed(health, second, nowMs))) return first.record;
    first.isAtypical = true;
    return second;
  }

  /** A candidate at the usual latency is not slow, however fast its peers are. */
  #isSlower(record: number, fastest: number, nowMs: number): boolean {
    return isDelayed(this.#health, record, nowMs) && provenLagMs(this.#health, record, fastest) > 0;
  }

  /**
   * Returns the ratio of loads at which two candidates respond equally soon. That is the ratio of their
   * latencies if the faster one has a single worker. The more spare workers it has, the larger is the ratio,
   * up to the square.
   */
  #slownessPenalty({ record, load }: Choice, fastest: number, latencyFactor: number): number {
    const health = this.#health;
    const usualMs = health.average(record, AVERAGE.usualMs);
    const delayMs = health.average(record, AVERAGE.delayMs);
    // The delay of a queue that has since drained does not count.
    const ownMs = usualMs + Math.min(delayMs, queueDelayMs(health, record, load));
    const bestMs = usualMs + Math.max(0, health.average(fastest, AVERAGE.delayMs));
    const slowdown = Math.min(latencyFactor, ownMs / Math.max(NOTICEABLE_MS, bestMs));
    // A delay that may be a queue already counts as load, and the square would overload the peers in turn.
    if (load >= 1 && hasBeenFaster(health, record)) return Math.max(1, slowdown);
    const sensitivity = Math.min(1, Math.max(1 / 2, measuredSlope(health, fastest)));
    return Math.max(1, slowdown) ** (1 / sensitivity);
  }
}

function isSooner(health: HealthCells, at: number, other: number): boolean {
  return health.average(at, AVERAGE.delayMs) < health.average(other, AVERAGE.delayMs);
}

function latencyMs(health: HealthCells, at: number): number {
  return health.average(at, AVERAGE.usualMs) + health.average(at, AVERAGE.delayMs);
}

/** Exceeds the ratio of any two machines' capacities, so that a machine with spare capacity wins. */
const SHEDDING_PENALTY = 100;
/** Orders picks that have the same timestamp. */
const TURN_STEP_MS = 0.001;
