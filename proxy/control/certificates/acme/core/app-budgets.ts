/**
 * Limits the new orders of each app, so that one app cannot use up those of the shared account.
 *
 * Each app has a token bucket on one edge, its keeper, which rendezvous hashing chooses. Other edges
 * request one order at a time from the keeper, so the limit does not grow with the number of edges.
 * A granted order is a credit, which any hostname of the app can spend on that edge. Buckets are in
 * memory, so they start full when the keeper restarts or changes. Limits per hostname use only the buckets.
 */
import { evictOldest } from "#base/bounded-map.ts";

export class AppBudgets {
  /** Time in which a bucket regains one order, or 0 if there is no limit. */
  readonly #refillMs: number;
  readonly #periodMs: number;
  /** For each app that this edge keeps, the time at which its bucket is full again. */
  readonly #fullAtMs = new Map<string, number>();
  /** The waits that recent requests received, because a repeated datagram must not count twice. */
  readonly #responses = new Map<string, number>();
  readonly #shares = new Map<string, Share>();
  #pruneAtMs = 0;

  /** `ordersMax` is the number of orders per app in a period, or 0 for no limit. */
  constructor(ordersMax: number, periodMs = PERIOD_MS) {
    this.#refillMs = ordersMax === 0 ? 0 : Math.floor(periodMs / ordersMax);
    this.#periodMs = periodMs;
  }

  /** Returns whether an app must wait for its bucket to refill. */
  isExhausted(app: string, nowMs: number): boolean {
    return nowMs < this.exhaustedUntilMs(app) && !this.hasCredit(app);
  }

  exhaustedUntilMs(app: string): number {
    return this.#shares.get(app)?.exhaustedUntilMs ?? 0;
  }

  hasCredit(app: string): boolean {
    return this.#refillMs === 0 || (this.#shares.get(app)?.credits ?? 0) > 0;
  }

  /** Spends a credit with -1, and returns one that the CA did not count with 1. */
  addCredit(app: string, change: 1 | -1, nowMs: number): void {
    if (this.#refillMs > 0) this.#shareOf(app, nowMs).credits += change;
  }

  /** Returns false if a request to the app's keeper is already in progress. */
  startRequest(app: string, nowMs: number): boolean {
    const share = this.#shareOf(app, nowMs);
    if (share.isRequesting) return false;
    share.isRequesting = true;
    return true;
  }

  /** Records the keeper's response, which is 0 for a granted order and otherwise the time to wait. */
  finishRequest(app: string, waitMs: number, nowMs: number): void {
    const share = this.#shareOf(app, nowMs);
    share.isRequesting = false;
    if (waitMs === 0) share.credits += 1;
    else share.exhaustedUntilMs = nowMs + Math.min(waitMs, PERIOD_MS);
  }

  /** Like `withdraw`, for a request from another edge. */
  respond(app: string, requestId: string, nowMs: number): number {
    const waitMs = this.#responses.get(requestId) ?? this.withdraw(app, 1, nowMs);
    this.#responses.set(requestId, waitMs);
    evictOldest(this.#responses, RESPONSES_MAX);
    return waitMs;
  }

  /** Removes orders from an app's bucket and returns 0, or returns the time until it has enough. */
  withdraw(app: string, orders: number, nowMs: number): number {
    const fullAtMs = this.#fullAfter(app, orders, nowMs);
    const waitMs = this.waitMs(app, orders, nowMs);
    if (waitMs === 0) this.#fullAtMs.set(app, fullAtMs);
    return waitMs;
  }

  /** Returns the result that `withdraw` would have, and leaves the bucket unchanged. */
  waitMs(app: string, orders: number, nowMs: number): number {
    return Math.max(Math.round(this.#fullAfter(app, orders, nowMs) - nowMs - this.#periodMs), 0);
  }

  /** Deletes the state of apps that have stopped ordering. */
  prune(nowMs: number): void {
    if (nowMs < this.#pruneAtMs) return;
    this.#pruneAtMs = nowMs + PRUNE_MS;
    for (const [app, atMs] of this.#fullAtMs) if (atMs <= nowMs) this.#fullAtMs.delete(app);
    for (const [app, { usedAtMs }] of this.#shares) {
      if (usedAtMs + PERIOD_MS < nowMs) this.#shares.delete(app);
    }
  }

  #fullAfter(app: string, orders: number, nowMs: number): number {
    const costMs = Math.min(orders * this.#refillMs, this.#periodMs);
    return Math.max(this.#fullAtMs.get(app) ?? 0, nowMs) + costMs;
  }

  #shareOf(app: string, nowMs: number): Share {
    const share = this.#shares.getOrInsertComputed(app, () => {
      return { credits: 0, isRequesting: false, exhaustedUntilMs: 0, usedAtMs: 0 };
    });
    share.usedAtMs = nowMs;
    return share;
  }
}

/** The state of one app on an edge that orders for it. */
interface Share {
  credits: number;
  isRequesting: boolean;
  exhaustedUntilMs: number;
  usedAtMs: number;
}

/** The period of Let's Encrypt's limit on new orders. */
export const PERIOD_MS = 3 * 3_600_000;
/** The beginning of the reason in the status of a hostname that waits for its app's budget. */
export const APP_LIMIT_REASON = "the app has reached the platform's limit";
const PRUNE_MS = 600_000;
const RESPONSES_MAX = 4_096;
