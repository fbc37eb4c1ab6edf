/**
 * Handles one request and its response: picks an upstream, sends the head, forwards both bodies and
 * sends error responses. Exchanges are pooled and reused across requests and connections.
 *
 * ```
 * idle ─► connecting ─► sent ─► answering ─► idle
 *  │        ▲ │  ▲        │       │
 *  └► queued┘ └──┘ next   └► again└► tunnel (after 101)
 * ```
 *
 * With buffering enabled, a `buffering` phase for the request body comes first, and a `flushing`
 * phase for the response comes last. A stored response for a slow client has the phase `sending-stored`.
 *
 * `RequestUpload` moves bytes to the machine, `ResponseForwarder` to the client, and `Tunnel` both ways
 * after a 101. They only return verdicts. This class decides on phase changes, retries and how a
 * request ends.
 */
import { type ProxyErrorCode, settingLimitText, PROXY_ERRORS } from "./errors.ts";
import type { NoPickCode, Pick } from "../upstream/types.ts";
import type { AttemptResult } from "./types.ts";
import type { UpstreamLink } from "../upstream/upstream-link.ts";
import { RequestMeter } from "../usage/request-meter.ts";
import { type AttemptFailure, clientFailure } from "./attempts/attempt-failures.ts";
import { Attempts } from "./attempts/attempts.ts";
import { Hedge } from "./attempts/hedge.ts";
import {
  findStartOverEvent,
  mustPassChangedRules,
  START_OVER_WAIT_MS,
} from "./attempts/start-over.ts";
import { commitRequest } from "./request/compose-request.ts";
import type { HeadQuote, RequestHead } from "../http/core/request-head.ts";
import type { FailedAttempt } from "../upstream/core/retry.ts";
import type { EngineParts } from "./engine-parts.ts";
import type { ExchangeClient } from "./exchange-client.ts";
import type { Window } from "../http/types.ts";
import { abortResponse, replyOfError, sendReply } from "./response/exchange-replies.ts";
import { RequestUpload } from "./request/request-upload.ts";
import { RequestRecord } from "./request/request-record.ts";
import type { QueuedRequest } from "../upstream/request-queue.ts";
import { ResponseOutput } from "./response/response-output.ts";
import { allowedSilenceMs } from "./response/response-pace.ts";
import { ResponseForwarder } from "./response/response-forwarder.ts";
import { StoredSender } from "./response/stored-sender.ts";
import { Tunnel } from "./response/tunnel.ts";
import type { ProxyError } from "../http/proxy-error.ts";
import {
  CONTINUE,
  FAIL,
  type LocalReply,
  REPLY,
  REROUTE,
  type ResponseVerdict,
  RETRY,
  type RequestVerdict,
  type StoredReply,
  WAIT,
} from "./filter.ts";
import { Pipeline, type RouteVerdict } from "./pipeline.ts";
import { type ExchangeControl, type Phase, UpstreamEvents } from "./attempts/upstream-events.ts";

/**
 * The state machine of one request. A client connection borrows an instance for the duration of the
 * request.
 */
export class Exchange implements ExchangeControl, QueuedRequest {
  /** The request's data, which is also passed to the router and the observer. */
  readonly record: RequestRecord;
  readonly parts: EngineParts;
  readonly meter: RequestMeter | undefined;
  /** The received bytes, starting at the request head. The caller sets this before `start`. */
  readonly window: Window = { bytes: NO_BYTES, start: 0, end: 0 };
  connection: UpstreamLink | null = null;
  hedge: Hedge | null = null;

  phase: Phase = "idle";
  readonly #upload: RequestUpload;
  readonly #output: ResponseOutput;
  /** Created on first use, because a TCP connection to a machine has no response. */
  #forwarder: ResponseForwarder | null = null;
  #stored: StoredSender | null = null;
  readonly #tunnel: Tunnel;
  readonly #attempts: Attempts;
  readonly #pipeline: Pipeline;
  readonly #upstream: UpstreamEvents;
  #client: ExchangeClient | null = null;
  /** Whether the client requested keep-alive. */
  #wantsPersistent = false;
  #expectsContinue = false;
  /**
   * Whether the client has half-closed. It may have disconnected or may still be waiting for the
   * response.
   */
  #hasClientEnded = false;

  constructor(parts: EngineParts) {
    this.parts = parts;
    this.record = new RequestRecord(parts.policies.fallback);
    this.meter = parts.settings.meters && new RequestMeter(parts.settings.meters, this.record);
    this.#upload = new RequestUpload(this);
    this.#pipeline = new Pipeline(this, this.#upload);
    this.#output = new ResponseOutput(this);
    this.#tunnel = new Tunnel(this, this.#upload, this.#output);
    this.#attempts = new Attempts(this, this.#upload);
    this.#upstream = new UpstreamEvents(this, {
      upload: this.#upload,
      tunnel: this.#tunnel,
      attempts: this.#attempts,
    });
  }

  get client(): ExchangeClient {
    if (this.#client === null) throw new Error("the exchange has no client");
    return this.#client;
  }

  get isPersistent(): boolean {
    const mayStay = !this.parts.isDraining && this.client.peer.isAdmitted !== false;
    return this.#wantsPersistent && this.#upload.body.isComplete && mayStay;
  }

  get canUpgrade(): boolean {
    return this.record.wantsUpgrade && this.#upload.body.isComplete;
  }

  /** Whether the entire request has been received. */
  get isRequestComplete(): boolean {
    return this.#upload.body.isComplete;
  }

  get appId(): string {
    const { route, upstream, upstreamApp } = this.record;
    return upstream === null ? this.parts.settings.router.appOf(route) : upstreamApp;
  }

  /** Whether `requestBytes` would consume bytes now. */
  get acceptsBody(): boolean {
    const phase = this.phase;
    const isOpen = phase === "sent" || phase === "answering" || phase === "buffering";
    return phase === "tunnel" || (isOpen && !this.#upload.body.isComplete);
  }

  /** Whether enough of the request body remains to justify a dedicated read buffer. */
  get isRequestStreaming(): boolean {
    return this.#upload.isStreaming;
  }

  /** A gRPC call is never buffered, because it may wait for a response before it sends more. */
  #shouldBuffer(): boolean {
    return !this.#upload.isBuffered && !this.client.isGrpc && this.#upload.bodySent === "none";
  }

  get forwarder(): ResponseForwarder {
    return this.#forwarder ?? this.#createForwarder();
  }

  rewriteHead(): void {
    this.#pipeline.rewriteHead();
  }

  releaseReceivedHead(): void {
    this.#pipeline.releaseHead();
  }

  createExchange(): Exchange {
    return new Exchange(this.parts);
  }

  silenceMs(usualMs: number): number {
    return allowedSilenceMs(this, usualMs, this.#hasClientEnded);
  }

  /** Attaches the exchange to a client until `reset`. */
  serve(client: ExchangeClient): void {
    this.#client = client;
    this.record.clientAddress = client.address;
    this.record.isHttp2 = client.isHttp2;
    this.record.isHttp3 = client.isHttp2 && client.peer.isHttp3 === true;
    this.record.isTcp = client.tcp !== undefined;
    // Requests from an edge in another region may only go to machines in this region.
    this.record.isLocal = client.peer.isEdge === true;
  }

  /**
   * Detaches the exchange from its client and releases its buffers, so that it can return to the
   * pool.
   */
  reset(): void {
    this.#client = null;
    this.record.release();
    if (this.record.status === 101) this.#tunnel.release();
    this.#upload.release();
  }

  /**
   * Starts a request whose parsed head is at `window.start`. Returns the offset up to which the
   * received bytes were consumed. The remaining bytes are body data that has to wait, or the next
   * request.
   */
  start(head: RequestHead): number {
    const { window } = this;
    const { settings } = this.parts;
    this.#begin(head);
    this.record.start(head, window.bytes, window.start);
    this.parts.deadlines.advance(this.record.startedAtMs);
    const bodyAt = window.start + head.length;
    settings.observer.turnStarted(window);
    const { copy, subrequest } = this.client;
    this.meter?.begin(!this.record.isLocal && subrequest === undefined && copy === undefined);
    const verdict = this.#pipeline.begin(head, window);
    let at = bodyAt;
    if (verdict !== CONTINUE) this.#obey(verdict);
    else if (this.#shouldBuffer()) this.#startBuffering();
    else if (this.#firstAttempt()) at = this.#sendFirst(window, bodyAt);
    this.meter?.followRoute();
    window.bytes = NO_BYTES;
    this.parts.requestSlab.poisonUncommitted();
    settings.observer.turnEnded();
    return at;
  }

  /** Responds to a head that was invalid or timed out, and reports it like any other request. */
  refuse(code: ProxyErrorCode, startedAtMs: number, quote?: HeadQuote): void {
    this.#begin(null);
    this.record.startRefused(this.parts.ids.next(), startedAtMs, quote);
    if (PROXY_ERRORS[code].status > 0) return this.#fail(code);
    this.record.errorCode = code;
    this.#finish(false);
  }

  /** Handles body bytes from the client. Returns the offset up to which they were consumed. */
  requestBytes(bytes: Buffer, start: number, end: number): number {
    const upload = this.#upload;
    if (this.phase === "tunnel") {
      this.#tunnel.fromClient(bytes, start, end);
      return end;
    }
    if (!this.acceptsBody) return start;
    const isBuffering = this.phase === "buffering";
    const stop = isBuffering
      ? upload.buffer(bytes, start, end)
      : upload.sendBody(bytes, start, end);
    if (stop < 0) {
      this.#refuseBody();
      return end;
    }
    if (upload.body.isComplete) this.#attempts.evidence.sent();
    if (isBuffering && upload.isBuffered) {
      if (this.#firstAttempt()) this.sendAgain();
    } else if (this.phase !== "answering") this.setSentDeadline();
    else this.client.setDeadline(this.silenceMs(this.record.policy.stalledBodyMs));
    return stop;
  }

  /**
   * Called when an HTTP/2 client ends a request that has a Content-Length, with or without
   * trailers.
   */
  requestTrailersKnown(): void {
    this.#upload.sendTrailers();
  }

  /**
   * Handles the client's half-close. Called again after any bytes buffered at that point have been
   * consumed.
   */
  clientEnded(): void {
    const client = this.client;
    const phase = this.phase;
    if (phase === "tunnel") return this.#tunnel.clientEnded();
    // The rest of the body may already be buffered, waiting for an upstream.
    const isTruncated = !this.isRequestComplete && !client.hasHeld;
    const isUnsent = phase === "waiting" || phase === "queued" || phase === "connecting";
    // Do not send a request whose client has already left.
    if (isTruncated || (isUnsent && client.isLeaving)) return this.leave();
    if (this.#hasClientEnded || !this.isRequestComplete) return;
    this.#hasClientEnded = true;
    if (phase === "sent") this.setSentDeadline();
    else if (phase === "answering") this.forwarder.clientEnded();
  }

  /** Aborts the request because the client connection has closed. */
  clientClosed(): void {
    if (this.phase === "idle") return;
    const wasTunnel = this.phase === "tunnel";
    if (wasTunnel) this.#attempts.abandon("answered", "answered");
    else this.#attempts.abandon("aborted", "aborted");
    if (!wasTunnel && this.record.errorCode === "") this.record.errorCode = "CLIENT_GONE";
    this.#report();
  }

  /**
   * Starts closing a tunnel because the edge is draining. An ordinary request is left to finish.
   */
  drain(): void {
    if (this.phase === "tunnel") this.#tunnel.leave();
  }

  /** Resumes the response after the client's write buffer has drained. */
  clientDrained(): void {
    if (this.phase === "tunnel") return this.#tunnel.clientDrained();
    if (this.phase === "sending-stored") {
      if (this.#stored?.resume() === true) this.#finish(this.#stored.isPersistent);
      return;
    }
    this.forwarder.clientDrained();
    this.#finishIfFlushed();
  }

  /** Handles the timeout of the current phase. */
  onDeadline(): void {
    switch (this.phase) {
      case "waiting":
        this.#failWith(this.#pipeline.request.error, "");
        break;
      case "queued":
        this.#fail(this.#attempts.lastCode ?? this.#attempts.timeoutCode);
        break;
      case "connecting":
        this.#upstream.connectTimedOut();
        break;
      case "buffering":
      case "sent":
        if (this.#hasClientEnded) this.leave();
        else this.#upstream.responseTimedOut();
        break;
      case "answering":
      case "flushing":
        this.#upstream.responseHeldUp(this.forwarder.blameTimeout());
        break;
      case "sending-stored":
        if (this.#stored?.isStalled() === true) this.#fail("CLIENT_BODY_STALLED");
        break;
      default:
        this.client.abort();
    }
  }

  /** Fails the request, in any phase, because the client's `grpc-timeout` has expired. */
  outOfTime(): void {
    this.failAttempt(clientFailure("CLIENT_DEADLINE"));
  }

  /** Treats the client as disconnected. */
  leave(): void {
    this.failAttempt(clientFailure("CLIENT_GONE"));
  }

  /** Carries out a response filter's decision about the upstream's response. */
  discardResponse(verdict: ResponseVerdict): void {
    if (verdict === RETRY) {
      const { retryCode, wasDelivered } = this.#pipeline.response;
      this.#resetResponse();
      this.#attempts.lastCode = retryCode;
      if (wasDelivered) return this.retry("lost-elsewhere", "reset-before-response");
      return this.retry("elsewhere", "no-machine-there");
    }
    // Outlier detection must see a server error even if the client gets a stored response instead.
    if (verdict === REPLY) this.record.status = this.forwarder.discardedStatus;
    this.#attempts.release(this.forwarder);
    if (verdict === REROUTE && this.#pipeline.request.isRerouted) this.record.reroutes += 1;
    this.#obey(verdict);
  }

  /**
   * Carries out a filter's decision to do something other than pass the request on (`CONTINUE`).
   */
  #obey(verdict: RequestVerdict): void {
    const { request } = this.#pipeline;
    if (verdict === REPLY && request.storedReply !== null) this.#replyStored(request.storedReply);
    else if (verdict === REPLY) this.#reply(request.localReply);
    else if (verdict === FAIL) this.#failWith(request.error, request.hint, request.errorLines);
    else if (verdict === WAIT) this.#wait();
    else this.#reroute();
  }

  #wait(): void {
    const { request } = this.#pipeline;
    const { event } = request;
    commitRequest(this.parts, this.record);
    this.phase = "waiting";
    this.client.setDeadline(request.waitMs);
    void event?.then(() => {
      if (this.phase !== "waiting" || request.event !== event) return;
      this.parts.deadlines.advance(performance.now());
      this.#dispatch(this.#pipeline.resume());
    });
  }

  #reroute(): void {
    this.record.retrySkipped = this.record.cause = this.record.errorCode = "";
    this.#upload.rewind();
    this.#resetResponse();
    this.#attempts.leaveQueue();
    this.#dispatch(this.#pipeline.reroute());
  }

  /** Continues after the request filters have run again. */
  #dispatch(verdict: RouteVerdict): void {
    if (verdict !== CONTINUE) return this.#obey(verdict);
    if (this.record.attempts === 0 && this.phase === "waiting") {
      if (this.#shouldBuffer()) {
        this.#startBuffering();
        return this.client.flushHeld();
      }
      this.parts.retryBudget.earn();
    }
    this.#attempts.reset(this.record.attempts);
    this.#attempts.begin();
    this.#nextAttempt();
  }

  failAttempt(failure: AttemptFailure, cause = this.record.cause): void {
    this.record.cause = cause;
    this.record.retrySkipped = failure.retrySkipped ?? this.record.retrySkipped;
    this.#attempts.abandon(failure.outcome, failure.result);
    if (failure.result === "bad-response" && this.hedge?.resume() === true) return;
    this.hedge?.finish();
    this.#fail(failure.code);
  }

  /** Finishes the attempt after the complete response has been received. */
  complete(): void {
    this.#upload.release();
    this.forwarder.upstreamFinished();
    this.#attempts.release(this.forwarder);
    if (this.forwarder.isFlushing) this.phase = "flushing";
    else this.#finish(this.forwarder.isClientPersistent);
  }

  #createForwarder(): ResponseForwarder {
    this.#forwarder = new ResponseForwarder(this, this.#pipeline, this.#output, {
      ended: () => this.#finishIfFlushed(),
      failed: (cause) => this.failAttempt(clientFailure("PROXY_TRANSFORM"), cause),
    });
    return this.#forwarder;
  }

  #resetResponse(): void {
    if (this.#forwarder === null) this.#output.reset();
    else this.#forwarder.reset();
  }

  #finishIfFlushed(): void {
    if (this.phase === "flushing" && !this.forwarder.isFlushing)
      this.#finish(this.forwarder.isClientPersistent);
  }

  #fail(code: ProxyErrorCode): void {
    const event = this.#upload.canResend ? findStartOverEvent(this, code) : null;
    if (event === null) this.#failWith(PROXY_ERRORS[code], "");
    else this.#startOverAfter(event, code);
  }

  #startOverAfter(event: Promise<void>, code: ProxyErrorCode): void {
    this.#attempts.leaveQueue();
    this.#upload.rewind();
    this.#obey(this.#pipeline.startOverAfter(event, START_OVER_WAIT_MS, PROXY_ERRORS[code]));
  }

  /** Sends an error response or, if a response has already begun, aborts the request. */
  #failWith(error: ProxyError, hint: string, lines: readonly string[] = []): void {
    const { record } = this;
    record.errorCode = error.code;
    record.cause ||= settingLimitText(error.code, record.policy.settings);
    if (record.status !== 0 || error.status === 0) {
      this.#report();
      return abortResponse(this, error);
    }
    if (error.closesConnection) {
      this.#wantsPersistent = false;
      this.client.retireConnection?.();
    }
    const reply = replyOfError(this, error, { hint, lines });
    const verdict = this.#pipeline.filterError(error, reply);
    if (verdict === CONTINUE) this.#reply(reply);
    else this.#obey(verdict);
  }

  #reply(reply: LocalReply): void {
    const { isPersistent } = this;
    sendReply(this, this.#pipeline.filterReply(reply));
    this.#finish(isPersistent);
  }

  #replyStored(reply: StoredReply): void {
    const sender = (this.#stored ??= new StoredSender(this));
    this.record.storedApp = reply.appId;
    this.meter?.attribute(reply.appId);
    if (this.phase !== "idle") {
      this.#attempts.leaveQueue();
      this.#resetResponse();
    }
    if (sender.start(this.#pipeline.filterStored(reply))) this.#finish(sender.isPersistent);
    else this.phase = "sending-stored";
  }

  #begin(head: RequestHead | null): void {
    this.#wantsPersistent = head?.isPersistent === true && !this.client.isLastRequest;
    this.record.wantsUpgrade = head?.minor === 1 && head.connection.isUpgrade;
    this.#expectsContinue = head?.expectsContinue === true;
    this.#hasClientEnded = false;
    this.#upload.reset(head);
    this.#attempts.reset();
    this.#resetResponse();
  }

  /** Buffers the body before picking a machine, so that a slow client does not occupy one. */
  #startBuffering(): void {
    commitRequest(this.parts, this.record);
    this.phase = "buffering";
    this.#upload.startBuffering();
    this.setSentDeadline();
    if (this.#expectsContinue) this.#upload.sendContinue();
  }

  #firstAttempt(): boolean {
    const pinned = this.record.isTcp ? this.client.tcp?.pinned : null;
    if (pinned) this.record.steering = { ...this.record.steering, ...pinned };
    this.#attempts.begin();
    this.parts.retryBudget.earn();
    return this.#attempt();
  }

  /**
   * Picks an upstream and gets a connection to it. Returns true if the connection is ready and the
   * caller must send the request.
   */
  #attempt(): boolean {
    const pick = this.#attempts.pick();
    if (pick.kind === "upstream") return this.use(pick);
    commitRequest(this.parts, this.record);
    if (this.#attempts.enterQueue(pick.code)) this.phase = "queued";
    else this.#failWithout(pick.code);
    return false;
  }

  /**
   * Tries again to pick a machine for a queued request. Returns false if the request has to keep
   * waiting.
   */
  tryAgain(): boolean {
    const pick = this.#attempts.pickQueued();
    if (pick === null) return false;
    if (pick.kind === "none") this.#failWithout(pick.code);
    else if (this.use(pick)) this.sendAgain();
    return true;
  }

  /** Fails the request because no machine is left to try. */
  #failWithout(code: NoPickCode): void {
    const { lastCode } = this.#attempts;
    if (lastCode !== null) this.record.retrySkipped = "no-other-machine";
    if (!this.#refilterRetry()) this.#fail(lastCode ?? code);
  }

  /** Passes a retry through the filters again if its access rules have changed, and returns whether it does. */
  #refilterRetry(): boolean {
    const { lastCode } = this.#attempts;
    // After a reroute, starting over would send the request to the first app again.
    if (lastCode === null || !this.#upload.canResend || this.#pipeline.request.isRerouted)
      return false;
    if (!mustPassChangedRules(this)) return false;
    this.#attempts.keepHistory();
    this.#startOverAfter(Promise.resolve(), lastCode);
    return true;
  }

  /** Starts an attempt. Returns true if its connection is ready and the caller must send the request. */
  use(pick: Extract<Pick, { kind: "upstream" }>): boolean {
    this.connection = this.#attempts.connect(pick);
    this.connection.owner = this.#upstream;
    this.phase = this.record.wasReused ? "sent" : "connecting";
    const isRetest = this.#attempts.evidence.hedgeAfterMs >= 0 && this.record.attempts === 1;
    if (isRetest && this.record.canBeHedged)
      this.hedge = new Hedge(this, this.#attempts, this.#upstream);
    return this.record.wasReused;
  }

  /**
   * Sends the request on a pooled connection. Returns the offset up to which the received bytes
   * were consumed.
   */
  #sendFirst({ bytes, end }: Window, bodyAt: number): number {
    const at = this.#upload.sendFirst(bytes, bodyAt, end);
    if (at < 0) {
      this.#refuseBody();
      return end;
    }
    this.setSentDeadline();
    return at;
  }

  /** Sends the stored part of the request, followed by any body bytes that have arrived since. */
  sendAgain(): void {
    this.#upload.sendAgain();
    this.setSentDeadline();
    if (!this.isRequestComplete) this.client.flushHeld();
  }

  /**
   * Sets the timeout for receiving the rest of the request or, once it is complete, for the
   * response head.
   */
  setSentDeadline(): void {
    const { responseHeadMs } = this.record.policy;
    const isAwaited = this.isRequestComplete || this.client.isGrpc;
    this.client.setDeadline(isAwaited ? this.silenceMs(responseHeadMs) : this.#upload.leftMs);
  }

  #refuseBody(): void {
    commitRequest(this.parts, this.record);
    this.#wantsPersistent = false;
    this.failAttempt(clientFailure(this.#upload.refusal));
  }

  /** Abandons the current attempt, and retries if that is safe. */
  retry(stage: FailedAttempt["stage"], result: AttemptResult): void {
    this.connection?.destroy();
    this.connection = null;
    const mayRetry = this.#attempts.endForRetry(stage, result);
    if (this.hedge?.resume() === true) return;
    if (!mayRetry) this.#fail(this.#attempts.lastCode ?? "UPSTREAM_RESET");
    else if (!this.#refilterRetry()) this.#nextAttempt();
  }

  #nextAttempt(): void {
    // Set the phase first, so that body bytes released by `drained` wait for the next connection.
    this.phase = "connecting";
    this.#upload.drained();
    // Resuming reads may have revealed that the client has disconnected.
    if (this.phase === "connecting" && this.#attempt()) this.sendAgain();
  }

  #finish(isPersistent: boolean): void {
    this.#report();
    this.client.exchangeDone(isPersistent);
  }

  #report(): void {
    this.hedge?.finish();
    this.hedge = null;
    this.#attempts.leaveQueue();
    this.phase = "idle";
    this.record.durationMs = this.record.elapsedMs();
    if (this.record.isTcp) this.record.closeTcp();
    this.#stored?.reset();
    this.#pipeline.finish();
    this.meter?.finish();
    this.parts.settings.observer.requestFinished(this.record);
    this.#resetResponse();
  }
}

const NO_BYTES = Buffer.alloc(0);
