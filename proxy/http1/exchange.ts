/**
 * One request and its response: picks an upstream, sends the head, passes bodies both ways, answers
 * errors. An exchange is used again for request after request, of any connection.
 *
 *   idle ─► connecting ─► sent ─► answering ─► idle
 *    │        ▲ │  ▲        │       │
 *    └► queued┘ └──┘ next   └► again└► tunnel (after 101)
 *
 * With buffering, `buffering` (the request body) comes first, and `flushing` (the response) last.
 *
 * Its parts carry bytes and answer with verdicts: `RequestUpload` to the machine, `ResponseRelay` to
 * the client, `Tunnel` both ways after a 101. The phase, retries and every ending are decided here.
 */
import { statusOf } from "./error-response.ts";
import { type ProxyErrorCode, settingLimitText } from "./errors.ts";
import type { AttemptOutcome, AttemptResult, NoPickCode, Pick, Upstream } from "../types.ts";
import {
  REFUSED_STREAM,
  type UpstreamLink,
  type UpstreamOwner,
} from "../upstream/upstream-link.ts";
import { type ReplayAnswer, RequestReplays } from "../replay/request-replays.ts";
import { admit } from "./admission.ts";
import { Attempts } from "./attempts.ts";
import { commitRequest } from "./compose-request.ts";
import type { Splice } from "../sockets/types.ts";
import type { HeadQuote, RequestHead } from "./core/request-head.ts";
import type { RefusalCode } from "./core/refusal.ts";
import type { FailedAttempt } from "./core/retry.ts";
import type { EngineParts } from "./engine-parts.ts";
import type { ExchangeClient, Window } from "./exchange-client.ts";
import type { ExchangeContext } from "./exchange-context.ts";
import { errorReply, grpcErrorReply } from "./exchange-replies.ts";
import { RequestUpload } from "./request-upload.ts";
import { RequestRecord } from "./request-record.ts";
import type { QueuedRequest } from "./request-queue.ts";
import type { LateSide } from "./response-pace.ts";
import { ResponseRelay, type HeadVerdict } from "./response-relay.ts";
import { Tunnel } from "./tunnel.ts";

type Phase =
  | "idle"
  | "buffering"
  | "queued"
  | "connecting"
  | "sent"
  | "answering"
  | "flushing"
  | "tunnel";

/** One request at a time; lent to the client connection that it came on. */
export class Exchange implements ExchangeContext, UpstreamOwner, QueuedRequest {
  /** Facts of the request; also the view that routers and observers see. */
  readonly record: RequestRecord;
  readonly parts: EngineParts;
  /** Where the head and what follows it were received; filled in for `start`. */
  readonly window: Window = { bytes: NO_BYTES, start: 0, end: 0 };
  connection: UpstreamLink | null = null;

  #phase: Phase = "idle";
  readonly #upload: RequestUpload;
  readonly #relay: ResponseRelay;
  readonly #tunnel: Tunnel;
  readonly #attempts: Attempts;
  readonly #replays: RequestReplays;
  #client: ExchangeClient | null = null;
  /** The client wants to keep its connection. */
  #wantsPersistent = false;
  #wantsUpgrade = false;
  /** The client closed its sending side: it may be gone, or wait for the response. */
  #hasClientEnded = false;

  constructor(parts: EngineParts) {
    this.parts = parts;
    this.record = new RequestRecord(parts.policies.of(null));
    this.#upload = new RequestUpload(this);
    this.#relay = new ResponseRelay(this);
    this.#tunnel = new Tunnel(this);
    this.#attempts = new Attempts(this, this.#upload);
    this.#replays = new RequestReplays(this, this.#upload);
  }

  get client(): ExchangeClient {
    if (this.#client === null) throw new Error("an exchange works for a client");
    return this.#client;
  }

  get isPersistent(): boolean {
    return this.#wantsPersistent && this.#upload.body.isComplete && !this.parts.isDraining;
  }

  get canUpgrade(): boolean {
    return this.#wantsUpgrade && this.#upload.body.isComplete;
  }

  /** All of the request has come. */
  get isRequestWhole(): boolean {
    return this.#upload.body.isComplete;
  }

  /** More of a long request body is to come: it is worth a buffer of its own. */
  get isRequestStreaming(): boolean {
    return this.#upload.isStreaming;
  }

  /**
   * A client that closed its sending side and is gone answers the next byte with a reset; until there
   * is one it looks like one that waits.
   */
  silenceMs(usualMs: number): number {
    const { halfClosedMs, leavingMs } = this.parts.settings.times;
    // A stream of events may have none for long; calls have a time limit of their own.
    if (this.client.isGrpc) return Math.max(usualMs, this.record.policy.tunnelIdleMs);
    if (!this.#hasClientEnded) return usualMs;
    return this.client.isLeaving ? leavingMs : halfClosedMs;
  }

  /** Works for this client until `reset`. */
  serve(client: ExchangeClient): void {
    this.#client = client;
    this.record.clientAddress = client.address;
    this.record.isHttp2 = client.isHttp2;
    // An edge of another region: its requests go to machines of this one or nowhere.
    this.record.isLocal = client.peer.isEdge === true;
  }

  /** Works for nobody, and holds on to nothing: who waits for a next request has no exchange. */
  reset(): void {
    this.#client = null;
    this.record.release();
    this.#upload.release();
  }

  /**
   * Starts with a parsed head at `window.start`. Answers how far the window was used up: what
   * follows is body that has to wait, or the next request.
   */
  start(head: RequestHead): number {
    const { window } = this;
    const { settings } = this.parts;
    this.#begin(head);
    this.record.start(head, window.bytes, window.start);
    const bodyAt = window.start + head.length;
    settings.observer.turnStarted(window);
    const answer = admit(this, head, window);
    if (answer === null) this.#replays.useCache(head.lines, window);
    let at = bodyAt;
    if (typeof answer === "string") this.#fail(answer);
    else if (answer !== null) this.#reply(answer.status, answer.bytes);
    // A call of gRPC may wait for an answer before it sends on.
    else if (!this.#upload.isBuffered && !this.client.isGrpc) this.#startBuffering(head);
    else if (this.#firstAttempt()) at = this.#sendFirst(window, bodyAt);
    window.bytes = NO_BYTES;
    settings.observer.turnEnded();
    return at;
  }

  /** A head that was refused, or did not come in time: answered and counted like a request. */
  refuse(code: ProxyErrorCode, startedAtMs: number, quote?: HeadQuote): void {
    this.#clear(null);
    this.record.startRefused(this.parts.ids.next(), startedAtMs, quote);
    if (statusOf(code) > 0) return this.#fail(code);
    this.record.errorCode = code;
    this.#finish(false);
  }

  /** Body bytes from the client; answers how far they were used up. */
  requestBytes(bytes: Buffer, start: number, end: number): number {
    const upload = this.#upload;
    if (this.#phase === "tunnel") {
      this.record.bytesIn += end - start;
      if (!upload.pass(bytes, start, end)) upload.pause();
      this.#tunnel.touch();
      return end;
    }
    const hasUpstream = this.#phase === "sent" || this.#phase === "answering";
    const isBuffering = this.#phase === "buffering";
    if (!(hasUpstream || isBuffering) || upload.body.isComplete) return start;
    const stop = isBuffering
      ? upload.buffer(bytes, start, end)
      : upload.sendBody(bytes, start, end);
    if (stop < 0) {
      this.#refuseBody();
      return end;
    }
    if (isBuffering && upload.isBuffered) {
      if (this.#firstAttempt()) this.#sendAgain();
    } else if (this.#phase !== "answering") this.#setSentDeadline();
    else this.client.setDeadline(this.silenceMs(this.record.policy.stalledBodyMs));
    return stop;
  }

  /** The client closed its sending side; said again when bytes held until then have been taken. */
  clientEnded(): void {
    const client = this.client;
    const phase = this.#phase;
    if (phase === "tunnel") return this.#tunnel.clientEnded();
    // The rest of the body may be here, waiting for an upstream.
    const isCutShort = !this.isRequestWhole && !client.hasHeld;
    const isUnsent = phase === "queued" || phase === "connecting";
    // What was not sent yet is not carried out for somebody who gave up.
    if (isCutShort || (isUnsent && client.isLeaving)) return this.#leave();
    if (this.#hasClientEnded || !this.isRequestWhole) return;
    this.#hasClientEnded = true;
    if (phase === "sent") this.#setSentDeadline();
    else if (phase === "answering") this.#relay.clientEnded();
  }

  /** The client's connection is gone. */
  clientClosed(): void {
    if (this.#phase === "idle") return;
    const wasTunnel = this.#phase === "tunnel";
    if (wasTunnel) this.#abandon("answered", "answered");
    else this.#abandon("aborted", "aborted");
    if (!wasTunnel && this.record.errorCode === "") this.record.errorCode = "CLIENT_GONE";
    this.#report();
  }

  /** The edge is draining: a tunnel is told so, a request just finishes. */
  drain(): void {
    if (this.#phase === "tunnel") this.#tunnel.leave();
  }

  /** The client took everything that was held back. */
  clientDrained(): void {
    const { output } = this.#relay;
    if (this.#phase !== "tunnel") this.#relay.clientDrained();
    else if (output.isPaused) {
      this.#tunnel.touch();
      output.resume();
    }
    if (this.#phase === "flushing" && !output.hasBuffered)
      this.#finish(this.#relay.isClientPersistent);
  }

  /** The deadline of the current step has passed. */
  onDeadline(): void {
    switch (this.#phase) {
      case "queued":
        this.#fail(this.#attempts.lastCode ?? this.#attempts.timeoutCode);
        break;
      case "connecting":
        this.#connectFailed("ETIMEDOUT");
        break;
      case "buffering":
      case "sent":
        if (this.#hasClientEnded) this.#leave();
        else this.#responseTimedOut();
        break;
      case "answering":
      case "flushing":
        this.#responseHeldUp(this.#relay.judgeLate());
        break;
      default:
        this.client.cut();
    }
  }

  /** The time that the client gives its request is over, whatever it is at. */
  outOfTime(): void {
    this.#abandon("aborted", "aborted");
    this.#fail("CLIENT_DEADLINE");
  }

  /** No response in time: the machine's fault unless we still wait for the client's body. */
  #responseTimedOut(): void {
    const isMachines = this.isRequestWhole || this.#upload.isPaused;
    if (isMachines) this.record.retrySkipped = "response-late";
    this.#abandon(isMachines ? "failed" : "aborted", isMachines ? "timeout" : "aborted");
    this.#fail(isMachines ? "UPSTREAM_RESPONSE_TIMEOUT" : "CLIENT_BODY_TIMEOUT");
  }

  /** The response was held up for too long, by whom `side` says. */
  #responseHeldUp(side: LateSide): void {
    if (side === "nobody") return;
    if (side === "client-gone") return this.#leave();
    const isClients = side === "client";
    this.#abandon(isClients ? "aborted" : "failed", isClients ? "aborted" : "timeout");
    this.#fail(isClients ? "CLIENT_BODY_STALLED" : "UPSTREAM_STALLED");
  }

  /** The client is taken for gone: nobody waits for the response. */
  #leave(): void {
    this.#abandon("aborted", "aborted");
    this.#fail("CLIENT_GONE");
  }

  // ------------------------------------------------------------ upstream's side

  upstreamConnected(connectMs: number): void {
    this.record.cause = "";
    const { router } = this.parts.settings;
    router.connectRtt(this.record.upstream as Upstream, connectMs);
    this.record.connectMs = this.record.elapsedMs();
    this.#phase = "sent";
    this.#sendAgain();
  }

  upstreamBytes(bytes: Buffer, start: number, end: number): void {
    this.parts.settings.observer.progressed(end - start);
    if (this.#phase === "answering") this.#follow(this.#relay.passBody(bytes, start, end));
    else if (this.#phase === "sent") this.#takeHeads({ bytes, start, end });
    else if (this.#phase === "tunnel") this.#passTunnel(bytes, start, end);
  }

  nextSplice(): Splice | null {
    return this.#phase === "answering" ? this.#relay.nextSplice() : null;
  }

  upstreamSpliced(length: number): void {
    this.parts.settings.observer.progressed(length);
    this.#follow(this.#relay.spliced(length));
  }

  upstreamEnded(): void {
    if (this.#phase === "answering") this.#responseEnded("");
    else if (this.#phase === "tunnel") this.client.end();
    else if (this.#phase === "sent") this.#connectionLost("");
  }

  upstreamClosed(code: string): void {
    if (this.#phase === "connecting") this.#connectFailed(code);
    else if (this.#phase === "sent") this.#connectionLost(code);
    else if (this.#phase === "answering") this.#responseEnded(code);
    else if (this.#phase === "tunnel") this.client.end();
  }

  upstreamDrained(): void {
    this.#upload.drained();
  }

  #takeHeads(window: Window): void {
    const verdict = this.#relay.takeHeads(window);
    if (verdict === "upgraded") this.#startTunnel(window);
    else this.#follow(verdict);
  }

  /** Does what the relay's verdict on the upstream's bytes comes to. */
  #follow(verdict: Exclude<HeadVerdict, "upgraded">): void {
    switch (verdict) {
      case "more":
        break;
      case "begun":
        this.#phase = "answering";
        // It is not sent again from here on.
        this.#upload.release();
        break;
      case "whole":
        this.#complete();
        break;
      case "leftover":
        this.#skipLeftover();
        break;
      case "refused":
        this.#responseRefused(this.#relay.refusal);
        break;
      case "replay":
        this.#replay(this.#relay.replay as ReplayAnswer);
        break;
      case "elsewhere":
        this.#triedElsewhere(this.#relay.codeElsewhere);
        break;
    }
  }

  #replay(answer: ReplayAnswer): void {
    this.#releaseUpstream();
    const refusal = this.#replays.follow(answer);
    if (refusal === null) this.#startOver();
    else this.#fail(refusal);
  }

  /** The request has another route. */
  #startOver(): void {
    this.record.retrySkipped = this.record.cause = "";
    this.#relay.reset();
    this.#attempts.leaveQueue();
    this.#attempts.reset(this.record.attempts);
    this.#attempts.begin();
    this.#nextAttempt();
  }

  /** A gateway has answered with an error of its own: another region may do better. */
  #triedElsewhere(code: ProxyErrorCode | null): void {
    this.#relay.reset();
    this.#attempts.lastCode = code;
    if (code === "UPSTREAM_RESET") this.#retry("lost-elsewhere", "reset-before-response");
    else this.#retry("elsewhere", "no-machine-there");
  }

  /** From here on bytes pass both ways without being looked at; `window` has the first of them. */
  #startTunnel({ bytes, start, end }: Window): void {
    this.#phase = "tunnel";
    this.#tunnel.start(this.#relay.isWebSocket);
    if (end > start) this.#passTunnel(bytes, start, end);
    if (this.parts.isClosing) this.#tunnel.leave();
    this.client.flushHeld();
  }

  #passTunnel(bytes: Buffer, start: number, end: number): void {
    if (!this.#tunnel.pass(bytes, start, end)) this.#relay.output.pause();
  }

  /** Bytes that an earlier exchange left on its connection: the answer to this one is still to come. */
  #skipLeftover(): void {
    this.parts.settings.observer.parseRefused("upstream", "STATUS_LINE");
    this.#relay.reset();
    this.record.cause = "STATUS_LINE";
    this.#attempts.lastCode = "UPSTREAM_RESPONSE";
    this.#retry("sent", "bad-response");
  }

  #responseRefused(code: RefusalCode): void {
    this.parts.settings.observer.parseRefused("upstream", code);
    this.record.cause = code;
    this.record.retrySkipped = "response-started";
    this.#abandon("failed", "bad-response");
    this.#fail("UPSTREAM_RESPONSE");
  }

  /** The upstream's stream has ended, by itself or by an error of the system. */
  #responseEnded(systemCode: string): void {
    if (systemCode === "" && this.#relay.endOfStream()) return this.#complete();
    this.record.cause = systemCode;
    this.record.retrySkipped = "response-started";
    this.#abandon("failed", "reset-mid-response");
    this.#fail("UPSTREAM_RESET");
  }

  // ------------------------------------------------------------ endings

  /** Lets go of the upstream connection of a failed or abandoned attempt. Idempotent. */
  #abandon(outcome: AttemptOutcome, result: AttemptResult): void {
    const connection = this.connection;
    if (connection === null) return;
    this.connection = null;
    connection.destroy();
    this.#attempts.end(outcome, result);
  }

  /** The machine has answered: keeps its connection if that can serve another request. */
  #releaseUpstream(): void {
    const { connection } = this;
    // A stream of HTTP/2 would report its end from within `resume`.
    if (connection !== null) connection.owner = null;
    this.#relay.output.resume();
    this.connection = null;
    if (connection === null) return;
    if (this.#relay.isUpstreamPersistent && this.isRequestWhole && !connection.isCongested) {
      this.parts.settings.pool.put(connection, this.parts.deadlines.nowMs);
    } else connection.destroy();
    this.#attempts.end("answered", "answered");
  }

  /** The response is whole. */
  #complete(): void {
    const relay = this.#relay;
    this.#upload.release();
    this.#releaseUpstream();
    if (relay.output.hasBuffered) this.#phase = "flushing";
    else this.#finish(relay.isClientPersistent);
  }

  /** Ends the request with an error: answered if no response head went out, cut off otherwise. */
  #fail(code: ProxyErrorCode): void {
    if (this.#replays.fallBack(code)) return this.#startOver();
    this.record.errorCode = code;
    this.record.cause ||= settingLimitText(code, this.record.policy.settings);
    const status = statusOf(code);
    if (this.record.status !== 0 || status === 0) {
      this.#report();
      this.client.cut();
      return;
    }
    if (this.client.isGrpc) this.#reply(200, grpcErrorReply(this, code));
    else this.#reply(status, errorReply(this, code));
  }

  /** Ends the request with a response of our own. */
  #reply(status: number, response: Buffer): void {
    const { isPersistent } = this;
    this.record.status = status;
    this.record.bytesOut += response.length;
    this.client.write(response);
    this.#finish(isPersistent);
  }

  // ------------------------------------------------------------ steps

  #begin(head: RequestHead): void {
    this.#clear(head);
    this.#wantsPersistent = head.isPersistent && !this.client.isLastRequest;
    this.#wantsUpgrade = head.connection.isUpgrade && head.minor === 1;
  }

  #clear(head: RequestHead | null): void {
    this.#wantsPersistent = false;
    this.#wantsUpgrade = false;
    this.#hasClientEnded = false;
    this.#upload.reset(head);
    this.#attempts.reset();
    this.#replays.reset();
    this.#relay.reset();
  }

  /** The body comes first, so that a slow client holds up no machine. */
  #startBuffering({ expectsContinue }: RequestHead): void {
    commitRequest(this.parts, this.record);
    this.#phase = "buffering";
    this.#setSentDeadline();
    if (expectsContinue) this.#upload.askForBody();
  }

  #firstAttempt(): boolean {
    this.#attempts.begin();
    this.parts.retryBudget.earn();
    return this.#attempt();
  }

  /** Picks and takes or dials a connection; true = it is there and nothing was sent on it yet. */
  #attempt(): boolean {
    const pick = this.#attempts.pick();
    if (pick.kind === "upstream") return this.#use(pick);
    commitRequest(this.parts, this.record);
    if (this.#attempts.enterQueue(pick.code)) this.#phase = "queued";
    else this.#failWithout(pick.code);
    return false;
  }

  /** A machine may have room for one more. */
  tryAgain(): boolean {
    const pick = this.#attempts.pickQueued();
    if (pick === null) return false;
    if (pick.kind === "none") this.#failWithout(pick.code);
    else if (this.#use(pick)) this.#sendAgain();
    return true;
  }

  /** No machine is left to try. */
  #failWithout(code: NoPickCode): void {
    if (this.#attempts.lastCode !== null) this.record.retrySkipped = "no-other-machine";
    this.#fail(this.#attempts.lastCode ?? code);
  }

  #use(pick: Extract<Pick, { kind: "upstream" }>): boolean {
    this.connection = this.#attempts.connect(pick, this.#wantsUpgrade);
    this.connection.owner = this;
    this.#phase = this.record.wasReused ? "sent" : "connecting";
    return this.record.wasReused;
  }

  /** The first write on a pooled connection; answers how far the window was used up. */
  #sendFirst({ bytes, end }: Window, bodyAt: number): number {
    const at = this.#upload.sendFirst(bytes, bodyAt, end);
    if (at < 0) {
      this.#refuseBody();
      return end;
    }
    this.#setSentDeadline();
    return at;
  }

  /** Sends what is kept of the request, then what has come of its body. */
  #sendAgain(): void {
    this.#upload.sendAgain();
    this.#setSentDeadline();
    if (!this.isRequestWhole) this.client.flushHeld();
  }

  /** The deadline while the request is on its way, or the response to it is awaited. */
  #setSentDeadline(): void {
    const { responseHeadMs } = this.record.policy;
    const isAwaited = this.isRequestWhole || this.client.isGrpc;
    this.client.setDeadline(isAwaited ? this.silenceMs(responseHeadMs) : this.#upload.leftMs);
  }

  #refuseBody(): void {
    commitRequest(this.parts, this.record);
    this.#wantsPersistent = false;
    this.#abandon("aborted", "aborted");
    this.#fail(this.#upload.refusal);
  }

  #connectFailed(code: string): void {
    const upstream = this.record.upstream as Upstream;
    const isTimeout = code === "ETIMEDOUT";
    this.record.cause = code;
    const ofMachine = isTimeout ? "UPSTREAM_CONNECT_TIMEOUT" : "UPSTREAM_CONNECT";
    this.#attempts.lastCode = upstream.isGateway ? "UPSTREAM_GATEWAY" : ofMachine;
    this.parts.settings.router.connectFailed(upstream, code === "" ? "ECONNRESET" : code);
    this.#retry("connect", isTimeout ? "connect-timeout" : "connect-failed");
  }

  /** The upstream closed before it answered. */
  #connectionLost(systemCode: string): void {
    this.record.cause = systemCode;
    this.#attempts.lastCode = "UPSTREAM_RESET";
    const sent = systemCode === REFUSED_STREAM ? "refused" : "sent";
    this.#retry(this.#relay.hasBegun ? "answering" : sent, "reset-before-response");
  }

  /** Gives up the attempt for another one, where that is safe. */
  #retry(stage: FailedAttempt["stage"], result: AttemptResult): void {
    const connection = this.connection;
    this.connection = null;
    connection?.destroy();
    const decision = this.#attempts.judge(stage);
    this.#attempts.end(decision.kind === "again" ? "retried" : "failed", result);
    if (decision.kind === "skip") {
      this.record.retrySkipped = decision.reason;
      this.#fail(this.#attempts.lastCode ?? "UPSTREAM_RESET");
      return;
    }
    this.#nextAttempt();
  }

  #nextAttempt(): void {
    // Body bytes wait for the next connection, also those that were held back.
    this.#phase = "connecting";
    this.#upload.drained();
    // That may have shown that the client is gone.
    if (this.#phase === "connecting" && this.#attempt()) this.#sendAgain();
  }

  #finish(isPersistent: boolean): void {
    this.#report();
    this.client.exchangeDone(isPersistent);
  }

  #report(): void {
    this.#attempts.leaveQueue();
    this.#phase = "idle";
    this.record.durationMs = this.record.elapsedMs();
    this.parts.settings.observer.requestFinished(this.record);
    this.#relay.reset();
  }
}

const NO_BYTES = Buffer.alloc(0);
