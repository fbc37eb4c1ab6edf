/**
 * One request that arrived over HTTP/2 or HTTP/3, in the role of an exchange's client. The exchange reads and
 * writes HTTP/1.1 and this class translates, so checks, retries, limits and log lines are the same for all.
 *
 *   opened ─► exchange ─► answered (the rest of the response waits for the client) ─► lingering ─► closed
 */
import type { DeadlineEntry } from "../sockets/core/deadlines.ts";
import type { PeerBlock } from "../http/core/forwarding-lines.ts";
import { DONE } from "../http/core/header-lines.ts";
import { isForbiddenRequestTrailer } from "../http/core/header-names.ts";
import { METHOD } from "../http/core/methods.ts";
import type { HeadQuote, RequestHead } from "../http/core/request-head.ts";
import { ConnectionRate } from "../exchange/core/connection-rate.ts";
import { Backlog, type BacklogOwner } from "../exchange/core/unread-responses.ts";
import type { ProxyErrorCode } from "../exchange/errors.ts";
import type { ExchangeClient } from "../exchange/exchange-client.ts";
import type { Exchange } from "../exchange/exchange.ts";
import type { ListenerShare } from "../exchange/listener-share.ts";
import type { Trailers } from "../http/trailers.ts";
import type { DataRange } from "./core/frame-reader.ts";
import { RELAY_WINDOW_BYTES } from "./window-lease.ts";
import { HTTP2_ERROR, WINDOW_BYTES } from "./core/frames.ts";
import type { FieldBlock } from "./core/hpack/field-block.ts";
import { type Http1Request, REQUEST_BODY } from "./core/http1-request.ts";
import type { SessionStream, StreamSession } from "./core/stream-session.ts";
import type { StreamReceiver } from "./core/stream.ts";
import { type BodyConsumer, InboundBody } from "./inbound-body.ts";
import { ResponseSender } from "./response-sender.ts";
import { copyTrailers, type StreamTools } from "./stream-tools.ts";
import { acceptsUpgrade, createWebSocketKey } from "./websocket-handshake.ts";

/** The connection that a stream belongs to. */
export interface StreamConnection {
  readonly address: string;
  readonly peer: PeerBlock;
  readonly share: ListenerShare;
  readonly session: StreamSession;
  readonly tools: StreamTools;
  /** Created by the first stream that receives body bytes. */
  uploadRate: ConnectionRate | null;
  /** Called when a stream requests a tunnel. */
  tunnelOpened(): void;
  /** Sends GOAWAY and stops accepting new streams. */
  leave(): void;
  /** Replaces `leave` when no machine has seen the current request, and it needs another connection. */
  leaveForRetry?(): void;
  /** Called when a stream's deadline changes. */
  deadlineMoved(deadlineMs: number): void;
}

export class ClientStream
  implements ExchangeClient, StreamReceiver, BodyConsumer, DeadlineEntry, BacklogOwner
{
  readonly isHttp2 = true;
  isGrpc = false;
  readonly isLastRequest = false;
  readonly isLeaving = false;
  readonly holdsBytes = false;
  expiresAtMs = Infinity;
  deadlineMs = Infinity;
  slot = -1;
  /** The app's `body_timeout_ms`, for the bytes that remain after the exchange. Null until then. */
  tailTimeoutMs: number | null = null;

  readonly #connection: StreamConnection;
  readonly #stream: SessionStream;
  #exchange: Exchange | null = null;
  /** Null before the request has started, and after its response has been dropped. */
  #response: ResponseSender | null = null;
  /** Created when bytes first have to wait. */
  #backlog: Backlog | null = null;
  /** The request body, or null if the request has none. */
  #body: InboundBody | null = null;
  /**
   * Bytes still expected according to Content-Length. Negative if the request has no such header.
   */
  #lengthLeft = -1;
  #upgrade: Http1Request["upgrade"] = null;
  #isHeldBack = false;
  #isClosed = false;

  constructor(connection: StreamConnection, stream: SessionStream) {
    this.#connection = connection;
    this.#stream = stream;
  }

  get address(): string {
    return this.#connection.address;
  }

  get peer(): PeerBlock {
    return this.#connection.peer;
  }

  get addedLines(): Uint8Array {
    return this.#connection.share.addedLines;
  }

  /** The app that the request is routed to, or "" while no exchange is in progress. */
  get appId(): string {
    return this.#exchange?.appId ?? "";
  }

  /** The code of the error with which the edge is responding, or "" if there is none. */
  get errorCode(): string {
    return this.#exchange?.record.errorCode ?? "";
  }

  /** Starts the request. The fields are valid only during the call. */
  start(fields: FieldBlock, isLast: boolean): void {
    const { share, tools } = this.#connection;
    const { parts } = share;
    const { request } = tools;
    if (fields.isTooLarge) return this.#refuse("HEAD_TOO_LARGE");
    if (!request.compose(fields, isLast, createWebSocketKey)) return this.#rejectMalformed();
    this.isGrpc = request.isGrpc;
    const head = share.requestHeads.take();
    const bytes = request.head as Buffer;
    if (head.parse(bytes, 0, request.out.at) !== DONE) {
      parts.settings.observer.parseRefused("client", head.refusal);
      this.#refuse(head.refusal, head.quote(bytes, 0));
    } else if (isLast && head.framing.contentLength > 0) this.#rejectMalformed();
    else this.#startExchange(head, isLast);
    share.requestHeads.give(head);
  }

  /**
   * Called when the edge starts draining. A WebSocket is asked to close, and any other request
   * finishes normally.
   */
  drain(): void {
    this.#exchange?.drain();
  }

  exchanges(): Exchange[] {
    return this.#exchange === null ? [] : [this.#exchange];
  }

  /** Aborts the response to free its memory. This may be called while the exchange is writing. */
  dropResponse(): void {
    const { session, share } = this.#connection;
    share.parts.settings.observer.parseRefused("client", "HTTP2_UNREAD");
    if (this.#exchange !== null) this.#exchange.record.errorCode = "HTTP2_UNREAD";
    this.#response?.body.discard();
    this.#response = null;
    this.#backlog?.resize(0);
    session.reset(this.#stream, HTTP2_ERROR.enhanceYourCalm);
    queueMicrotask(() => this.#leaveExchange());
  }

  /** Closes the stream if its response has been sent, and it only discards the rest of an upload. */
  stopLingering(): void {
    if (this.#exchange === null && this.#stream.hasSentAll) this.#reset(HTTP2_ERROR.none);
  }

  retireConnection(): void {
    const connection = this.#connection;
    if (connection.leaveForRetry !== undefined) connection.leaveForRetry();
    else if (this.#stream.retriesElsewhere !== true) connection.leave();
  }

  onDeadline(nowMs: number): void {
    this.deadlineMs = Infinity;
    if (this.#exchange === null) {
      this.#reset(this.#stream.hasSentAll ? HTTP2_ERROR.none : HTTP2_ERROR.cancel);
    } else if (nowMs >= this.expiresAtMs) {
      // A tiny `grpc-timeout` lets a client cancel a request as cheaply as RST_STREAM does, so it
      // counts against the same reset limit.
      this.#connection.session.countCancellation(this.#stream);
      this.#exchange.outOfTime();
    } else this.#exchange.onDeadline();
  }

  // ------------------------------------------------------------ called by the exchange

  get isConnect(): boolean {
    return this.#upgrade !== null;
  }

  get pendingBytes(): number {
    return this.#response?.body.pendingBytes ?? 0;
  }

  get connectionRate(): ConnectionRate | null {
    return this.#connection.uploadRate;
  }

  get hasHeld(): boolean {
    return (this.#body?.queuedBytes ?? 0) > 0;
  }

  get trailers(): Trailers {
    return this.#body !== null && this.#lengthLeft >= 0 ? this.#body.trailers : "none";
  }

  setTrailers(trailers: Trailers): void {
    this.#response?.setTrailers(trailers);
  }

  acceptsUpgrade(valuesOf: (name: string) => readonly string[]): boolean {
    return this.#upgrade !== null && acceptsUpgrade(this.#upgrade, valuesOf);
  }

  write(bytes: Buffer): boolean {
    if (this.#response?.write(bytes) === true) return this.#response !== null;
    this.#countBacklog();
    return false;
  }

  flushHeld(): void {
    this.#body?.flush();
    if (this.#backlog !== null) this.#countBacklog();
    this.#reportTunnelEnd();
  }

  setReading(isReading: boolean): void {
    this.#isHeldBack = !isReading;
    if (isReading) this.flushHeld();
  }

  setDeadline(ms: number): void {
    this.deadlineMs = Math.min(this.#connection.share.parts.deadlines.nowMs + ms, this.expiresAtMs);
    this.#connection.deadlineMoved(this.deadlineMs);
  }

  exchangeDone(): void {
    this.tailTimeoutMs = this.#exchange?.record.policy.stalledBodyMs ?? null;
    this.#giveExchange();
    this.#response?.end();
    this.#finish();
  }

  /** Resets the stream, so that an incomplete response cannot be mistaken for a complete one. */
  abort(): void {
    this.#reset(HTTP2_ERROR.internal);
  }

  failCall(trailers: Buffer): void {
    this.#response?.abort(trailers);
    this.exchangeDone();
  }

  /** Ends the stream after the machine has closed a tunnel. */
  end(): void {
    this.#response?.end();
    this.#leaveExchange();
    this.#finish();
  }

  // ------------------------------------------------------------ from the client

  /** Receives trailers. Names that a client may not set are dropped. */
  fieldsReceived(fields: FieldBlock): void {
    if (this.#exchange === null || this.#body === null) return;
    const isValid = !fields.isMalformed && !fields.isTooLarge && this.#lengthLeft <= 0;
    const trailers = isValid ? copyTrailers(fields, isForbiddenRequestTrailer) : null;
    if (trailers === null) return this.#rejectMalformed();
    this.#endBody(this.#body, trailers);
    this.flushHeld();
  }

  dataReceived(
    bytes: Uint8Array,
    { start, end }: Omit<DataRange, "isLast">,
    isLast: boolean,
  ): void {
    const body = this.#body;
    if (this.#exchange === null || body === null) {
      // curl 7.88 ends its upload after an error response. If that response has no Content-Length,
      // curl notices that the stream has closed only when it receives another frame.
      if (isLast && this.#stream.hasSentAll) this.#connection.session.wakePeer();
      return this.#connection.session.returnCredit(this.#stream, end - start);
    }
    this.#countUpload(end - start);
    if (this.#lengthLeft >= 0) {
      this.#lengthLeft -= end - start;
      if (this.#lengthLeft < 0) return this.#rejectMalformed();
    }
    if (isLast && this.#lengthLeft <= 0) this.#endBody(body, "none");
    else if (isLast) return this.bodyFailed();
    body.receive(bytes as Buffer, start, end);
    if (body.queuedBytes > 0 || this.#backlog !== null) this.#countBacklog();
    this.#reportTunnelEnd();
  }

  /**
   * Handles a body that cannot be completed, whose end the machine never receives. curl ends its upload
   * early when it sees an error status, and a reset would discard that response.
   */
  bodyFailed(): void {
    if (this.#exchange !== null && this.#response?.hasRejected !== true) this.#rejectMalformed();
  }

  wasReset(): void {
    this.#close();
  }

  writable(): void {
    const response = this.#response;
    if (response === null) return;
    const hasSentAll = response.body.resume();
    if (this.#backlog !== null) this.#countBacklog();
    if (this.#response === null) return;
    if (this.#exchange === null) this.#finish();
    else if (hasSentAll) this.#exchange.clientDrained();
  }

  reserveWindow(bytes: number): boolean {
    const exchange = this.#exchange;
    const { windows } = this.#connection.share.parts.settings.limits;
    return exchange !== null && this.#body?.reserveWindow(windows, exchange.appId, bytes) === true;
  }

  // ------------------------------------------------------------ to the exchange

  get isReady(): boolean {
    return !this.#isHeldBack && this.#exchange?.acceptsBody === true;
  }

  consume(bytes: Buffer, start: number, end: number): void {
    this.#exchange?.requestBytes(bytes, start, end);
  }

  // ------------------------------------------------------------ steps

  #startExchange(head: RequestHead, isLast: boolean): void {
    const { share, tools } = this.#connection;
    const { request } = tools;
    if (request.body !== REQUEST_BODY.none) {
      const isChunked = request.body === REQUEST_BODY.chunked;
      this.#body = new InboundBody(this.#connection, this.#stream, { consumer: this, isChunked });
      this.#lengthLeft = head.framing.contentLength;
      if (isLast) this.#body.trailers = "none";
    }
    this.#upgrade = request.upgrade;
    if (this.#upgrade !== null) this.#connection.tunnelOpened();
    if (request.timeoutMs < Infinity) {
      this.expiresAtMs = share.parts.deadlines.advance(performance.now()) + request.timeoutMs;
      this.setDeadline(Infinity);
    }
    const exchange = this.#takeExchange(head.method === METHOD.head);
    const { window } = exchange;
    window.bytes = request.head as Buffer;
    window.start = 0;
    window.end = request.out.at;
    exchange.start(head);
  }

  #countUpload(bytes: number): void {
    const { deadlines, settings } = this.#connection.share.parts;
    this.#connection.uploadRate ??= new ConnectionRate({
      bytesPerSecondMin: settings.sizes.bodyBytesPerSecondMin,
      graceMs: settings.times.bodyGraceMs,
    });
    this.#connection.uploadRate.record(bytes, deadlines.nowMs);
  }

  #endBody(body: InboundBody, trailers: Trailers): void {
    body.trailers = trailers;
    if (this.#lengthLeft >= 0) this.#exchange?.requestTrailersKnown();
  }

  #reportTunnelEnd(): void {
    if (this.#upgrade !== null && this.#body?.isDelivered === true) this.#exchange?.clientEnded();
  }

  #takeExchange(isHead: boolean): Exchange {
    const { session, share } = this.#connection;
    this.#response = new ResponseSender(share.parts, { session, stream: this.#stream, isHead });
    const exchange = share.exchanges.take();
    exchange.serve(this);
    this.#exchange = exchange;
    return exchange;
  }

  #giveExchange(): void {
    const exchange = this.#exchange;
    if (exchange === null) return;
    this.#exchange = null;
    const unread = this.#body?.queuedBytes ?? 0;
    this.#body?.discard();
    if (unread > 0) this.#connection.session.returnCredit(this.#stream, unread);
    exchange.reset();
    this.#connection.share.exchanges.give(exchange);
  }

  /** Detaches the exchange, which treats that as a client disconnect. */
  #leaveExchange(): void {
    this.#exchange?.clientClosed();
    this.#giveExchange();
  }

  /**
   * Closes the stream after the exchange has finished and the response has been sent.
   *
   * If the client is still sending, RFC 9113 section 8.1 allows a reset right away. Some clients,
   * such as curl 7.88, then report an error instead of the response, so the upload is discarded for
   * a moment first.
   */
  #finish(): void {
    // The upload has been discarded. If the client now ends it, the stream closes without `#close`.
    if (this.#backlog !== null) this.#countBacklog();
    const { stalledBodyMs } = this.#connection.share.parts.settings.times;
    if (this.pendingBytes > 0) this.setDeadline(this.tailTimeoutMs ?? stalledBodyMs);
    else if (this.#stream.hasReceivedAll || this.isGrpc || this.isConnect) {
      this.#reset(HTTP2_ERROR.none);
    } else this.setDeadline(LINGER_MS);
  }

  /** Counts the bytes that wait in either direction, and drops the response if they do not fit. */
  #countBacklog(): void {
    // The call that changed the backlog may also have closed the stream, which releases it only once.
    if (this.#response === null || this.#isClosed) return;
    const { pendingBytes } = this;
    const upstream = pendingBytes > 0 ? this.#exchange?.record.upstream : null;
    // A paused upstream fills its initial window. A lease covers whatever a window has grown by.
    const relayBytes = upstream?.via === undefined ? 0 : RELAY_WINDOW_BYTES;
    const upstreamBytes = upstream?.isHttp2 === true ? WINDOW_BYTES : relayBytes;
    const uploadBytes = Math.min(this.#body?.queuedBytes ?? 0, WINDOW_BYTES);
    this.#backlog ??= new Backlog(this.#connection.share.parts.unread, this.appId, this);
    if (!this.#backlog.resize(pendingBytes + uploadBytes, -upstreamBytes)) this.dropResponse();
  }

  #refuse(code: ProxyErrorCode, quote?: HeadQuote): void {
    this.#takeExchange(false).refuse(code, performance.now(), quote);
  }

  /** Resets a request that is malformed according to RFC 9113 section 8.1.1. */
  #rejectMalformed(): void {
    const { session, share } = this.#connection;
    const code = this.peer.isHttp3 === true ? "HTTP3_SYNTAX" : "HTTP2_SYNTAX";
    share.parts.settings.observer.parseRefused("client", code);
    session.reject(this.#stream, HTTP2_ERROR.protocol);
    this.#close();
  }

  #reset(code: number): void {
    this.#connection.session.reset(this.#stream, code);
    this.#close();
  }

  /** Releases everything after the stream has been reset. */
  #close(): void {
    this.#isClosed = true;
    this.#leaveExchange();
    this.#backlog?.resize(0);
  }
}

/**
 * Delay before an unfinished upload is reset. It exceeds any round trip, so the response arrives
 * first.
 */
const LINGER_MS = 1_000;
