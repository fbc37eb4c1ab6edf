/**
 * Load shedding of one data-plane thread: which new requests are refused while its event loop is late.
 *
 * The refused share grows with each late tick and falls with each one in time, so it settles where the
 * loop just keeps up. One long turn (a collection, a paused machine) is no overload, and neither is a
 * late loop with few requests: refusing those would not help.
 */

export interface OverloadRules {
  /** 0 = nothing is ever refused. */
  readonly loopDelayMs: number;
  readonly exemptPaths: readonly string[];
}

export class LoadShedder {
  readonly #rules: OverloadRules;
  #refusedPercent = 0;
  /** Spreads refusals evenly over the requests. */
  #duePercent = 0;
  #requests = 0;
  #lateTicks = 0;
  #lateMs = 0;

  constructor(rules: OverloadRules) {
    this.#rules = rules;
  }

  get isShedding(): boolean {
    return this.#refusedPercent > 0;
  }

  /** Asked once for each new request; its target is read only under overload. */
  refuses(request: { readonly target: string }): boolean {
    this.#requests += 1;
    if (this.#refusedPercent === 0 || this.#isExempt(request)) return false;
    this.#duePercent += this.#refusedPercent;
    if (this.#duePercent < 100) return false;
    this.#duePercent -= 100;
    return true;
  }

  /** A regular timer has fired so much later than it was due. */
  tick(delayMs: number): void {
    const { loopDelayMs } = this.#rules;
    const isLate = loopDelayMs > 0 && delayMs >= loopDelayMs && this.#requests >= REQUESTS_MIN;
    this.#requests = 0;
    this.#lateTicks = isLate ? this.#lateTicks + 1 : 0;
    this.#lateMs = isLate ? this.#lateMs + delayMs : 0;
    const isLasting = this.#lateTicks >= LATE_TICKS_MIN && this.#lateMs >= LATE_MS_MIN;
    if (!isLate) this.#refusedPercent = Math.max(0, this.#refusedPercent - FALL_PERCENT);
    else if (isLasting || this.isShedding) {
      this.#refusedPercent = Math.min(REFUSED_PERCENT_MAX, this.#refusedPercent + RISE_PERCENT);
    }
  }

  #isExempt(request: { readonly target: string }): boolean {
    const { exemptPaths } = this.#rules;
    return (
      exemptPaths.length > 0 && exemptPaths.includes(request.target.split("?", 1)[0] as string)
    );
  }
}

/** Between two ticks; fewer cannot be why a loop is late. */
const REQUESTS_MIN = 100;
const LATE_TICKS_MIN = 3;
const LATE_MS_MIN = 1_000;
/** It falls more slowly than it rises, or the loop would be late half of the time. */
const RISE_PERCENT = 10;
const FALL_PERCENT = 5;
/** A refusal has its cost, too: beyond this, nothing is gained. */
const REFUSED_PERCENT_MAX = 90;
