/**
 * Sends a request to an upstream: first the rewritten head, then the body as it arrives from the
 * client. It applies backpressure and enforces the limits on body size and rate.
 *
 * A short body is kept while the request may still be resent to another machine. Bytes sent with
 * the head stay in the head's memory, and later bytes are copied to a buffer.
 */
import { markIfPrivate } from "./auth-session.ts";
import { requestForGateway } from "./broad-route.ts";
import { ChunkReframer } from "./chunk-reframer.ts";
import { FIRST_BODY_BYTES_MAX } from "./compose-request.ts";
import { markAsDeclinable } from "./declinable-request.ts";
import { markIfLost } from "./lost-request.ts";
import type { BodyBuffer } from "../core/body-buffer.ts";
import { BodyRate } from "../core/body-rate.ts";
import { Body, BODY } from "../../http/core/body.ts";
import { withHost } from "../../http/core/header-edits.ts";
import { isIdempotent } from "../../http/core/methods.ts";
import type { RefusalCode } from "../../http/core/refusal.ts";
import type { RequestHead } from "../../http/core/request-head.ts";
import type { BodySent } from "../../upstream/core/retry.ts";
import { bodyBufferOf, type ExchangeContext } from "../exchange-context.ts";
import { assert } from "#base/errors.ts";

/** The request side of an exchange. It is reused along with the exchange. */
export class RequestUpload {
  readonly body: Body;
  /** Whether the request has a body at all. */
  hasBody = false;
  /**
   * Whether the sent body bytes are available for an ordinary retry. After `gone`, a copy kept for
   * another purpose may still make `canResend` true.
   */
  bodySent: BodySent = "none";
  /** Whether everything sent so far has been kept and can be resent. */
  canResend = true;
  /** Whether reading from the client is paused because of backpressure from the upstream. */
  isPaused = false;
  /** The error code after a method has rejected body bytes by returning -1. */
  refusal: RefusalCode | "REQUEST_BODY_TOO_LARGE" = "REQUEST_BODY_TOO_LARGE";

  readonly #context: ExchangeContext;
  readonly #rate: BodyRate;
  #bodyBytes = 0;
  /** Body bytes that were buffered, or sent after the first write. */
  readonly #kept: BodyBuffer;
  /**
   * The app whose quota of bodies kept for retries this body counts against, or null if it is not
   * counted.
   */
  #chargedApp: string | null = null;
  /** Decodes a chunked body while it is buffered. Null for other bodies. */
  #reframer: ChunkReframer | null = null;

  constructor(context: ExchangeContext) {
    const { sizes, times } = context.parts.settings;
    this.#context = context;
    this.#kept = bodyBufferOf(context);
    this.body = new Body(sizes.chunkOverheadBytesMax);
    this.#rate = new BodyRate({
      bytesPerSecondMin: sizes.bodyBytesPerSecondMin,
      graceMs: times.bodyGraceMs,
    });
  }

  /** Resets the state for a new request. `head` is null if the request's head was rejected. */
  reset(head: RequestHead | null): void {
    this.release();
    this.bodySent = "none";
    this.canResend = true;
    this.isPaused = false;
    this.hasBody = false;
    this.#bodyBytes = 0;
    this.#reframer = null;
    this.body.startNone();
    if (head === null) return;
    const { isChunked, contentLength } = head.framing;
    this.hasBody = isChunked || contentLength > 0;
    if (this.hasBody) this.#rate.start();
    if (isChunked) this.body.startChunked({ isOwn: this.#context.client.isHttp2 });
    else if (contentLength > 0) this.body.startLength(contentLength);
  }

  /** Frees the kept body. The request cannot be resent afterwards. */
  release(): void {
    this.bodySent = "gone";
    this.canResend = false;
    if (this.hasBody) this.#kept.clear();
    if (this.#chargedApp !== null)
      this.#context.parts.settings.limits.keptBodies.give(this.#chargedApp);
    this.#chargedApp = null;
  }

  /** The declared size of the body or, for a chunked body, the size received so far. */
  get knownBytes(): number {
    return this.#bodyBytes + (this.body.kind === BODY.length ? this.body.left : 0);
  }

  /** Prepares to send the request to a new route, whose attempts may also use the kept body. */
  rewind(): void {
    assert(this.canResend, "a filter reroutes only a request that can be resent");
    if (this.bodySent === "gone") this.bodySent = "kept";
  }

  /** Whether buffering has finished, because the body is complete or the buffer is full. */
  get isBuffered(): boolean {
    const { length, isOverLimit } = this.#kept;
    return (
      this.body.isComplete || isOverLimit || length >= this.#context.record.policy.bufferBytesMax
    );
  }

  startBuffering(): void {
    if (this.body.kind !== BODY.chunked) return;
    this.#reframer = new ChunkReframer(this.body, this.#context.client.isHttp2);
  }

  /** Forwards the trailers of a body with a Content-Length, if both peers use HTTP/2. */
  sendTrailers(): void {
    const { client, connection } = this.#context;
    if (client.isHttp2) connection?.setTrailers?.(client.trailers ?? "none");
  }

  /** Sends `100 Continue` to the client without waiting for a machine. */
  sendContinue(): void {
    const { client, record } = this.#context;
    record.hasContinued = true;
    record.bytesOut += CONTINUE.length;
    client.write(CONTINUE);
  }

  /**
   * Buffers body bytes for `sendAgain` before a machine is picked. The return value is as for
   * `sendBody`.
   */
  buffer(bytes: Buffer, start: number, end: number): number {
    const stop = this.#validate(bytes, start, end);
    if (stop < 0) return stop;
    if (this.#reframer === null) this.#kept.add(bytes, start, stop);
    else this.#reframer.collect(bytes, this.#kept);
    this.bodySent = "kept";
    if (!this.isBuffered) return stop;
    this.#reframer?.frameCollected(this.#context, this.#kept);
    // Time spent waiting for a machine does not count against the client's upload rate.
    this.#rate.pause(this.#context.parts.deadlines.nowMs);
    return stop;
  }

  /**
   * Sends the head on a pooled connection, together with any short body that has already arrived.
   * Returns the offset up to which `bytes` was consumed, or -1 if the body was rejected and nothing
   * was sent.
   */
  sendFirst(bytes: Buffer, bodyAt: number, end: number): number {
    const { parts, record } = this.#context;
    const { requestSlab, writer } = parts;
    let at = bodyAt;
    if (!this.body.isComplete && end > bodyAt && end - bodyAt <= FIRST_BODY_BYTES_MAX) {
      at = this.#validate(bytes, bodyAt, end);
      if (at < 0) return at;
      writer.put(bytes, bodyAt, at);
      this.bodySent = "kept";
    }
    record.head = requestSlab.commit(writer.at, record.head);
    this.sendTrailers();
    this.#sendHead();
    return at;
  }

  /** Sends the head and the kept part of the body. */
  sendAgain(): void {
    const { parts } = this.#context;
    this.#rate.record(0, parts.deadlines.nowMs);
    this.sendTrailers();
    this.#sendHead();
    if (this.#kept.length === 0) return;
    for (const { buffer, length } of this.#kept.chunks())
      this.#send(Buffer.from(buffer, 0, length));
  }

  /**
   * Forwards body bytes from the client. Returns the offset up to which they were consumed, or -1
   * if they were rejected and nothing was sent.
   */
  sendBody(bytes: Buffer, start: number, end: number): number {
    const stop = this.#validate(bytes, start, end);
    if (stop < 0) return stop;
    const encoded = this.#reframer?.encode(bytes);
    if (encoded === undefined) this.#forward(bytes, start, stop);
    else this.#forward(encoded, 0, encoded.length);
    return stop;
  }

  #forward(bytes: Buffer, start: number, end: number): void {
    this.#keep(bytes, start, end);
    // A complete body needs no backpressure, and a paused socket would not notice that the client has left.
    if (!this.pass(bytes, start, end) && !this.body.isComplete) this.pause();
  }

  /** Whether enough of the body is still to come to justify a dedicated read buffer. */
  get isStreaming(): boolean {
    const { isComplete, kind, left } = this.body;
    return !isComplete && (kind !== BODY.length || left > COPIED_BODY_BYTES_MAX);
  }

  /** Writes bytes that were read from the client. Returns false if the upstream is not keeping up. */
  pass(bytes: Buffer, start: number, end: number): boolean {
    const { client, connection } = this.#context;
    if (connection === null) return true;
    const piece = bytes.subarray(start, end);
    const { readTarget } = client;
    // A queued write keeps its whole read buffer allocated, however few bytes it has. Only the
    // first queued write may do so, and later ones are copied.
    if (readTarget?.owns(bytes) !== true || connection.isCongested) {
      return connection.writeCopy(piece, this.body.isComplete);
    }
    const keepsUp = connection.write(piece);
    if (connection.isCongested && connection.copiesWrites !== true) readTarget.release(bytes);
    return keepsUp;
  }

  /** Stops reading from the client until `drained` is called. */
  pause(): void {
    if (this.isPaused) return;
    const { client, parts } = this.#context;
    this.isPaused = true;
    this.#rate.pause(parts.deadlines.nowMs);
    client.setReading(false);
  }

  /** Resumes reading from the client, because the upstream has drained or has been replaced. */
  drained(): void {
    if (!this.isPaused) return;
    const { client, parts } = this.#context;
    this.isPaused = false;
    this.#rate.record(0, parts.deadlines.nowMs);
    client.setReading(true);
  }

  /** The timeout for the client's next body bytes. */
  get leftMs(): number {
    const { isLocal, policy } = this.#context.record;
    if (this.isPaused) return policy.stalledBodyMs;
    // Only the first edge sees the client's connection. It cancels an upload that is too slow.
    if (isLocal) return Math.max(policy.stalledBodyMs, policy.tunnelIdleMs);
    return Math.min(policy.stalledBodyMs, this.#rate.leftMs);
  }

  /**
   * Gives an overdue body more time if it is only waiting for the other uploads on its connection, and returns
   * whether it has. The streams of a trusted proxy belong to different clients, and do not excuse each other.
   */
  extendTimeout(): boolean {
    const { client, parts, record } = this.#context;
    if (this.body.isComplete || client.isGrpc || client.peer.isTrusted) return false;
    const { nowMs } = parts.deadlines;
    const leftMs = client.connectionRate?.leftMs(nowMs, record.policy.stalledBodyMs) ?? 0;
    if (leftMs > 0) client.setDeadline(leftMs);
    return leftMs > 0;
  }

  #sendHead(): void {
    const { connection } = this.#context;
    const head = this.#headForUpstream();
    if (this.body.isComplete || connection?.writeBeforeBody === undefined) this.#send(head);
    else connection.writeBeforeBody(head);
  }

  /** `record.head` keeps the client's host, because another attempt may go to a gateway. */
  #headForUpstream(): Uint8Array {
    const { record } = this.#context;
    const { head, headLength, policy, upstream } = record;
    if (upstream?.isGateway === true) {
      const request = markIfPrivate(markIfLost(requestForGateway(this.#context), record), record);
      return record.isDeclinable ? markAsDeclinable(request, record) : request;
    }
    const host = policy.upstreamHost;
    return host === "" ? head : Buffer.from(withHost(head, headLength, host).buffer);
  }

  #send(bytes: Uint8Array): void {
    const { connection } = this.#context;
    if (connection?.write(bytes) === false && !this.body.isComplete) this.pause();
  }

  /** Keeps body bytes that are about to be sent, where a retry or a reroute may need them. */
  #keep(bytes: Buffer, start: number, end: number): void {
    if (!this.canResend) return;
    this.bodySent = this.#mayRetry(this.#kept.length + end - start) ? "kept" : "gone";
    const isWanted = this.bodySent === "kept" || this.#mayBeRerouted() || this.#mayBeRefused();
    if (isWanted) this.#kept.add(bytes, start, end);
    if (!isWanted || this.#kept.isOverLimit) this.release();
  }

  /**
   * Decide by the declared body length, so that whether the body is kept does not depend on how
   * quickly a machine responds.
   */
  #mayBeRerouted(): boolean {
    const { policy, isLocal } = this.#context.record;
    // A request from another region's edge needs no copy for a reroute. The response goes back to
    // that edge, which has its own copy of the body.
    return !isLocal && this.knownBytes <= policy.filters.keptBodyBytes;
  }

  /**
   * An HTTP/2 machine can refuse any request unprocessed, whatever its size. It cannot have read
   * more than its initial window by then, so the body is kept until the machine returns
   * flow-control credit.
   */
  #mayBeRefused(): boolean {
    return (
      this.#context.connection?.mayBeRefused === true && this.#kept.length < REFUSABLE_BYTES_MAX
    );
  }

  #mayRetry(keptBytes: number): boolean {
    const { parts, record } = this.#context;
    const { sizes, limits } = parts.settings;
    if (this.bodySent === "gone" || keptBytes > sizes.retryBodyBytesMax) return false;
    if (!isIdempotent(record.methodId)) return false;
    const { appId } = this.#context;
    if (this.#chargedApp === null && limits.keptBodies.take(appId)) this.#chargedApp = appId;
    return this.#chargedApp !== null;
  }

  /**
   * Validates body bytes and updates the size and rate accounting. Returns the offset at which they
   * end, or -1 if they are rejected.
   */
  #validate(bytes: Buffer, start: number, end: number): number {
    const { parts, record } = this.#context;
    const stop = this.body.advance(bytes, start, end);
    if (stop < 0) {
      this.refusal = this.body.refusal;
      parts.settings.observer.parseRefused("client", this.body.refusal);
      return stop;
    }
    record.bytesIn += stop - start;
    this.#bodyBytes += stop - start;
    this.#rate.record(stop - start, parts.deadlines.nowMs);
    if (!record.isTooLarge(this.#bodyBytes)) return stop;
    this.refusal = "REQUEST_BODY_TOO_LARGE";
    return -1;
  }
}

/**
 * Maximum body bytes kept in case an HTTP/2 machine refuses the stream: four times the largest
 * initial window of common servers.
 */
const REFUSABLE_BYTES_MAX = 4_194_304;
const CONTINUE = Buffer.from("HTTP/1.1 100 Continue\r\n\r\n");
/**
 * A body with at most this many bytes remaining is copied instead of getting its own read buffer.
 */
const COPIED_BODY_BYTES_MAX = 16_384;
