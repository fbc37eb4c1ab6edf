/** Handles the events of an exchange's upstream connection, and decides what each means for the attempt. */
import {
  type AttemptFailure,
  clientFailure,
  MACHINE_FAILURE,
  stageOf,
} from "./attempt-failures.ts";
import type { RefusalCode } from "../../http/core/refusal.ts";
import type { Window } from "../../http/types.ts";
import { NO_BYTES } from "../../sockets/first-bytes.ts";
import type { Splice } from "../../sockets/types.ts";
import type { FailedAttempt } from "../../upstream/core/retry.ts";
import type { Pick } from "../../upstream/types.ts";
import {
  CLOSE_CAUSE,
  type UpstreamLink,
  type UpstreamOwner,
} from "../../upstream/upstream-link.ts";
import type { Attempts } from "./attempts.ts";
import type { ProxyErrorCode } from "../errors.ts";
import type { ExchangeContext } from "../exchange-context.ts";
import type { ResponseVerdict } from "../filter.ts";
import type { RequestUpload } from "../request/request-upload.ts";
import type { TimeoutCause } from "../response/response-pace.ts";
import type { HeadVerdict, ResponseForwarder } from "../response/response-forwarder.ts";
import type { Tunnel } from "../response/tunnel.ts";
import type { AttemptResult } from "../types.ts";

export type Phase =
  | "idle"
  | "waiting"
  | "buffering"
  | "queued"
  | "connecting"
  | "sent"
  | "answering"
  | "flushing"
  | "sending-stored"
  | "tunnel";

/** The steps of an exchange that an upstream event can lead to. */
export interface ExchangeControl extends ExchangeContext {
  phase: Phase;
  connection: UpstreamLink | null;
  readonly isRequestComplete: boolean;
  readonly forwarder: ResponseForwarder;
  releaseReceivedHead(): void;
  use(pick: Extract<Pick, { kind: "upstream" }>): boolean;
  sendAgain(): void;
  setSentDeadline(): void;
  retry(stage: FailedAttempt["stage"], result: AttemptResult): void;
  discardResponse(verdict: ResponseVerdict): void;
  complete(): void;
  failAttempt(failure: AttemptFailure, cause?: string): void;
  outOfTime(): void;
  leave(): void;
}

interface Parts {
  readonly upload: RequestUpload;
  readonly tunnel: Tunnel;
  readonly attempts: Attempts;
}

/** There is one instance per exchange. */
export class UpstreamEvents implements UpstreamOwner {
  readonly #exchange: ExchangeControl;
  readonly #upload: RequestUpload;
  readonly #tunnel: Tunnel;
  readonly #attempts: Attempts;
  /** The last connection whose host has announced a stop. It may become a tunnel only afterwards. */
  #stoppingConnection: UpstreamLink | null = null;

  constructor(exchange: ExchangeControl, { upload, tunnel, attempts }: Parts) {
    this.#exchange = exchange;
    this.#upload = upload;
    this.#tunnel = tunnel;
    this.#attempts = attempts;
  }

  get appId(): string {
    return this.#exchange.appId;
  }

  get isAwaitingResponse(): boolean {
    return this.#exchange.phase === "sent";
  }

  claimAlternative(): boolean {
    return this.#attempts.claimAlternative();
  }

  upstreamConnected(connectMs: number): void {
    const { record, parts } = this.#exchange;
    // A retransmitted SYN can reach the next owner of the address of a machine that has left service.
    const isLate = connectMs >= SYN_RETRANSMIT_MS;
    if (isLate && record.upstream !== null && parts.settings.router.isGone(record.upstream))
      return this.connectFailed("ECANCELED");
    this.#attempts.connected(connectMs);
    if (record.isTcp && record.upstream?.isGateway === false) {
      record.status = 101;
      record.firstByteMs = record.connectMs;
      return this.#startTunnel({ bytes: NO_BYTES, start: 0, end: 0 });
    }
    this.#exchange.phase = "sent";
    this.#exchange.sendAgain();
  }

  upstreamBytes(bytes: Buffer, start: number, end: number): void {
    this.#exchange.parts.settings.observer.progressed(end - start);
    this.#attempts.evidence.receivedBody();
    if (this.#exchange.phase === "answering")
      this.#follow(this.#exchange.forwarder.passBody(bytes, start, end));
    else if (this.#exchange.phase === "sent") this.#takeHeads({ bytes, start, end });
    else if (this.#exchange.phase === "tunnel") this.#tunnel.fromMachine(bytes, start, end);
  }

  nextSplice(): Splice | null {
    return this.#exchange.phase === "answering" ? this.#exchange.forwarder.nextSplice() : null;
  }

  upstreamSpliced(length: number): void {
    this.#exchange.parts.settings.observer.progressed(length);
    this.#attempts.evidence.receivedBody();
    this.#follow(this.#exchange.forwarder.spliced(length));
  }

  upstreamUnreachable(): void {
    if (!this.isAwaitingResponse || this.#exchange.forwarder.hasBegun) return;
    if (!this.#attempts.claimEarlyRetry()) return;
    // Only a gateway responds with this code. After a reset, the first edge would need retry budget too.
    this.#connectionLost(CLOSE_CAUSE.silent, "UPSTREAM_CONNECT_TIMEOUT");
  }

  upstreamForgotten(): void {
    if (!this.isAwaitingResponse || this.#exchange.forwarder.hasBegun) return;
    if (this.#attempts.mayReconnect()) this.#connectionLost(CLOSE_CAUSE.forgotten);
  }

  /** The upstream's host is stopping. It cannot know which of its streams will never end, so the edge ends them. */
  relayDraining(): void {
    const exchange = this.#exchange;
    const { connection } = exchange;
    this.#stoppingConnection = connection;
    if (exchange.phase === "tunnel") this.#tunnel.leave();
    const endIfEndless = (): void => {
      if (exchange.connection !== connection) return;
      const { phase } = exchange;
      if (phase === "tunnel" || (phase === "answering" && exchange.forwarder.isEndless))
        exchange.failAttempt(MACHINE_FAILURE.tcpReset, "RELAY_CLOSED");
    };
    setTimeout(endIfEndless, ENDLESS_GRACE_MS).unref();
  }

  upstreamEnded(): void {
    if (this.#exchange.phase === "answering") this.#responseEnded("");
    else if (this.#exchange.phase === "tunnel") this.#exchange.client.end();
    else if (this.#exchange.phase === "sent") this.#connectionLost("");
  }

  upstreamClosed(code: string): void {
    const phase = this.#exchange.phase;
    if (phase === "connecting") this.connectFailed(code);
    else if (phase === "tunnel") this.#tunnelClosed(code);
    else if (phase !== "sent" && phase !== "answering") return;
    // A gRPC server enforces the same deadline, and its reset can arrive before the edge's timer
    // notices the expiry.
    else if (performance.now() >= this.#exchange.client.expiresAtMs) this.#exchange.outOfTime();
    else if (code === CLOSE_CAUSE.malformed) this.#responseRefused("HTTP2_SYNTAX");
    else if (code === CLOSE_CAUSE.responseHeadTooLarge) this.#responseRefused("HEAD_TOO_LARGE");
    else if (code === CLOSE_CAUSE.headTooLarge)
      this.#exchange.failAttempt(clientFailure("HEAD_TOO_LARGE"), code);
    else if (phase === "sent") this.#connectionLost(code);
    else this.#responseEnded(this.#lacksOnlyEnd() ? "" : code);
  }

  upstreamDrained(): void {
    this.#upload.drained();
  }

  connectTimedOut(): void {
    if (!this.#attempts.extendConnectTimeout()) this.connectFailed("ETIMEDOUT");
  }

  connectFailed(code: string): void {
    this.#exchange.retry("connect", this.#attempts.connectFailed(code));
  }

  /** A missing response is the machine's fault, unless the machine is still waiting for the request. */
  responseTimedOut(): void {
    const isOpen =
      this.#exchange.client.trailers === "pending" &&
      this.#exchange.connection?.trailers !== undefined;
    const isMachines = (this.#exchange.isRequestComplete && !isOpen) || this.#upload.isPaused;
    if (isMachines) this.#machineTimedOut(MACHINE_FAILURE.responseTimeout, "responseHeadMs");
    else if (!this.#upload.extendTimeout())
      this.#exchange.failAttempt(clientFailure("CLIENT_BODY_TIMEOUT"));
  }

  responseHeldUp(side: TimeoutCause): void {
    if (side === "client-gone") this.#exchange.leave();
    else if (side === "client") this.#exchange.failAttempt(clientFailure("CLIENT_BODY_STALLED"));
    else if (side === "machine" && this.#lacksOnlyEnd()) this.#responseEnded("");
    else if (side === "machine") this.#machineTimedOut(MACHINE_FAILURE.stalled, "stalledBodyMs");
  }

  /** A rule's shorter timeout does not count against a machine, or any rule could eject an app's machines. */
  #machineTimedOut(failure: AttemptFailure, limit: "responseHeadMs" | "stalledBodyMs"): void {
    const { policy } = this.#exchange.record;
    const ms = policy[limit];
    const usualMs = (policy.original ?? policy)[limit];
    if (ms === usualMs) return this.#exchange.failAttempt(failure);
    const outcome = ms < usualMs ? "aborted" : failure.outcome;
    this.#exchange.failAttempt({ ...failure, outcome }, `routing rule timeout = ${ms}`);
  }

  #takeHeads(window: Window): void {
    const verdict = this.#exchange.forwarder.takeHeads(window);
    if (verdict === "upgraded") this.#startTunnel(window);
    else this.#follow(verdict);
  }

  /** Acts on the result of forwarding the upstream's bytes to the client. */
  #follow(verdict: Exclude<HeadVerdict, "upgraded">): void {
    switch (verdict) {
      case "more":
        break;
      case "begun":
        this.#exchange.phase = "answering";
        this.#attempts.responseOpened(
          this.#exchange.forwarder.beganWithBody,
          this.#exchange.forwarder.isEndless,
        );
        // The request cannot be retried once the response has begun.
        this.#upload.release();
        break;
      case "whole":
        this.#exchange.complete();
        break;
      case "leftover":
        this.#skipLeftover();
        break;
      case "refused":
        this.#responseRefused(this.#exchange.forwarder.refusal);
        break;
      case "hedged":
        this.#exchange.hedge?.replaceDiscarded();
        break;
      case "filtered":
        this.#exchange.discardResponse(this.#exchange.forwarder.filterVerdict);
        break;
    }
  }

  /**
   * Switches to forwarding raw bytes in both directions. `window` holds the first bytes from the
   * machine.
   */
  #startTunnel({ bytes, start, end }: Window): void {
    this.#exchange.phase = "tunnel";
    const { isTcp } = this.#exchange.record;
    const isWebSocket = !isTcp && this.#exchange.forwarder.isWebSocket;
    this.#attempts.responseOpened(false, isWebSocket);
    if (isTcp) this.#prepareTcp();
    this.#exchange.meter?.upgraded();
    this.#tunnel.start(isWebSocket);
    if (end > start) this.#tunnel.fromMachine(bytes, start, end);
    const { parts, connection } = this.#exchange;
    if (parts.isClosing || (connection !== null && connection === this.#stoppingConnection))
      this.#tunnel.leave();
    this.#exchange.client.flushHeld();
  }

  #prepareTcp(): void {
    const { client, connection, record } = this.#exchange;
    if (connection !== null) connection.allowsHalfOpen = true;
    record.openTcp();
    this.#exchange.releaseReceivedHead();
    client.tcp?.tunnelOpening();
  }

  /** Passes a TCP machine's reset on to the client, so that truncated output does not look complete. */
  #tunnelClosed(code: string): void {
    const { client, record } = this.#exchange;
    if (client.tcp === undefined) return client.end();
    if (code === "" || client.tcp.hasOutputEnded) return client.tcp.upstreamClosed();
    const { reset, tcpReset } = MACHINE_FAILURE;
    this.#exchange.failAttempt(record.bytesOut === 0 ? reset : tcpReset, code);
  }

  /** Retries after a reused connection delivered stray bytes from an earlier response. */
  #skipLeftover(): void {
    this.#exchange.parts.settings.observer.parseRefused("upstream", "STATUS_LINE");
    this.#exchange.forwarder.reset();
    this.#exchange.record.cause = "STATUS_LINE";
    this.#attempts.lastCode = "UPSTREAM_RESPONSE";
    this.#exchange.retry("sent", "bad-response");
  }

  #responseRefused(code: RefusalCode): void {
    this.#exchange.parts.settings.observer.parseRefused("upstream", code);
    const { invalidResponse, upgradeIgnored } = MACHINE_FAILURE;
    this.#exchange.failAttempt(code === "STATUS_UPGRADE" ? upgradeIgnored : invalidResponse, code);
  }

  /** An HTTP/2 machine has sent the complete body but not ended its stream. Only gRPC needs the trailers. */
  #lacksOnlyEnd(): boolean {
    return (
      this.#exchange.phase === "answering" &&
      this.#exchange.forwarder.hasCompleteBody &&
      !this.#exchange.client.isGrpc
    );
  }

  /**
   * Handles the end of the upstream's stream. `systemCode` is empty for a clean close, and
   * otherwise the error code.
   */
  #responseEnded(systemCode: string): void {
    if (systemCode === "" && this.#exchange.forwarder.endOfStream()) this.#exchange.complete();
    else this.#exchange.failAttempt(MACHINE_FAILURE.reset, systemCode);
  }

  /** Handles an upstream connection that closed before the response head was complete. */
  #connectionLost(systemCode: string, code: ProxyErrorCode = "UPSTREAM_RESET"): void {
    this.#exchange.record.cause = systemCode;
    this.#attempts.lastCode = code;
    this.#exchange.retry(
      this.#exchange.forwarder.hasBegun ? "answering" : stageOf(systemCode),
      "reset-before-response",
    );
  }
}

/** Lets short streams finish, and is less than the 10 s that `docker stop` waits. */
const ENDLESS_GRACE_MS = 5_000;
/** Slightly less than the second after which Linux resends a SYN. */
const SYN_RETRANSMIT_MS = 900;
