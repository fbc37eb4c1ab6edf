/**
 * Chooses among a few equally near candidates. The cost of a candidate is its load, multiplied by a penalty
 * if it is slower or less successful than the best of the others. Ties go to the least recently picked.
 */
import { AVERAGE, HEALTH, type HealthCells, STANDING, TIME } from "../table/cells/health-cells.ts";
import {
  FAILURE_MARGIN,
  fractionOf,
  isRetestDue,
  isTimed,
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
    return choice;
  }

  /** Returns the candidate with the lowest cost, from a list that is not empty. */
  best(latencyFactor: number, query: Readonly<RetestQuery>): Choice {
    const { nowMs } = query;
    const { choices, length } = this;
    const health = this.#health;
    let fastest = -1;
    let fewestUnsuccessful = 1;
    for (let index = 0; index < length; index += 1) {
      const { record } = choices[index] as Choice;
      const unsuccessful = fractionOf(health, record, AVERAGE.unsuccessful, nowMs);
      fewestUnsuccessful = Math.min(fewestUnsuccessful, unsuccessful);
      if (latencyFactor === 0 || unsuccessful > FAILURE_MARGIN) continue;
      if (!isTimed(health, record, nowMs)) continue;
      const delayMs = health.average(record, AVERAGE.delayMs);
      if (fastest < 0 || delayMs < health.average(fastest, AVERAGE.delayMs)) fastest = record;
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
        penalty = Math.min(latencyFactor, this.#slowdown(choice, fastest)) ** 2;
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
  leastLoaded(): Choice {
    let best = this.choices[0] as Choice;
    for (let index = 1; index < this.length; index += 1) {
      const one = this.choices[index] as Choice;
      if (one.load < best.load || (one.load === best.load && one.turn < best.turn)) best = one;
    }
    return best;
  }

  /** Records that a candidate on the list was picked. */
  commit({ record, isWorse, rttMs }: Choice, nowMs: number): void {
    if (record === 0) return;
    const health = this.#health;
    health.floats[record + AVERAGE.rttMs] = rttMs;
    let turn = nowMs;
    for (let index = 0; index < this.length; index += 1)
      turn = Math.max(turn, health.time((this.choices[index] as Choice).record, TIME.turn));
    health.setTime(record, TIME.turn, turn + TURN_STEP_MS);
    if (!isWorse) health.words[record + HEALTH.standing] = STANDING.equal;
    scheduleRetest(health, record, isWorse, nowMs);
  }

  #isSlower(record: number, fastest: number, nowMs: number): boolean {
    return isTimed(this.#health, record, nowMs) && provenLagMs(this.#health, record, fastest) > 0;
  }

  /** Returns the ratio of two candidates' latencies, without the delay of a queue that has since drained. */
  #slowdown({ record, load }: Choice, fastest: number): number {
    const health = this.#health;
    const usualMs = health.average(record, AVERAGE.usualMs);
    const delayMs = health.average(record, AVERAGE.delayMs);
    const ownMs = usualMs + Math.min(delayMs, queueDelayMs(health, record, load));
    const bestMs = Math.max(NOTICEABLE_MS, usualMs + health.average(fastest, AVERAGE.delayMs));
    return Math.max(1, ownMs / bestMs);
  }
}

/** Exceeds the ratio of any two machines' capacities, so that a machine with spare capacity wins. */
const SHEDDING_PENALTY = 100;
/** Orders picks that have the same timestamp. */
const TURN_STEP_MS = 0.001;
