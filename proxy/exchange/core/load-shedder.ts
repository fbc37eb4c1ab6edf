/**
 * Decides which new requests a data-plane thread rejects while its event loop lags.
 *
 * The rejected fraction rises with each late tick and falls with each punctual one, so it settles
 * where the loop just keeps up. A single long delay (garbage collection, a paused host) is not
 * treated as overload, nor is lag with few requests, because rejecting requests would not help.
 *
 * Rejections go to the busiest apps. Every app may send the same number of requests per tick,
 * chosen so that the total falls by the rejected fraction. An app below that number loses none
 * (max-min fairness).
 */

export interface OverloadRules {
  /** Event loop delay at which shedding starts. 0 disables it. */
  readonly loopDelayMs: number;
  readonly exemptPaths: readonly string[];
}

export class LoadShedder {
  /** Whether one of the last timer ticks fired late, whatever delayed the event loop. */
  isLagging = false;
  #ticksSinceLag = Infinity;
  readonly #rules: OverloadRules;
  readonly #appOf: (route: string) => string;
  #refusedPercent = 0;
  #requests = 0;
  #lateTicks = 0;
  #lateMs = 0;
  /**
   * Requests per app in the current and the previous tick. They are only counted during overload.
   */
  #countByApp = new Map<string, number>();
  #lastCountByApp = new Map<string, number>();
  /** Number of requests per tick that each app may send. */
  #allowance = Infinity;
  /** Accumulates fractions of a rejection, which spreads rejections evenly over the requests. */
  #due = 0;

  constructor(rules: OverloadRules, appOf: (route: string) => string) {
    this.#rules = rules;
    this.#appOf = appOf;
  }

  /** Returns whether some of an app's requests are being rejected. */
  sheds(appId: string): boolean {
    return this.#refusedShareOf(appId) > 0;
  }

  /**
   * Returns whether to reject a new request. Call once per request. Its route and target are only
   * read during overload.
   */
  refuses(request: { readonly route: string; readonly target: string }): boolean {
    const appId = this.count(request);
    if (appId === null) return false;
    const share = this.#refusedShareOf(appId);
    if (share === 0 || this.#isExempt(request)) return false;
    this.#due += share;
    if (this.#due < 1 - ROUNDING) return false;
    this.#due -= 1;
    return true;
  }

  /**
   * Counts a request without rejecting it, so that the lag from one app's cache hits is not attributed to
   * the other apps. Returns the request's app during overload, and otherwise null.
   */
  count(request: { readonly route: string }): string | null {
    this.#requests += 1;
    if (this.#refusedPercent === 0 && this.#lateTicks === 0) return null;
    const appId = this.#appOf(request.route);
    this.#countByApp.set(appId, (this.#countByApp.get(appId) ?? 0) + 1);
    return appId;
  }

  /** Updates the rejected fraction. `delayMs` is how late the periodic timer fired. */
  tick(delayMs: number): void {
    const { loopDelayMs } = this.#rules;
    const isLate = loopDelayMs > 0 && delayMs >= loopDelayMs && this.#requests >= REQUESTS_MIN;
    this.#requests = 0;
    this.#ticksSinceLag = loopDelayMs > 0 && delayMs >= loopDelayMs ? 0 : this.#ticksSinceLag + 1;
    this.isLagging = this.#ticksSinceLag < LATE_TICKS_MIN || this.#refusedPercent > 0;
    this.#lateTicks = isLate ? this.#lateTicks + 1 : 0;
    this.#lateMs = isLate ? this.#lateMs + delayMs : 0;
    const isLasting = this.#lateTicks >= LATE_TICKS_MIN && this.#lateMs >= LATE_MS_MIN;
    if (!isLate) this.#refusedPercent = Math.max(0, this.#refusedPercent - FALL_PERCENT);
    else if (isLasting || this.#refusedPercent > 0) {
      this.#refusedPercent = Math.min(REFUSED_PERCENT_MAX, this.#refusedPercent + RISE_PERCENT);
    }
    if (this.#countByApp.size + this.#lastCountByApp.size === 0) return;
    this.#lastCountByApp = this.#countByApp;
    this.#countByApp = new Map();
    this.#allowance = allowanceOf([...this.#lastCountByApp.values()], this.#refusedPercent / 100);
  }

  #refusedShareOf(appId: string): number {
    return Math.max(0, 1 - this.#allowance / (this.#lastCountByApp.get(appId) ?? 1));
  }

  #isExempt(request: { readonly target: string }): boolean {
    const { exemptPaths } = this.#rules;
    return (
      exemptPaths.length > 0 && exemptPaths.includes(request.target.split("?", 1)[0] as string)
    );
  }
}

/**
 * Returns the per-app request cap that reduces the total of all apps' requests by the given share.
 */
function allowanceOf(counts: number[], refusedShare: number): number {
  if (refusedShare === 0) return Infinity;
  let left = counts.reduce((sum, count) => sum + count, 0) * (1 - refusedShare);
  for (const [at, count] of counts.sort((a, b) => a - b).entries()) {
    const equalPart = left / (counts.length - at);
    if (count > equalPart) return equalPart;
    left -= count;
  }
  return Infinity;
}

const ROUNDING = 1e-9;
/** Minimum requests per tick for lag to count as overload. Fewer requests cannot be its cause. */
const REQUESTS_MIN = 100;
const LATE_TICKS_MIN = 3;
const LATE_MS_MIN = 1_000;
/**
 * The rejected percentage falls more slowly than it rises, or the loop would lag half of the time.
 */
const RISE_PERCENT = 10;
const FALL_PERCENT = 5;
/**
 * Maximum percentage of requests to reject. A rejection also costs CPU time, so a higher one would
 * not help.
 */
const REFUSED_PERCENT_MAX = 90;
