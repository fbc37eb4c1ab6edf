/**
 * Keeps a visitor from paying for a retest, which is a request that load balancing sends to a slow or failing
 * machine to learn whether it has recovered. If the retest takes longer than usual or gets a server error,
 * the request is also sent to a healthy machine. The first response with a status below 500 is used. Apps must
 * opt in with `hedge_retests`, because real GET requests have effects.
 *
 * The exchange forwards one of the two attempts, and the other is a `DetachedAttempt`. They change places if
 * the detached attempt responds first, or if the exchange's attempt fails.
 */
import { isEquallyNear } from "#routing/pick/pick.ts";
import { queueKeyOf } from "../../upstream/attempt-request.ts";
import type { Pick, Upstream } from "../../upstream/types.ts";
import type { UpstreamLink, UpstreamOwner } from "../../upstream/upstream-link.ts";
import type { AttemptResult } from "../types.ts";
import type { Attempts } from "./attempts.ts";
import { DetachedAttempt, type DetachedListener } from "./detached-attempt.ts";
import type { ExchangeControl } from "./upstream-events.ts";

type UpstreamPick = Extract<Pick, { kind: "upstream" }>;

/** An instance serves one request. */
export class Hedge implements DetachedListener {
  readonly #exchange: ExchangeControl;
  readonly #attempts: Attempts;
  readonly #owner: UpstreamOwner;
  /** Null once the second attempt has started, or can no longer start. */
  #timer: NodeJS.Timeout | null;
  /** The attempt that can still provide the response instead of the exchange's. */
  #other: DetachedAttempt | null = null;
  /** The machine that `discards` has reserved for `replaceDiscarded`. */
  #pick: UpstreamPick | null = null;

  /** Call this when the retest starts. `owner` handles the events of the exchange's link. */
  constructor(exchange: ExchangeControl, attempts: Attempts, owner: UpstreamOwner) {
    this.#exchange = exchange;
    this.#attempts = attempts;
    this.#owner = owner;
    this.#timer = setTimeout(() => this.#start(), attempts.evidence.hedgeAfterMs);
  }

  /** Returns whether the exchange must discard a response with this status, and call `replaceDiscarded`. */
  discards(status: number): boolean {
    if (status >= 500 && this.#timer !== null) this.#pick = this.#pickHealthy();
    if (status >= 500 && (this.#other !== null || this.#pick !== null)) return true;
    this.finish();
    return false;
  }

  /** Ends the attempt whose server error `discards` has rejected, and continues with the other one. */
  replaceDiscarded(): void {
    const { record, forwarder } = this.#exchange;
    const pick = this.#pick;
    this.#pick = null;
    record.status = forwarder.discardedStatus;
    this.#attempts.abandon("answered", "answered");
    record.status = 0;
    forwarder.reset();
    if (!this.resume() && pick !== null) this.#send(pick);
  }

  /** Continues with the detached attempt after the exchange's has ended. Returns false if there is none. */
  resume(): boolean {
    const other = this.#other;
    this.#other = null;
    this.finish();
    if (other === null) return false;
    const exchange = this.#exchange;
    const { record } = exchange;
    const { link, received } = other.attach(record, this.#attempts.evidence);
    record.attemptLog.resumePrevious();
    record.cause = record.retrySkipped = "";
    exchange.forwarder.reset();
    exchange.connection = link;
    exchange.phase = "sent";
    link.owner = this.#owner;
    exchange.setSentDeadline();
    if (received.length > 0) this.#owner.upstreamBytes(received, 0, received.length);
    return true;
  }

  /** Leaves the request to the exchange's current attempt. */
  finish(): void {
    if (this.#timer !== null) clearTimeout(this.#timer);
    this.#other?.dismiss();
    this.#timer = this.#other = null;
  }

  responded(): void {
    if (this.#isAwaitingHead()) this.#detach(null);
    else {
      this.#attempts.evidence.discard();
      this.#attempts.abandon("aborted", "aborted");
    }
    this.resume();
  }

  failed(result: AttemptResult, status: number): void {
    const { record } = this.#exchange;
    this.#other = null;
    record.attemptLog.endPrevious(result, status, record.elapsedMs());
  }

  #start(): void {
    // The connect timeout limits the wait for a connection.
    if (this.#exchange.phase === "connecting") return void this.#timer?.refresh();
    const pick = this.#isAwaitingHead() ? this.#pickHealthy() : null;
    if (pick === null) return;
    this.#timer = null;
    this.#exchange.parts.deadlines.advance(performance.now());
    this.#other = this.#detach(this);
    this.#send(pick);
  }

  #isAwaitingHead(): boolean {
    return this.#exchange.phase === "sent" && !this.#exchange.forwarder.hasBegun;
  }

  #detach(listener: DetachedListener | null): DetachedAttempt {
    const exchange = this.#exchange;
    const link = exchange.connection as UpstreamLink;
    exchange.connection = null;
    return new DetachedAttempt(exchange, link, this.#attempts.evidence, listener);
  }

  #send(pick: UpstreamPick): void {
    this.#exchange.record.isHedged = true;
    this.#attempts.begin();
    if (this.#exchange.use(pick)) this.#exchange.sendAgain();
  }

  /** Reserves another machine and spends retry budget. A hedge never waits, and never starts a machine. */
  #pickHealthy(): UpstreamPick | null {
    const { parts, record } = this.#exchange;
    const { policies, queue, retryBudget, settings } = parts;
    const { pool, router, sizes } = settings;
    const appId = record.upstreamApp;
    const retested = record.upstream as Upstream;
    if (sizes.attemptsMax < 2 || retryBudget.isSpent(appId)) return null;
    if (queue.has(queueKeyOf(record, router))) return null;
    const upstream = router.findHealthy(record, [...record.excluded, retested.key]);
    if (upstream === null || policies.hasNewRules(record)) return null;
    if (!record.mayOverflow && !isEquallyNear(retested.rttMs, upstream.rttMs)) return null;
    if (router.appOf(record.route) !== appId) return null;
    if (pool.reserve(upstream, appId, record.authSession) !== "reserved") return null;
    if (retryBudget.spend(appId) && router.started(upstream))
      return { kind: "upstream", upstream, reason: "hedge", appId };
    pool.unreserve();
    return null;
  }
}
