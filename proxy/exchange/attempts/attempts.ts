/**
 * Manages the upstream attempts of one request: picking a machine, waiting in the queue, and
 * retrying. An instance is reused along with its exchange.
 */
import type { AttemptOutcome, NoPickCode, Pick, Upstream } from "../../upstream/types.ts";
import type { AttemptResult } from "../types.ts";
import type { UpstreamLink } from "../../upstream/upstream-link.ts";
import { AttemptEvidence } from "./attempt-evidence.ts";
import { grpcStatusIn } from "../../http/core/grpc-status.ts";
import { commitRequest } from "../request/compose-request.ts";
import { wasLostBeforeGateway } from "../request/lost-request.ts";
import { ConnectBudget } from "../../upstream/core/connect-budget.ts";
import { NO_STEERING } from "#routing/pick/steering.ts";
import { isIdempotent, isSafe } from "../../http/core/methods.ts";
import { decideRetry, type FailedAttempt, type RetryDecision } from "../../upstream/core/retry.ts";
import { isSameHost } from "../../upstream/core/suspect-hosts.ts";
import type { EngineParts } from "../engine-parts.ts";
import type { ProxyErrorCode } from "../errors.ts";
import type { ExchangeContext } from "../exchange-context.ts";
import { ALL_FULL, appOf, pickUpstream } from "../../upstream/pick-upstream.ts";
import type { QueuedRequest } from "../../upstream/request-queue.ts";
import type { RequestRecord } from "../request/request-record.ts";
import type { RequestUpload } from "../request/request-upload.ts";
import { queueKeyOf } from "../../upstream/attempt-request.ts";
import type { ResponseForwarder } from "../response/response-forwarder.ts";

/**
 * The exchange (request handler) that owns these attempts. Each attempt clears its upstream
 * connection when it ends.
 */
type AttemptOwner = ExchangeContext &
  QueuedRequest & { connection: UpstreamLink | null; readonly phase: string };

export class Attempts {
  readonly evidence: AttemptEvidence;
  /** The error code of the last failed attempt, which the client gets if no retry succeeds. */
  lastCode: ProxyErrorCode | null = null;
  /** The error code to use if the request times out in the queue. */
  timeoutCode: ProxyErrorCode = "ROUTE_QUEUE_TIMEOUT";
  /**
   * Whether a connection has lost the request. Later attempts then open a new connection.
   */
  #wasRepeated = false;
  #wasMoved = false;
  /** Number of the attempt that left an unresponsive upstream which might still have responded, or 0. */
  #leftEarlyAttempt = 0;
  /** Number of the last attempt that did not wait for its host because there was another, or 0. */
  #postponedAttempt = 0;
  /** Number of times that an HTTP/2 connection was too full for the request, or a gateway declined it. */
  #bounces = 0;
  /**
   * Number of attempts made before the last reroute. They do not count towards the new route's
   * attempt limit.
   */
  #earlier = 0;
  /** Number of times that a failed machine stayed eligible because autostart may start it. */
  #spared = 0;
  /** The keys of the upstreams whose connection attempts timed out, or that the request did not wait for. */
  #timedOutKeys = NO_KEYS;
  /** Whether an upstream that timed out is being retried because no other is left. */
  #isLastResort = false;
  /** Whether the current attempt's connect timeout has been extended because the thread had paused. */
  #hasOutlastedPause = false;
  /** The excluded upstreams of a retry that is passing the filters again, or null. */
  #keptExclusions: readonly string[] | null = null;
  readonly #budget: ConnectBudget;
  /** When the request entered the queue, relative to its start. Negative if it is not queued. */
  #queuedAtMs = -1;
  /**
   * Whether the machine's concurrency limit counts the client's connection instead of this attempt.
   */
  #isBound = false;
  readonly #exchange: AttemptOwner;
  readonly #parts: EngineParts;
  readonly #record: RequestRecord;
  readonly #upload: RequestUpload;

  constructor(exchange: AttemptOwner, upload: RequestUpload) {
    const { parts, record } = exchange;
    this.#exchange = exchange;
    this.#record = record;
    this.#upload = upload;
    this.#parts = parts;
    this.evidence = new AttemptEvidence(parts.settings.router, record, upload.body);
    this.#budget = new ConnectBudget(parts.settings.times);
  }

  /** Prepares for a new request or, after `earlier` attempts, for a new route. */
  reset(earlier = 0): void {
    const kept = this.#keptExclusions;
    this.#keptExclusions = null;
    if (kept !== null && earlier > 0) {
      this.#record.excluded = kept;
      return;
    }
    this.#earlier = earlier;
    this.lastCode = null;
    this.#spared = 0;
    this.#wasRepeated = false;
    this.#wasMoved = false;
    this.#record.lostByKey = "";
    this.#leftEarlyAttempt = 0;
    this.#postponedAttempt = 0;
    this.#bounces = 0;
    this.#timedOutKeys = NO_KEYS;
    this.#isLastResort = false;
  }

  /**
   * Makes a retry continue after the request has passed the filters again, with the same excluded machines
   * and limits. A new series of attempts could deliver the request more often than a retry may.
   */
  keepHistory(): void {
    this.#keptExclusions = this.#record.excluded;
  }

  /** Resets the time budget for connecting. */
  begin(): void {
    this.#budget.reset(this.#record.reachByMs);
  }

  /**
   * Whether the response has not begun and enough time has passed for a reachable host to send a
   * TCP ACK for the request.
   */
  get #isOverdue(): boolean {
    const record = this.#record;
    const waitedMs = record.elapsedMs() - record.queueMs;
    return record.status === 0 && waitedMs >= OVERDUE_MS + (record.upstream?.rttMs ?? 0);
  }

  get #hasLeftEarly(): boolean {
    return this.#leftEarlyAttempt > 0;
  }

  /** Number of attempts that count towards `attemptsMax`, including the current one. */
  get #attemptsUsed(): number {
    return this.#record.attempts - this.#earlier - this.#bounces;
  }

  /**
   * Picks the upstream for the next attempt. The attempt counts towards that upstream's load until
   * it ends.
   */
  pick(): Pick {
    const { bindings, queue, settings } = this.#parts;
    const record = this.#record;
    const { peer } = this.#exchange.client;
    const upstream = bindings.find(peer, record);
    if (upstream !== null) {
      this.#isBound = true;
      return settings.pool.reserve(upstream, upstream.appId, record.authSession) === "reserved"
        ? { kind: "upstream", upstream, reason: "bound" }
        : ALL_FULL;
    }
    if (this.#queuedAtMs < 0 && !queue.isEmpty && queue.has(queueKeyOf(record, settings.router))) {
      return record.policy.startsMachines && settings.waker
        ? settings.waker.pickBehind(record)
        : ALL_FULL;
    }
    if (this.#exchange.phase === "idle") record.threadNowMs = record.startedAtMs;
    const pick = this.#pickOrLastResort();
    record.threadNowMs = 0;
    this.#isBound = pick.kind === "upstream" && bindings.bind(peer, record, pick.upstream);
    return pick;
  }

  /**
   * One lost SYN is enough for a connect timeout, so such upstreams are tried again if no other is left. They
   * take turns, because the edge cannot know which of them is down.
   */
  #pickOrLastResort(): Pick {
    const record = this.#record;
    const pick = pickUpstream(this.#parts.settings, record, this.#parts.policies);
    if (pick.kind === "none" && pick.code === "ROUTE_HOST_DOWN") {
      // After any other error, the first edge would not return to this region.
      this.lastCode = null;
      return pick;
    }
    if (pick.kind === "upstream" || this.#timedOutKeys.length === 0) return pick;
    if (pick.code === "ROUTE_ALL_FULL" || pick.code === "ROUTE_WAKING") return pick;
    if (this.#parts.policies.hasNewRules(record)) return pick;
    const [key, ...others] = this.#timedOutKeys;
    this.#isLastResort = true;
    this.#timedOutKeys = others;
    record.excluded = record.excluded.filter((one) => one !== key);
    return this.#pickOrLastResort();
  }

  /**
   * Returns a pooled connection to the picked upstream, or starts opening a new one.
   * `record.wasReused` shows which.
   */
  connect(pick: Extract<Pick, { kind: "upstream" }>): UpstreamLink {
    const { upstream, reason } = pick;
    const { pool, router } = this.#parts.settings;
    const record = this.#record;
    record.upstream = upstream;
    record.upstreamApp = appOf(pick, router, record);
    this.#exchange.meter?.attribute(record.upstreamApp);
    record.pickReason = reason;
    record.isDeclinable = upstream.isGateway && pick.hasAlternative === true;
    record.attempts += 1;
    record.authSession?.recordAttempt(record.route, upstream);
    // A request is lost on a dead pooled connection, whereas a failed connect can always be retried.
    const isSuspect = pool.suspectHosts.has(upstream);
    const isRetriable = !this.#upload.hasBody && isIdempotent(record.methodId);
    const pooled =
      this.#wasRepeated || isSuspect
        ? null
        : pool.take(upstream, record, isRetriable, this.#parts.deadlines.nowMs);
    record.wasReused = pooled !== null;
    // An attempt that starts as soon as the head is parsed does not need to read the clock.
    const startMs = this.#exchange.phase === "idle" ? 0 : record.elapsedMs();
    record.attemptLog.begin(
      upstream,
      record,
      startMs,
      record.trace?.beginAttempt(record.head) ?? "",
    );
    this.evidence.start(upstream, startMs);
    if (pooled !== null) {
      if (record.connectMs < 0) record.connectMs = 0;
      return pooled;
    }
    commitRequest(this.#parts, record);
    this.#startConnectTimeout(isSuspect);
    return pool.dial(upstream, record, record.upstreamApp);
  }

  /**
   * Gives the current attempt more time if its host may only be late, and returns whether it has. A request
   * that can use another host moves there instead, because the machine itself may be stuck.
   *
   * An attempt also outlasts one pause of this thread, which may not have polled the socket yet.
   */
  extendConnectTimeout(): boolean {
    const { client, connection } = this.#exchange;
    if (this.#parts.wasPaused && !this.#hasOutlastedPause) this.#hasOutlastedPause = true;
    else if (connection?.mayBeLate?.() !== true || this.#hasAlternative()) return false;
    const extraMs = this.#budget.extend(this.#parts.deadlines.nowMs);
    if (extraMs > 0) client.setDeadline(extraMs);
    return extraMs > 0;
  }

  #startConnectTimeout(isSuspect: boolean): void {
    const { sizes } = this.#parts.settings;
    const record = this.#record;
    const upstream = record.upstream as Upstream;
    const attempt = {
      rttMs: upstream.rttMs,
      // A request that has left early must still outlast a pause of the whole network.
      isLast: this.#isLastResort || (this.#hasLeftEarly && this.#attemptsUsed >= sizes.attemptsMax),
      laterCount: Math.min(this.#timedOutKeys.length, sizes.attemptsMax - this.#attemptsUsed),
      // The timeout includes a TLS handshake, which may be slow on a healthy host.
      isSuspect: isSuspect && !upstream.isTls && record.attempts === 1 && sizes.attemptsMax > 1,
    };
    this.#hasOutlastedPause = false;
    this.#exchange.client.setDeadline(this.#budget.start(this.#parts.deadlines.nowMs, attempt));
  }

  /**
   * Queues the request after a pick found no machine. Returns false if waiting would not help or
   * the queue is full.
   */
  enterQueue(code: NoPickCode): boolean {
    const { queue, settings, shedder } = this.#parts;
    const isWaking = code === "ROUTE_WAKING";
    if (!isWaking && code !== "ROUTE_ALL_FULL") return false;
    const { route, policy, reachByMs } = this.#record;
    const appId = settings.router.appOf(route);
    // An app that is overloading the thread may not queue requests, unless they are waiting for a
    // machine to start.
    if (!isWaking && shedder.sheds(appId)) return false;
    const place = {
      key: queueKeyOf(this.#record, settings.router),
      appId,
      peer: this.#exchange.client.peer,
      limit: isWaking ? settings.limits.wakingRequests : settings.limits.queuedRequests,
      share: isWaking ? undefined : policy.queueShare,
    };
    if (!queue.enter(this.#exchange, place)) return false;
    this.#queuedAtMs = this.#record.elapsedMs();
    this.timeoutCode = isWaking ? "ROUTE_WAKE_TIMEOUT" : "ROUTE_QUEUE_TIMEOUT";
    this.#exchange.client.setDeadline(
      Math.min(isWaking ? policy.wakeMs : policy.queueMs, reachByMs - this.#parts.deadlines.nowMs),
    );
    return true;
  }

  /**
   * Picks again for a queued request and removes it from the queue. Returns null if it has to keep
   * waiting.
   */
  pickQueued(): Pick | null {
    const pick = this.pick();
    if (pick.kind === "none" && (pick.code === "ROUTE_ALL_FULL" || pick.code === "ROUTE_WAKING"))
      return null;
    this.leaveQueue();
    this.begin();
    return pick;
  }

  /** Removes the request from the queue, if it is queued. */
  leaveQueue(): void {
    if (this.#queuedAtMs < 0) return;
    this.#parts.queue.leave(this.#exchange);
    this.#record.queueMs += this.#record.elapsedMs() - this.#queuedAtMs;
    this.#queuedAtMs = -1;
  }

  /** Records that the current attempt's connection was established after `connectMs`. */
  connected(connectMs: number): void {
    const record = this.#record;
    record.cause = "";
    record.connectMs = record.elapsedMs();
    record.attemptLog.connected(record.connectMs);
    this.evidence.sent();
    const { observer, pool, router } = this.#parts.settings;
    if (record.upstream?.isTls === true) observer.upstreamSecured?.();
    router.connectRtt(record.upstream as Upstream, connectMs);
    pool.suspectHosts.refute(record.upstream as Upstream, this.#parts.deadlines.nowMs);
    this.#budget.stop(this.#parts.deadlines.advance(record.startedAtMs + record.connectMs));
  }

  /** Records that the response continues as a stream or a tunnel, unless writing its head has ended it. */
  responseOpened(hasBodyBytes: boolean, isEndless: boolean): void {
    if (this.#exchange.connection !== null) this.evidence.open(hasBodyBytes, isEndless);
  }

  /** Records that the current attempt could not connect, and returns its result. */
  connectFailed(code: string): AttemptResult {
    const upstream = this.#record.upstream as Upstream;
    const isTimeout = code === "ETIMEDOUT";
    this.#record.cause = code;
    const ofMachine = isTimeout ? "UPSTREAM_CONNECT_TIMEOUT" : "UPSTREAM_CONNECT";
    this.lastCode = upstream.isGateway ? "UPSTREAM_GATEWAY" : ofMachine;
    this.#budget.stop(this.#parts.deadlines.nowMs);
    const mayConnectLater = isTimeout || this.#postponedAttempt === this.#record.attempts;
    if (mayConnectLater && !this.#isLastResort && !this.#leavesRetryToOrigin(upstream))
      this.#timedOutKeys = [...this.#timedOutKeys, upstream.key];
    if (isTimeout)
      this.#parts.settings.pool.suspectHosts.suspect(upstream, this.#parts.deadlines.nowMs);
    if (!isTimeout || !this.#budget.isShortened) {
      this.#parts.settings.router.connectFailed(upstream, code === "" ? "ECONNRESET" : code);
    }
    return isTimeout ? "connect-timeout" : "connect-failed";
  }

  /**
   * Whether a gateway reports a connect timeout instead of trying the same machine again. A dead host cannot
   * withdraw its machines, so every forwarded request would wait for the total connect timeout.
   */
  #leavesRetryToOrigin(upstream: Upstream): boolean {
    const { pool, router } = this.#parts.settings;
    const isHostSuspect = pool.suspectHosts.has(upstream) || router.isHostDown(upstream);
    return isHostSuspect && router.canOriginFailOver(this.#record);
  }

  /**
   * Decides whether the request leaves an unresponsive upstream before its connection is aborted, and spends
   * retry budget if so. The upstream may recover and process the request too, so it must be read-only. It
   * also needs two more attempts and no deadline, so that it can return if the other upstream fails.
   */
  claimEarlyRetry(): boolean {
    const record = this.#record;
    const upstream = record.upstream as Upstream;
    const { retryBudget, settings } = this.#parts;
    if (this.#hasLeftEarly || !this.#mayBeDuplicated()) return false;
    const hasTwoAttempts = this.#attemptsUsed + 2 <= settings.sizes.attemptsMax;
    if (!hasTwoAttempts || record.reachByMs < Infinity) return false;
    const hasOther = this.#hasHealthyHostBesides(upstream);
    const isLeftToOrigin = record.steering === NO_STEERING && this.#leavesRetryToOrigin(upstream);
    if (!(hasOther || isLeftToOrigin) || !retryBudget.spend(record.upstreamApp)) return false;
    if (hasOther) this.#timedOutKeys = [...this.#timedOutKeys, upstream.key];
    this.#leftEarlyAttempt = record.attempts;
    return true;
  }

  /** Returns whether the request may leave an unresponsive connection to a reachable upstream early. */
  mayReconnect(): boolean {
    const hasAttempt = this.#attemptsUsed < this.#parts.settings.sizes.attemptsMax;
    return hasAttempt && !this.#wasRepeated && this.#mayBeDuplicated();
  }

  /** See `HostDial.claimAlternative`. */
  claimAlternative(): boolean {
    if (!this.#hasAlternative()) return false;
    this.#postponedAttempt = this.#record.attempts;
    return true;
  }

  /** Returns whether a failed connect would be retried on a healthy machine of another host. */
  #hasAlternative(): boolean {
    const hasAttempt = this.#attemptsUsed < this.#parts.settings.sizes.attemptsMax;
    return hasAttempt && this.#hasHealthyHostBesides(this.#record.upstream as Upstream);
  }

  #mayBeDuplicated(): boolean {
    return isSafe(this.#record.methodId) && !this.#upload.hasBody && !this.#hasMoved();
  }

  /** Returns whether another machine, in any region, has received the request and lost it. */
  #hasMoved(): boolean {
    const { lostByKey, upstream } = this.#record;
    if (this.#wasMoved || (lostByKey !== "" && lostByKey !== upstream?.key)) return true;
    return wasLostBeforeGateway(this.#record);
  }

  #hasHealthyHostBesides(upstream: Upstream): boolean {
    const record = this.#record;
    const excluded = [...record.excluded, upstream.key];
    const other = this.#parts.settings.router.findHealthy(record, excluded);
    return other !== null && !isSameHost(upstream, other);
  }

  /** Ends a failed attempt. Returns whether the request may be retried. */
  endForRetry(stage: FailedAttempt["stage"], result: AttemptResult): boolean {
    const decision = this.#decideRetry(stage);
    this.#end(decision.kind === "again" ? "retried" : "failed", result);
    if (decision.kind === "skip") this.#record.retrySkipped = decision.reason;
    return decision.kind !== "skip";
  }

  /** Decides whether to retry a failed attempt, and excludes its upstream from later picks if necessary. */
  #decideRetry(failedAt: FailedAttempt["stage"]): RetryDecision {
    const record = this.#record;
    const upload = this.#upload;
    const { retryBudget, settings } = this.#parts;
    const isDeclined = failedAt === "elsewhere" && this.lastCode === "ROUTE_HOST_DOWN";
    // Each region declines at most once, and the request must keep an attempt with which to return.
    if (isDeclined && record.isDeclinable) this.#bounces += 1;
    const isBounce = failedAt === "connection-full" && this.#bounces < BOUNCES_MAX;
    const stage = failedAt === "connection-full" && !isBounce ? "refused" : failedAt;
    const isSilent = stage === "silent" || stage === "forgotten";
    const mayUseAnyCopy = isBounce || isSilent || stage === "refused" || stage === "elsewhere";
    const decision = decideRetry({
      stage,
      wasReused: record.wasReused,
      isIdempotent: isIdempotent(record.methodId),
      hasBody: upload.hasBody,
      // These retries may also resend a body that was kept for a reroute or for a refused HTTP/2
      // stream.
      bodySent: mayUseAnyCopy && upload.canResend ? "kept" : upload.bodySent,
      attempts: this.#attemptsUsed,
      attemptsMax: settings.sizes.attemptsMax,
      wasRetried: this.#wasRepeated,
      wasMoved: this.#hasMoved(),
      isBudgetSpent: retryBudget.isSpent(record.upstreamApp),
      isOutOfTime: this.#budget.leftMs(this.#parts.deadlines.nowMs) <= 0,
    });
    if (stage === "sent" && this.#mayBeDown(stage)) {
      settings.waker?.closedWithoutResponse(record, record.upstream as Upstream);
    }
    if (decision.kind === "skip") return decision;
    const wasSent = stage === "sent" || stage === "lost-elsewhere";
    const isMoved = wasSent && decision.kind === "exclude";
    // Another thread may have spent the rest of the retry budget since it was checked.
    if (isMoved && !retryBudget.spend(record.upstreamApp))
      return { kind: "skip", reason: "budget-spent" };
    if (isMoved) this.#wasMoved = true;
    // Pooled connections to the next upstream may be dead too, and a new connection detects that
    // sooner.
    if (isSilent || stage === "sent") this.#wasRepeated = true;
    // A request that has left early must be able to return, and a forgotten connection shows no crash.
    if (wasSent || (stage === "silent" && this.#leftEarlyAttempt !== record.attempts))
      record.lostByKey = (record.upstream as Upstream).key;
    if (isBounce) this.#bounces += 1;
    else if (decision.kind === "again") this.#wasRepeated = true;
    else record.excluded = [...record.excluded, ...this.#failedKeys(stage, record)];
    return decision;
  }

  /** Closes the upstream connection of a failed or abandoned attempt, if there is one. */
  abandon(outcome: AttemptOutcome, result: AttemptResult): void {
    const { connection } = this.#exchange;
    if (connection === null) return;
    this.#exchange.connection = null;
    if (outcome === "aborted" && this.#isOverdue) connection.suspectPath();
    connection.destroy();
    this.#end(outcome, result);
  }

  /** Ends an attempt that got a response, and pools its connection if that can serve another request. */
  release(forwarder: ResponseForwarder): void {
    const { connection } = this.#exchange;
    // An HTTP/2 stream would report its end from within `resumeUpstream`.
    if (connection !== null) connection.owner = null;
    forwarder.resumeUpstream();
    this.#exchange.connection = null;
    if (connection === null) return;
    const trailers = this.#exchange.client.isGrpc ? connection.trailers : undefined;
    if (typeof trailers === "object")
      this.#record.grpcStatus = grpcStatusIn(trailers, 0, trailers.length);
    if (forwarder.isUpstreamPersistent && this.#upload.body.isComplete && !connection.isCongested) {
      this.#parts.settings.pool.put(connection, this.#parts.deadlines.nowMs);
    } else connection.destroy();
    this.#end("answered", "answered");
  }

  /** Reports the end of an attempt to the router, the queue and the observer. */
  #end(outcome: AttemptOutcome, result: AttemptResult): void {
    const { router, observer } = this.#parts.settings;
    const upstream = this.#record.upstream as Upstream;
    const hasLeftEarly = this.#leftEarlyAttempt === this.#record.attempts;
    const endMs = this.evidence.end(outcome, result, hasLeftEarly);
    this.#record.attemptLog.end(result, this.#record.cause, endMs);
    if (!this.#isBound) router.finished(upstream, outcome);
    // Unbind the client connection from this machine, so that its next request picks a machine
    // again. Otherwise a machine ejected as unhealthy would keep its clients.
    else if (outcome === "failed" || this.#record.status >= 500)
      this.#parts.bindings.release(this.#exchange.client.peer);
    this.#parts.queue.freed();
    const isServerError = outcome === "answered" && this.#record.status >= 500;
    this.#exchange.meter?.countAttempt(upstream, outcome === "failed" || isServerError);
    observer.upstreamAttempt(upstream, result);
  }

  /** Whether the failure suggests that a machine which autostart can start is not running. */
  #mayBeDown(stage: FailedAttempt["stage"]): boolean {
    const { policy, upstream, wasReused } = this.#record;
    if (!policy.startsMachines || upstream?.isGateway !== false) return false;
    return stage === "connect" || (stage === "sent" && !wasReused);
  }

  #failedKeys(stage: FailedAttempt["stage"], record: RequestRecord): readonly string[] {
    const upstream = record.upstream as Upstream;
    // A machine that autostart may start need not be excluded from the retry. Picks avoid it anyway
    // until its host reports that it is running.
    if (this.#mayBeDown(stage) && this.#spared < SPARED_MAX) {
      this.#spared += 1;
      return [];
    }
    if (stage !== "elsewhere" && stage !== "lost-elsewhere") return [upstream.key];
    return this.#parts.settings.router.keysElsewhere(upstream, record.route, this.lastCode ?? "");
  }
}

const NO_KEYS: readonly string[] = [];
/**
 * Maximum retries of a request that full HTTP/2 connections refuse. A connection carries up to 100
 * requests and accepts at least the oldest, so 100 retries are enough.
 */
const BOUNCES_MAX = 100;
/**
 * Maximum number of failures after which a request still waits for the same machine to start. The
 * second allows for a report that the machine was running, which can arrive after it has exited.
 */
const SPARED_MAX = 2;
/** Twice the delay of a delayed ACK on Linux. */
const OVERDUE_MS = 80;
