/**
 * Forwards a response from an upstream to the client. It validates and rewrites the head, and streams
 * the body with backpressure.
 *
 * A head and the body bytes that arrive with it are sent in one write. Longer bodies are read into
 * a dedicated buffer and written from it without copying, or are spliced if both sockets are plain
 * TCP.
 */
import { grpcStatusIn } from "../../http/core/grpc-status.ts";
import { GrowingBuffer } from "../../sockets/growing-buffer.ts";
import type { Splice } from "../../sockets/types.ts";
import { Body, BODY } from "../../http/core/body.ts";
import {
  CONNECTION_CLOSE,
  CONNECTION_KEEP_ALIVE,
  CONNECTION_NONE,
  CONNECTION_UPGRADE,
  RESPONSE_ADDED_BYTES_MAX,
  writeResponseHead,
} from "../../http/core/response-head-writer.ts";
import { headerValues } from "../../http/core/header-edits.ts";
import { DONE, MORE } from "../../http/core/header-lines.ts";
import { METHOD } from "../../http/core/methods.ts";
import type { RefusalCode } from "../../http/core/refusal.ts";
import type { ResponseHead } from "../../http/core/response-head.ts";
import type { Window } from "../../http/types.ts";
import type { ExchangeContext } from "../exchange-context.ts";
import { GATEWAY_HEAD_LIMITS } from "../../http/gateway-limits.ts";
import { afterEmptyLines, readResponseHead } from "../../http/read-response-head.ts";
import type { ResponseOutput } from "./response-output.ts";
import { ResponsePace, type TimeoutCause } from "./response-pace.ts";
import { assert } from "#base/errors.ts";
import { ByteList } from "../../http/core/chunked.ts";
import { type BodyTap, CONTINUE, type ResponseVerdict, RETRY } from "../filter.ts";
import type { Pipeline } from "../pipeline.ts";
import { TransformedBody, type TransformEvents } from "./transformed-body.ts";

/**
 * The result of forwarding upstream bytes. `more`: the response continues. `whole`: the response is
 * complete. `refused`: the bytes are invalid; see `refusal`.
 */
type BodyVerdict = "more" | "whole" | "refused";

/**
 * The result of reading response heads. `begun`: the final head was sent, and its body follows. `upgraded`: a
 * 101 response was sent. `leftover`: the bytes belong to an earlier exchange on the same connection.
 * `filtered`: a filter has discarded the response; see `filterVerdict`. `hedged`: another attempt replaces
 * this server error.
 */
export type HeadVerdict = BodyVerdict | "begun" | "upgraded" | "leftover" | "filtered" | "hedged";

/** The events of a body transform, which works asynchronously. */
type ForwarderEvents = Pick<TransformEvents, "ended" | "failed">;

/** The response side of an exchange. It is reused along with the exchange. */
export class ResponseForwarder {
  /** Whether any response byte has arrived, including from an interim response. */
  hasBegun = false;
  readonly output: ResponseOutput;
  /** The error code that explains why the upstream's bytes were rejected (`refused`). */
  refusal: RefusalCode = "STATUS_LINE";
  filterVerdict: ResponseVerdict = CONTINUE;
  /** The status of the last response that a filter or a hedge has discarded. */
  discardedStatus = 0;
  /** Whether any of the body has arrived together with the head. */
  beganWithBody = false;
  /** Whether the upstream connection can be reused once the response is complete. */
  isUpstreamPersistent = false;
  /** Whether the client connection can be reused once the response is complete. */
  isClientPersistent = false;
  /** Whether a 101 response switched to the WebSocket protocol. */
  isWebSocket = false;
  /** Whether the body in progress has a media type of streams without an end. */
  isEndless = false;

  readonly #context: ExchangeContext;
  readonly #pipeline: Pipeline;
  readonly #events: TransformEvents;
  /** Created on first use, because a response that arrives in one read needs no timeout. */
  #pace: ResponsePace | null = null;
  readonly #body: Body;
  #head: ResponseHead | null = null;
  #hasInterim = false;
  /** Whether the edge or an earlier machine has already sent `100 Continue` to the client. */
  #wasContinued = false;
  /** The bytes of an incomplete head. */
  #partial: GrowingBuffer | null = null;
  /** If a chunked body is being decoded, the start and end offsets of the data in the current bytes. */
  #ranges: number[] | null = null;
  #transform: TransformedBody | null = null;
  /** The trailers of a chunked body that is being transformed. */
  #trailers: ByteList | null = null;
  #tap: BodyTap | null = null;
  /** Like `#ranges`, for a chunked body that is tapped and forwarded with its framing. */
  #tappedRanges: number[] | null = null;

  constructor(
    context: ExchangeContext,
    pipeline: Pipeline,
    output: ResponseOutput,
    events: ForwarderEvents,
  ) {
    this.#context = context;
    this.#pipeline = pipeline;
    this.#events = {
      failed: (cause) => events.failed(cause),
      moved: (data) => {
        this.#writeTap(data, 0, data.length);
        this.#paceOf().moved();
      },
      ending: () => this.#endTap(),
      ended: () => events.ended(),
    };
    this.output = output;
    const { chunkOverheadBytesMax, headBytesMax } = context.parts.settings.sizes;
    this.#body = new Body(Math.max(chunkOverheadBytesMax, headBytesMax), { repairsChunks: true });
  }

  /**
   * Whether part of the response has yet to be written, although the upstream may have finished.
   */
  get isFlushing(): boolean {
    return this.output.hasBuffered || this.#transform?.isFinished === false;
  }

  reset(): void {
    this.#transform?.destroy();
    this.#transform = this.#trailers = this.#tap = this.#tappedRanges = null;
    this.hasBegun = false;
    this.#hasInterim = false;
    this.output.reset();
    this.#pace = null;
    this.#partial = null;
    this.#ranges = null;
    this.#giveHead();
  }

  /**
   * Parses any interim responses and then the final head. The bytes are valid only during the call.
   * After a 101, `window.start` points past its head.
   */
  takeHeads(window: Window): HeadVerdict {
    if (!this.hasBegun) window.start = afterEmptyLines(window.bytes, window.start, window.end);
    if (window.start === window.end) return "more";
    this.hasBegun = true;
    let partial = this.#partial;
    if (partial !== null) {
      window.bytes = partial.append(window.bytes, window.start, window.end).bytes;
      window.start = 0;
      window.end = window.bytes.length;
      this.#partial = null;
    }
    for (let repairs = 0; ; partial = null) {
      this.#head ??= this.#takeHead();
      const head = this.#head;
      const verdict = readResponseHead(head, window);
      if (verdict === MORE) {
        if (window.end > window.start) {
          this.#partial =
            partial ?? new GrowingBuffer().append(window.bytes, window.start, window.end);
        }
        return "more";
      }
      if (verdict !== DONE) {
        const isLeftover = head.refusal === "STATUS_LINE" && !this.#hasInterim;
        const isOthers = isLeftover && this.#context.record.wasReused;
        return isOthers ? "leftover" : this.#refuse(head.refusal);
      }
      if (head.status >= 200) return this.#begin(head, window);
      if (head.status === 101) return this.#upgrade(head, window);
      if (head.needsRepair && ++repairs > REPAIRS_PER_READ_MAX) return this.#refuse("HEAD_SYNTAX");
      this.#passInterim(head, window);
    }
  }

  /** Forwards body bytes, which are valid only during the call. */
  passBody(bytes: Buffer, start: number, end: number): BodyVerdict {
    const { client, connection, parts } = this.#context;
    const stop = this.#body.advance(bytes, start, end);
    if (stop < 0) return this.#refuse(this.#body.refusal);
    if (stop < end) this.isUpstreamPersistent = false;
    const isWhole = this.#isWhole(stop < end);
    if (this.#transform !== null) {
      this.#feed(this.#transform, { bytes, start, end: stop });
      return this.#moved(isWhole);
    }
    if (this.#tap !== null) this.#tapBody({ bytes, start, end: stop }, isWhole);
    const isAsItCame = this.#ranges === null && this.#editCount() === 0;
    const readTarget = connection?.readTarget;
    // A queued write keeps its whole read buffer allocated, however few bytes it has. Only the
    // first queued write may do so, and later ones are copied.
    if (isAsItCame && readTarget?.owns(bytes) === true && client.pendingBytes === 0) {
      if (this.output.write(bytes.subarray(start, stop))) readTarget.release(bytes);
    } else {
      const { writer, responseSlab } = parts;
      responseSlab.reserve(stop - start + this.#editCount());
      writer.target = responseSlab.bytes;
      writer.at = responseSlab.at;
      this.#putBody(bytes, start, stop);
      this.#send(responseSlab.commit(writer.at));
    }
    return this.#moved(isWhole);
  }

  /**
   * Returns where and how much to splice, or null. Only a body with a Content-Length can be
   * spliced, because it needs no parsing.
   */
  nextSplice(): Splice | null {
    const { kind, left } = this.#body;
    if (kind !== BODY.length || left < SPLICED_BYTES_MIN || this.output.isBehind) return null;
    const isPlain = this.#transform === null && this.#tap === null;
    const target = isPlain ? (this.#context.client.idleHandle ?? null) : null;
    return target === null ? null : { target, bytesMax: left };
  }

  spliced(length: number): BodyVerdict {
    this.#body.skip(length);
    this.#context.record.bytesOut += length;
    return this.#moved(this.#body.isComplete);
  }

  /** Handles the end of the upstream's stream. Returns false if that truncates the response. */
  endOfStream(): boolean {
    this.isUpstreamPersistent = false;
    return this.#body.endOfStream() && this.#isWhole(true);
  }

  /**
   * Whether the body is complete, so that only trailers or the end of the upstream's stream can
   * follow.
   */
  get hasCompleteBody(): boolean {
    return this.#body.isComplete;
  }

  /** Ends the input of any open body transform or tap. Call it before the upstream is released. */
  upstreamFinished(): void {
    if (this.#transform === null) return this.#endTap();
    const chunked = this.#trailers;
    const separate = this.#context.connection?.trailers;
    // The trailer section of a chunked body ends with an empty line.
    if (chunked !== null) this.#transform.end(chunked.bytes.subarray(0, chunked.length - 2));
    else this.#transform.end(separate instanceof Buffer ? separate : NO_LINES);
  }

  /** Resumes an upstream that was paused for backpressure, so that its connection can be reused. */
  resumeUpstream(): void {
    if (this.#transform === null) this.output.resume();
    else this.#transform.resumeUpstream();
  }

  /** Resumes writing after the client's write buffer has drained. */
  clientDrained(): void {
    if (!this.output.isBehind) return;
    this.output.flush();
    this.#paceOf().moved();
    this.output.resumeIfRoom();
  }

  /** Handles a half-close by the client, which may still be reading or may have disconnected. */
  clientEnded(): void {
    this.#paceOf().clientEnded(this.#canProbe());
  }

  /** Returns which side caused a timeout. */
  blameTimeout(): TimeoutCause {
    return this.#paceOf().blameTimeout(this.#canProbe(), this.output.isPaused);
  }

  #paceOf(): ResponsePace {
    return (this.#pace ??= new ResponsePace(this.#context));
  }

  #moved(isWhole: boolean): BodyVerdict {
    if (isWhole) return "whole";
    this.#paceOf().moved();
    const { client, connection } = this.#context;
    if (client.isHttp2 && connection !== null) connection.isStreaming = this.#needsOwnBuffer();
    return "more";
  }

  /** A stream queues a copy of each read, so one that is backpressured gets smaller reads and no buffer. */
  #needsOwnBuffer(): boolean {
    if (this.#context.client.isHttp2 && this.output.isPaused) return false;
    return this.#body.kind !== BODY.length || this.#body.left > COPIED_BODY_BYTES_MAX;
  }

  /**
   * Returns whether the response is complete. Between two HTTP/2 peers, trailers can follow a body with a
   * Content-Length, so the client learns about them here, before the body's last bytes are written.
   */
  #isWhole(isFinal: boolean): boolean {
    const { client, connection } = this.#context;
    if (!this.#body.isComplete) return false;
    if (!client.isHttp2 || this.#body.kind !== BODY.length) return true;
    const trailers = connection?.trailers ?? "none";
    const isPending = trailers === "pending";
    if (this.#transform === null) client.setTrailers?.(isPending && isFinal ? "none" : trailers);
    return !isPending || isFinal;
  }

  #canProbe(): boolean {
    return this.#ranges === null && this.#body.isBetweenChunks && !this.output.hasBuffered;
  }

  #passInterim(head: ResponseHead, window: Window): void {
    const { record } = this.#context;
    if (!this.#hasInterim) this.#wasContinued = record.hasContinued;
    this.#hasInterim = true;
    // Send only one 100, because some clients send their body again for each.
    const isRepeated = head.status === 100 && this.#wasContinued;
    record.hasContinued ||= head.status === 100;
    // Interim responses must not be sent to an HTTP/1.0 client (RFC 9110 section 15.2).
    if (record.httpMinor === 1 && !isRepeated) this.#writeHead(head, window, CONNECTION_NONE);
    window.start += head.length;
    head.reset();
  }

  #begin(head: ResponseHead, window: Window): HeadVerdict {
    const { client, connection, record } = this.#context;
    const firstByteMs = record.elapsedMs();
    record.attemptLog.responded(head.status, firstByteMs);
    if (this.#context.hedge?.discards(head.status) === true) {
      this.discardedStatus = head.status;
      return "hedged";
    }
    if (client.isGrpc && connection?.trailers === "none")
      record.grpcStatus = grpcStatusIn(window.bytes, window.start, window.start + head.length);
    const verdict = (this.filterVerdict = this.#filter(head, window));
    if (verdict === RETRY) return "filtered";
    const bodyAt = window.start + head.length;
    this.#startBody(head);
    const stop = this.#body.advance(window.bytes, bodyAt, window.end);
    if (stop < 0 && verdict === CONTINUE) return this.#refuse(this.#body.refusal);
    record.firstByteMs = firstByteMs;
    const mayBringBody = this.#body.kind === BODY.none && this.#announcesBody(head);
    this.isUpstreamPersistent = head.isPersistent && stop === window.end && !mayBringBody;
    if (connection !== null) connection.keptIdleMs = head.keptIdleSeconds * 1000;
    if (verdict !== CONTINUE) {
      // The edge does not wait for the rest of a discarded body.
      this.isUpstreamPersistent &&= this.#body.isComplete;
      this.discardedStatus = head.status;
      return "filtered";
    }
    if (client.isConnect === true && head.status < 300) return this.#refuse("STATUS_UPGRADE");
    record.status = head.status;
    const isWhole = this.#isWhole(stop < window.end);
    const transform = this.#transform;
    const isDelimited =
      transform === null
        ? this.#body.kind !== BODY.untilClose && this.#ranges === null
        : record.httpMinor === 1;
    this.isClientPersistent = this.#context.isPersistent && isDelimited;
    window.end = transform === null ? stop : bodyAt;
    if (this.#tap !== null && transform === null)
      this.#tapBody({ bytes: window.bytes, start: bodyAt, end: stop }, isWhole);
    this.#writeHead(head, window, this.#connectionValue());
    if (!isWhole) this.isEndless = isEndless(head, window);
    this.#giveHead();
    if (transform !== null)
      this.#feed(transform, { bytes: window.bytes, start: bodyAt, end: stop });
    if (isWhole) return "whole";
    if (connection !== null) connection.isStreaming = this.#needsOwnBuffer();
    this.#paceOf().moved();
    this.beganWithBody = stop > bodyAt;
    return "begun";
  }

  /** Runs the response filters, and takes over the body transform that one of them may have attached. */
  #filter(head: ResponseHead, window: Window): ResponseVerdict {
    const verdict = this.#pipeline.filterResponse(head, window);
    const { response } = this.#pipeline;
    if (response.tap !== null) {
      this.#tap = response.tap;
      this.output.readAheadBytes = response.tap.bytesMax;
      response.tap = null;
    }
    if (response.transform === null) return verdict;
    const ends = { stream: response.transform, output: this.output };
    this.#transform = new TransformedBody(this.#context, ends, this.#events);
    response.transform = null;
    return verdict;
  }

  /**
   * Passes the body data that was just scanned, without its framing, to a filter's transform
   * stream.
   */
  #feed(transform: TransformedBody, { bytes, start, end }: Window): void {
    const ranges = this.#ranges?.splice(0) ?? [start, end];
    this.#body.edits?.clear();
    for (let at = 0; at < ranges.length; at += 2) {
      transform.write(bytes, ranges[at] as number, ranges[at + 1] as number);
    }
  }

  /** Passes the body data that was just scanned, without its framing, to a filter's tap. */
  #tapBody({ bytes, start, end }: Window, isWhole: boolean): void {
    const ranges = this.#ranges ?? this.#tappedRanges?.splice(0) ?? [start, end];
    for (let at = 0; at < ranges.length; at += 2)
      this.#writeTap(bytes, ranges[at] as number, ranges[at + 1] as number);
    if (isWhole) this.#endTap();
  }

  #endTap(): void {
    const tap = this.#tap;
    this.#tap = this.#tappedRanges = null;
    tap?.end();
  }

  #writeTap(bytes: Buffer, start: number, end: number): void {
    if (this.#tap === null || this.#tap.write(bytes, start, end)) return;
    this.#tap = this.#tappedRanges = null;
    this.output.readAheadBytes = 0;
  }

  /**
   * Returns whether a response that must not have a body announces one, as is usual for HEAD. Some
   * servers send that body anyway, and on a reused connection it would be mistaken for the next
   * response.
   */
  #announcesBody({ framing, status }: ResponseHead): boolean {
    const { authSession, methodId } = this.#context.record;
    // The handshake must continue on this connection, which no other client uses.
    if (authSession !== null && (status === 401 || status === 407)) return false;
    if (methodId === METHOD.head) return framing.contentLength !== 0;
    return framing.isChunked || framing.contentLength > 0;
  }

  /** Determines the body's framing (RFC 9112 section 6.3). */
  #startBody(head: ResponseHead): void {
    const { framing } = head;
    const { httpMinor, methodId } = this.#context.record;
    if (methodId === METHOD.head || head.isBodiless) this.#body.startNone();
    else if (framing.isChunked) {
      const isOwn = this.#context.connection?.trailers !== undefined;
      if (httpMinor === 1 && this.#transform === null) {
        this.#tappedRanges = this.#tap && [];
        const onData =
          this.#tap && ((start: number, end: number) => this.#tappedRanges?.push(start, end));
        this.#body.startChunked({ isOwn, onData });
      } else {
        const ranges: number[] = [];
        this.#ranges = ranges;
        const trailers = (this.#trailers = this.#transform && new ByteList());
        const onData = (start: number, end: number): number => ranges.push(start, end);
        this.#body.startChunked({ isOwn, onData, trailers });
      }
    } else if (framing.contentLength >= 0) this.#body.startLength(framing.contentLength);
    else this.#body.startUntilClose();
  }

  #connectionValue(): Uint8Array {
    if (!this.isClientPersistent) return CONNECTION_CLOSE;
    return this.#context.record.httpMinor === 0 ? CONNECTION_KEEP_ALIVE : CONNECTION_NONE;
  }

  /** Writes the rewritten head, and the body bytes that arrived with it, in a single write. */
  #writeHead(head: ResponseHead, window: Window, connection: Uint8Array): void {
    const { client, parts, record } = this.#context;
    const { writer, responseSlab } = parts;
    const bodyAt = window.start + head.length;
    const bodyBytes = head.status < 200 ? 0 : window.end - bodyAt;
    const idBytes = record.idEnd - record.idStart;
    const appLines = record.status === 0 ? NO_LINES : this.#pipeline.response.lines;
    const addedBytes =
      appLines.length + RESPONSE_ADDED_BYTES_MAX + idBytes + client.addedLines.length;
    responseSlab.reserve(head.length + addedBytes + bodyBytes + this.#editCount());
    writer.source = window.bytes;
    writer.base = window.start;
    writer.target = responseSlab.bytes;
    writer.at = responseSlab.at;
    writeResponseHead(writer, head, {
      id: { bytes: record.head, start: record.idStart, end: record.idEnd },
      addedLines: client.addedLines,
      connection,
      appLines,
      hasVia: record.policy.hasVia,
      dates: parts.dates,
      dropsChunked: record.httpMinor === 0,
      keepsErrorCode: record.upstream?.isGateway === true,
    });
    if (bodyBytes > 0) this.#putBody(window.bytes, bodyAt, window.end);
    const isLast = !this.isClientPersistent && head.status >= 200 && this.#body.isComplete;
    this.#send(responseSlab.commit(writer.at), isLast && this.#transform === null);
  }

  /**
   * Writes bytes from the thread's shared response buffer, and frees them if the socket accepted
   * them immediately.
   */
  #send(taken: Buffer, isLast = false): void {
    if (taken.length > 0 && !this.output.write(taken, isLast))
      this.#context.parts.responseSlab.rewind(taken);
  }

  #editCount(): number {
    return this.#body.kind === BODY.chunked ? (this.#body.edits?.count ?? 0) : 0;
  }

  /** Appends body bytes to the output, decoding or repairing the chunk framing if needed. */
  #putBody(bytes: Buffer, start: number, end: number): void {
    const { writer } = this.#context.parts;
    const ranges = this.#ranges;
    if (ranges === null) {
      if (this.#editCount() === 0) writer.put(bytes, start, end);
      else this.#body.edits?.copy(writer, bytes, { start, end });
      return;
    }
    this.#body.edits?.clear();
    for (let index = 0; index < ranges.length; index += 2) {
      writer.put(bytes, ranges[index] as number, ranges[index + 1] as number);
    }
    ranges.length = 0;
  }

  #upgrade(head: ResponseHead, window: Window): HeadVerdict {
    const { canUpgrade, client, record } = this.#context;
    if (!canUpgrade) return this.#refuse("STATUS_SWITCH");
    if (client.acceptsUpgrade?.((name) => headerValues(head.lines, window, name)) === false) {
      return this.#refuse("STATUS_UPGRADE");
    }
    const verdict = this.#pipeline.filterResponse(head, window);
    assert(verdict === CONTINUE, "filters only edit a 101 response");
    record.status = 101;
    record.firstByteMs = record.elapsedMs();
    record.attemptLog.responded(101, record.firstByteMs);
    this.#writeHead(head, window, CONNECTION_UPGRADE);
    window.start += head.length;
    this.isWebSocket = head.connection.isWebSocket;
    this.#giveHead();
    return "upgraded";
  }

  #refuse(code: RefusalCode): "refused" {
    this.refusal = code;
    return "refused";
  }

  #takeHead(): ResponseHead {
    const { parts, record } = this.#context;
    return (
      record.upstream?.isGateway === true ? parts.gatewayResponseHeads : parts.responseHeads
    ).take();
  }

  #giveHead(): void {
    if (this.#head === null) return;
    const { gatewayResponseHeads, responseHeads } = this.#context.parts;
    (this.#head.limits === GATEWAY_HEAD_LIMITS ? gatewayResponseHeads : responseHeads).give(
      this.#head,
    );
    this.#head = null;
  }
}

function isEndless({ framing, lines }: ResponseHead, window: Window): boolean {
  if (framing.contentLength >= 0) return false;
  return ENDLESS_TYPES.test(headerValues(lines, window, "content-type")[0] ?? "");
}

const ENDLESS_TYPES = /^(?:text\/event-stream|multipart\/x-mixed-replace)/i;
/**
 * A body with at most this many bytes remaining is copied. A longer one gets a dedicated read
 * buffer.
 */
const COPIED_BODY_BYTES_MAX = 16_384;
/**
 * Minimum remaining size for splicing, which needs one more system call than copying. The exact
 * value is arbitrary.
 */
const SPLICED_BYTES_MIN = 32_768;
/**
 * Maximum number of malformed interim (1xx) responses repaired per read. Each repair copies the
 * rest of the read, so a flood would take quadratic time.
 */
const REPAIRS_PER_READ_MAX = 16;
const NO_LINES = new Uint8Array(0);
