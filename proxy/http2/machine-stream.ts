/**
 * One request on a shared HTTP/2 connection to a machine or gateway. The exchange writes and reads HTTP/1.1,
 * as it does on a dedicated connection, and this class translates in both directions.
 */
import { isForbiddenResponseTrailer, NAME } from "../http/core/header-names.ts";
import { DONE } from "../http/core/header-lines.ts";
import { METHOD } from "../http/core/methods.ts";
import type { RequestHead } from "../http/core/request-head.ts";
import { copyBytes } from "../sockets/core/word-views.ts";
import type { EngineParts } from "../exchange/engine-parts.ts";
import type { Trailers } from "../http/trailers.ts";
import type { EngineObserver } from "../exchange/types.ts";
import type { Upstream } from "../upstream/types.ts";
import { CLOSE_CAUSE, type UpstreamLink, type UpstreamOwner } from "../upstream/upstream-link.ts";
import { BodySender } from "./body-sender.ts";
import { fieldBytesMax, putRequestFields, requestListBytes } from "./core/field-lines.ts";
import { repairFields } from "./core/field-repair.ts";
import type { DataRange } from "./core/frame-reader.ts";
import { errorNameOf, HTTP2_ERROR } from "./core/frames.ts";
import type { FieldBlock } from "./core/hpack/field-block.ts";
import type { Session } from "./core/session.ts";
import type { Stream, StreamReceiver } from "./core/stream.ts";
import { FramedBody } from "./framed-body.ts";
import { type BodyConsumer, InboundBody } from "./inbound-body.ts";
import { copyTrailers, DEFERRED_BYTES_MAX, type StreamTools } from "./stream-tools.ts";
import type { WindowLimit } from "./window-lease.ts";

/** The parts of the engine that HTTP/2 upstreams need. Health checks provide them without an engine. */
interface MachineParts extends Pick<EngineParts, "ownRequestHeads"> {
  readonly deadlines: { readonly nowMs: number };
  readonly settings: {
    readonly limits: { readonly windows: WindowLimit };
    readonly observer: Pick<EngineObserver, "parseRefused">;
  };
}

/** The connection that a stream belongs to. */
export interface MachineConnection extends Pick<UpstreamLink, "expectResponse" | "suspectPath"> {
  readonly session: Session;
  readonly parts: MachineParts;
  readonly tools: StreamTools;
  /**
   * The error cause that streams report once the connection is closed, or null while it is open.
   */
  readonly closeCause: string | null;
  /** The stream whose response head is in `tools.joined`, until the next frame or the end of this read. */
  deferred: MachineStream | null;
  /**
   * Records that the machine refused a stream, which was number `rank` among the open streams.
   * Returns the error cause to report.
   */
  refused(rank: number): string;
  /** Removes a stream that has not been opened yet. */
  withdraw(stream: MachineStream): void;
  /** Cancels a request that was made at `sinceMs`. */
  cancel(stream: Stream, sinceMs: number): void;
  /** Takes over a stream whose response is complete, although the machine has not ended it yet. */
  adopt(stream: Stream): void;
}

export class MachineStream implements UpstreamLink, StreamReceiver, BodyConsumer {
  readonly upstream: Upstream;
  owner: UpstreamOwner | null = null;
  keptIdleMs = Infinity;
  isStreaming = false;

  readonly #connection: MachineConnection;
  readonly #sinceMs: number;
  #stream: Stream | null = null;
  /** Number of streams that were open on the connection when this one was opened, including it. */
  #rank = 0;
  #request: FramedBody | null = null;
  #requestTrailers: Trailers = "none";
  /**
   * The response body. It is created when a final response head arrives that does not end the
   * stream.
   */
  #response: InboundBody | null = null;
  #isHead = false;
  #deferredBytes = 0;
  #isPaused = false;
  /** The cause of a reset that is reported after the queued bytes. */
  #closedBy: string | null = null;

  constructor(connection: MachineConnection, upstream: Upstream) {
    this.#connection = connection;
    this.upstream = upstream;
    this.#sinceMs = connection.parts.deadlines.nowMs;
  }

  get isCongested(): boolean {
    return (this.#request?.sender.pendingBytes ?? 0) > 0;
  }

  get mayBeRefused(): boolean {
    return this.#stream?.isAccepted !== true;
  }

  get trailers(): Trailers {
    return this.#response?.trailers ?? "none";
  }

  expectResponse(): void {
    this.#connection.expectResponse();
  }

  suspectPath(): void {
    this.#connection.suspectPath();
  }

  setTrailers(trailers: Trailers): void {
    this.#requestTrailers = trailers;
    this.#request?.setTrailers(trailers);
  }

  /** The first write must begin with a complete head. */
  write(bytes: Buffer): boolean {
    if (this.#closedBy !== null) return false;
    const at = this.#stream === null ? this.#open(bytes) : 0;
    return this.#request === null || at === bytes.length || this.#request.send(bytes, at);
  }

  /** Identical to `write`, because the session always copies the bytes. */
  writeCopy(bytes: Buffer): boolean {
    return this.write(bytes);
  }

  pause(): void {
    this.#isPaused = true;
  }

  resume(): void {
    this.#isPaused = false;
    this.#response?.flush();
    this.#reportEnd();
  }

  end(): void {
    this.#request?.sender.end();
  }

  destroy(isResponseComplete = false): void {
    const stream = this.#stream;
    this.owner = null;
    this.#response?.discard();
    if (stream === null) this.#connection.withdraw(this);
    else if (stream.hasSentAll && stream.hasReceivedAll) return;
    else if (stream.hasSentAll && isResponseComplete) this.#connection.adopt(stream);
    else this.#connection.cancel(stream, this.#sinceMs);
  }

  /** Resets the open stream, and reports `cause` to its owner. */
  abort(cause: string, code: number = HTTP2_ERROR.cancel): void {
    this.#connection.session.reset(this.#stream as Stream, code);
    this.#closedBy = cause;
    this.#reportEnd();
  }

  // ------------------------------------------------------------ from the machine

  fieldsReceived(fields: FieldBlock, isLast: boolean): void {
    this.#connection.deferred?.passDeferred();
    if (this.#response === null) this.#receiveHead(fields, isLast);
    else this.#receiveTrailers(fields, this.#response);
  }

  dataReceived(bytes: Uint8Array, { start, end }: DataRange, isLast: boolean): void {
    const { deferred } = this.#connection;
    if (deferred !== this) deferred?.passDeferred();
    if (this.owner === null) return;
    // The session rejects DATA that precedes the final head.
    const response = this.#response as InboundBody;
    if (isLast) response.trailers = "none";
    response.receive(bytes as Buffer, start, end);
    this.#connection.deferred?.passDeferred();
    this.#reportEnd();
  }

  wasReset(code: number, isViolation = false): void {
    const connection = this.#connection;
    connection.deferred?.passDeferred();
    // A machine may stop an upload once its response is complete (RFC 9113 section 8.1).
    if (this.#response !== null && this.trailers !== "pending") return;
    if (isViolation) this.#closedBy = CLOSE_CAUSE.malformed;
    else if (connection.closeCause !== null) this.#closedBy = connection.closeCause;
    else if (code === HTTP2_ERROR.refusedStream) this.#closedBy = connection.refused(this.#rank);
    else this.#closedBy = errorNameOf(code);
    this.#reportEnd();
  }

  writable(): void {
    if (this.#request?.sender.resume() === true) this.owner?.upstreamDrained();
  }

  reserveWindow(bytes: number): boolean {
    const { owner } = this;
    const { windows } = this.#connection.parts.settings.limits;
    return owner !== null && this.#response?.reserveWindow(windows, owner.appId, bytes) === true;
  }

  // ------------------------------------------------------------ to the exchange

  get isReady(): boolean {
    return !this.#isPaused && this.owner !== null;
  }

  consume(bytes: Buffer, start: number, end: number): void {
    if (this.#connection.deferred !== this) return this.owner?.upstreamBytes(bytes, start, end);
    copyBytes(bytes, start, end, this.#connection.tools.joined, this.#deferredBytes);
    this.#deferredBytes += end - start;
    this.passDeferred();
  }

  /** Delivers the head that was waiting for its body, with whatever has been appended to it. */
  passDeferred(): void {
    this.#connection.deferred = null;
    this.owner?.upstreamBytes(this.#connection.tools.joined, 0, this.#deferredBytes);
  }

  // ------------------------------------------------------------ steps

  /** Sends the request head, and returns the offset of the body. */
  #open(bytes: Buffer): number {
    const { parts, session } = this.#connection;
    const head = parts.ownRequestHeads.take();
    if (head.parse(bytes, 0, bytes.length) !== DONE) {
      throw new Error(`a request that the edge has composed is invalid: ${head.refusal}`);
    }
    // Some servers close the whole connection over an oversized head. Gateways reject only its stream.
    if (!this.upstream.isGateway && requestListBytes(head) > session.settings.headerListBytesMax) {
      this.#closedBy = CLOSE_CAUSE.headTooLarge;
      // The exchange is in the middle of sending, and expects no callback from `write`.
      process.nextTick(() => this.#reportEnd());
    } else this.#sendHead(head, bytes);
    parts.ownRequestHeads.give(head);
    return head.length;
  }

  #sendHead(head: RequestHead, bytes: Buffer): void {
    const { session } = this.#connection;
    const { framing, length, lines } = head;
    this.#isHead = head.method === METHOD.head;
    const stream = (this.#stream = session.open(this));
    this.#rank = session.streamCount;
    const hasBody =
      framing.isChunked || framing.contentLength > 0 || this.#requestTrailers !== "none";
    const out = session.beginFields(fieldBytesMax(length, lines.count));
    putRequestFields(out, head, { bytes, isTls: this.upstream.isTls });
    session.endFields(stream, { isLast: !hasBody });
    if (!hasBody) return;
    this.#request = new FramedBody(new BodySender(session, stream), framing);
    this.#request.setTrailers(this.#requestTrailers);
  }

  #receiveHead(fields: FieldBlock, isLast: boolean): void {
    const { tools } = this.#connection;
    const { response } = tools;
    const stream = this.#stream as Stream;
    if (fields.isTooLarge) return this.#reject(CLOSE_CAUSE.responseHeadTooLarge);
    if (!response.compose(fields, { isLast, isHead: this.#isHead })) {
      return this.#reject(CLOSE_CAUSE.malformed);
    }
    const head = response.head as Buffer;
    const { isChunked } = response;
    const { at: end } = response.out;
    if (response.status < FINAL) {
      // Heads are not flow-controlled, so interim ones could pile up for a client that does not read.
      if (!this.#isPaused) this.owner?.upstreamBytes(head, 0, end);
      return;
    }
    stream.isAnswered = true;
    if (isLast) {
      this.owner?.upstreamBytes(head, 0, end);
      return this.owner?.upstreamEnded();
    }
    this.#response = new InboundBody(this.#connection, stream, { consumer: this, isChunked });
    if (end > DEFERRED_BYTES_MAX) return this.owner?.upstreamBytes(head, 0, end);
    // Hold back the head. The first DATA frame usually follows in the same read, and both then
    // reach the client in one write.
    copyBytes(head, 0, end, tools.joined, 0);
    this.#deferredBytes = end;
    this.#connection.deferred = this;
  }

  /** Fields that exceed the size limit are dropped, so that a gRPC call still gets its status. */
  #receiveTrailers(fields: FieldBlock, response: InboundBody): void {
    const { observer } = this.#connection.parts.settings;
    const isForbidden = this.upstream.isGateway
      ? isForbiddenFromGateway
      : isForbiddenResponseTrailer;
    if (fields.isTooLarge) observer.parseRefused("upstream", "HEAD_TOO_LARGE");
    const isValid = !fields.isMalformed || repairFields(fields);
    const trailers = isValid ? copyTrailers(fields, isForbidden) : null;
    if (trailers === null) return this.#reject(CLOSE_CAUSE.malformed);
    response.trailers = trailers;
    response.flush();
    this.#reportEnd();
  }

  #reject(cause: string): void {
    this.abort(cause, HTTP2_ERROR.protocol);
  }

  /** Reports how the stream ended, once the exchange has received everything that came before. */
  #reportEnd(): void {
    const { owner } = this;
    if (owner === null || (this.#response?.queuedBytes ?? 0) > 0) return;
    if (this.#response?.isDelivered === true) owner.upstreamEnded();
    else if (this.#closedBy !== null) {
      this.owner = null;
      owner.upstreamClosed(this.#closedBy);
    }
  }
}

/**
 * Another region's gateway reports its own errors in the trailers of a gRPC call that fails midway.
 */
function isForbiddenFromGateway(name: number): boolean {
  return name !== NAME.patinaError && isForbiddenResponseTrailer(name);
}

const FINAL = 200;
