/**
 * The request streams of one HTTP/3 connection. Each is served by the `ClientStream` that HTTP/2 also uses.
 *
 *   open ─► closing (the request has finished, and the client has yet to acknowledge that) ─► finished
 *
 * The addon retains a response until it is acknowledged, which the kernel does for TCP. A stream may retain
 * 64 KiB. If the network can carry more, it leases more from its app's share of window memory.
 *
 * Chromium retries any request over TCP, even a POST, whose stream is reset before it has read the
 * response's head. The edge uses that for requests that no machine has seen (see `large-uploads.ts`).
 * For the same reason, it discards the rest of an upload after an early response, and delays the reset
 * of a response that failed halfway.
 */
import {
  NAME_END,
  NAME_ID,
  NAME_START,
  STRIDE,
  VALUE_END,
  VALUE_START,
} from "../http/core/header-lines.ts";
import { Backlog, UNREAD_UNIT_BYTES } from "../exchange/core/unread-responses.ts";
import type { Exchange } from "../exchange/exchange.ts";
import { ClientStream, type StreamConnection } from "../http2/client-stream.ts";
import { type FieldSection, isConnectionSpecific } from "../http2/core/field-lines.ts";
import { BUDGETS, FrameBudget } from "../http2/core/frame-budget.ts";
import type { BodyRange, BufferSource } from "../http2/core/frame-output.ts";
import { HTTP2_ERROR } from "../http2/core/frames.ts";
import { ReceiveWindow } from "../http2/core/receive-window.ts";
import type { SessionStream, StreamSession } from "../http2/core/stream-session.ts";
import { WindowTuner } from "../http2/core/window-tuner.ts";
import { preciseClock } from "../http2/session-socket.ts";
import { WindowLease } from "../http2/window-lease.ts";
import { EVENT, FIELDS_FLAG, HTTP3_ERROR, SECTION } from "./binding.ts";
import { type Endpoint, sendLimitMaxOf, WINDOW_BYTES, WINDOW_BYTES_MAX } from "./endpoint.ts";
import type { EventReader } from "./event-reader.ts";
import { LARGE_UPLOAD_BYTES, LargeUploads } from "./large-uploads.ts";

export interface SessionOwner extends StreamConnection {
  readonly id: number;
  /** Called after a stream has been added or removed. */
  streamsChanged(): void;
  /** Closes the connection because the client has exceeded a limit. */
  fail(code: "HTTP3_RESETS" | "HTTP3_LOAD"): void;
}

interface DelayedReset {
  /** Time at which the reset is sent even if the client cannot read the response's head. */
  readonly byMs: number;
  isHeadReadable: boolean;
}

class RequestStream implements SessionStream {
  readonly number: number;
  readonly receiveWindow = new ReceiveWindow(WINDOW_BYTES);
  /** Null once the stream is closing. */
  request: ClientStream | null = null;
  hasSentAll = false;
  hasReceivedAll = false;
  isAnswered = false;
  isReset = false;
  isFromChromium = false;
  canRetryOverTcp = false;
  /** Bytes of the upload that the addon has dropped, in total and at the last check. */
  discardedBytes = 0;
  checkedDiscardedBytes = 0;
  interimCount = 0;
  sentBytes = 0;
  appId = "";
  sendLimit = WINDOW_BYTES;
  lease: WindowLease | null = null;
  /** Accounts for the retained bytes that the lease does not cover. */
  backlog: Backlog | null = null;
  /** Time by which a closing stream must have made progress, and its retained bytes at the last check. */
  closingUntilMs = Infinity;
  /** See `ClientStream.tailTimeoutMs`. */
  tailTimeoutMs: number | null = null;
  retainedBytes = Infinity;
  delayedReset: DelayedReset | null = null;

  constructor(number: number) {
    this.number = number;
  }

  /** A GOAWAY would fail the requests that Chromium has assigned to the connection but not yet sent. */
  get retriesElsewhere(): boolean {
    return this.isFromChromium && needsTcp(this);
  }
}

export class Http3Session implements StreamSession {
  readonly buffers: BufferSource;
  /** Number of requests so far. */
  requestCount = 0;
  /** Whether a response was so large that even a browser may leave part of it in its QUIC stack. */
  hasSentLargeBody = false;
  /** Whether the latest request was from Chromium. */
  isChromium = false;
  readonly #endpoint: Endpoint;
  readonly #owner: SessionOwner;
  readonly #streams = new Map<number, RequestStream>();
  #resets: FrameBudget | null = null;
  #tuner: WindowTuner | null = null;
  #largeUploads: LargeUploads | null = null;

  constructor(endpoint: Endpoint, owner: SessionOwner) {
    this.#endpoint = endpoint;
    this.#owner = owner;
    this.buffers = endpoint.sink.tools.buffers;
  }

  get streamCount(): number {
    return this.#streams.size;
  }

  handle(event: EventReader): void {
    if (event.kind === EVENT.request) return this.#open(event);
    const stream = this.#streams.get(event.stream);
    if (event.kind === EVENT.cancelled) return this.#cancelled(stream);
    if (stream === undefined) return;
    if (event.kind === EVENT.finished) {
      this.#remove(stream);
      this.#owner.streamsChanged();
    } else if (event.kind === EVENT.writable) {
      if (event.value === 1) this.#raiseSendLimit(stream);
      stream.request?.writable();
    } else if (event.kind === EVENT.data) {
      stream.hasReceivedAll = event.value === 1;
      (this.#tuner ??= new WindowTuner(preciseClock, WINDOW_BYTES_MAX)).startWindow(
        stream.receiveWindow,
      );
      stream.request?.dataReceived(event.bytes, event, stream.hasReceivedAll);
    } else if (event.kind === EVENT.malformed) stream.request?.bodyFailed();
    else if (event.kind === EVENT.discarded) {
      stream.hasReceivedAll = event.value === 0;
      stream.discardedBytes += event.value;
    } else {
      stream.hasReceivedAll = true;
      stream.request?.fieldsReceived(event.readFields(this.#owner.tools.fields));
    }
  }

  /** Handles the deadlines that have passed, and returns the earliest one that is left. */
  sweep(nowMs: number): number {
    let nextMs = Infinity;
    for (const stream of this.#streams.values()) {
      if (stream.closingUntilMs <= nowMs) this.#checkClosing(stream);
      else if ((stream.request?.deadlineMs ?? Infinity) <= nowMs) stream.request?.onDeadline(nowMs);
      nextMs = Math.min(nextMs, stream.request?.deadlineMs ?? stream.closingUntilMs);
    }
    return nextMs;
  }

  drain(): void {
    for (const { request } of this.#streams.values()) request?.drain();
  }

  exchanges(): Exchange[] {
    return [...this.#streams.values()].flatMap(({ request }) => request?.exchanges() ?? []);
  }

  /** Ends all requests after the connection has closed. */
  close(): void {
    for (const stream of this.#streams.values()) this.#remove(stream);
  }

  // ------------------------------------------------------------ called by the requests

  sendFields(stream: RequestStream, { status, lines, bytes, base, isLast }: FieldSection): void {
    if (status === MISDIRECTED && needsTcp(stream)) {
      return this.#abort(stream, HTTP3_ERROR.versionFallback);
    }
    const { entries } = lines;
    if (offsets.length < lines.count * 4) offsets = new Uint32Array(lines.count * 8);
    let at = 0;
    for (let line = 0; line < lines.count * STRIDE; line += STRIDE) {
      if (isConnectionSpecific(entries[line + NAME_ID] as number)) continue;
      offsets[at] = base + (entries[line + NAME_START] as number);
      offsets[at + 1] = base + (entries[line + NAME_END] as number);
      offsets[at + 2] = base + (entries[line + VALUE_START] as number);
      offsets[at + 3] = base + (entries[line + VALUE_END] as number);
      at += 4;
    }
    const section = sectionOf(status, isLast);
    const { calls, flushSoon } = this.#endpoint;
    calls.sendFields(this.#owner.id, stream.number, section, status, bytes, offsets, at / 4);
    flushSoon();
    if (section === SECTION.interimHead) stream.interimCount += 1;
    else stream.isAnswered = true;
    // A response can outlast its exchange, which knows the app.
    if (section === SECTION.finalHead) stream.appId = stream.request?.appId ?? "";
    stream.hasSentAll ||= isLast;
  }

  isBacklogged(stream: RequestStream): boolean {
    return stream.interimCount >= INTERIM_RESPONSES_MAX;
  }

  send(stream: RequestStream, { bytes, start, end }: BodyRange, isLast: boolean): number {
    if (stream.hasSentAll) return end;
    const isCounted = stream.sentBytes + end - start > UNREAD_UNIT_BYTES;
    if (isCounted && !this.#resizeBacklog(stream, end - start)) {
      this.#dropResponse(stream);
      return end;
    }
    const { calls, flushSoon } = this.#endpoint;
    const { number, sendLimit } = stream;
    const stop = calls.send(this.#owner.id, number, bytes, end, start, isLast ? 1 : 0, sendLimit);
    flushSoon();
    stream.hasSentAll = isLast && stop === end;
    stream.sentBytes += stop - start;
    this.hasSentLargeBody ||= stream.sentBytes > WINDOW_BYTES;
    return stop;
  }

  returnCredit(stream: RequestStream, bytes: number): void {
    const window = stream.receiveWindow;
    if (stream.hasReceivedAll || !window.consume(bytes)) return;
    const { calls, flushSoon } = this.#endpoint;
    this.#tuner?.setRoundTrip(calls.roundTripMicros(this.#owner.id) / 1000);
    const growth = this.#tuner?.growthOf(window) ?? 0;
    if (growth > 0 && stream.request?.reserveWindow(growth) === true) window.grow(growth);
    calls.returnCredit(this.#owner.id, stream.number, window.takeCredit());
    flushSoon();
  }

  reset(stream: RequestStream, code: number): void {
    if (stream.request === null) return;
    const isComplete = code === HTTP2_ERROR.none && stream.hasSentAll;
    if (code === HTTP2_ERROR.internal && shouldDelayReset(stream)) {
      const { deadlines, settings } = this.#owner.share.parts;
      const byMs = deadlines.nowMs + settings.times.stalledBodyMs;
      stream.delayedReset = { byMs, isHeadReadable: false };
      stream.hasSentAll = true;
    }
    if (!isComplete && stream.delayedReset === null) {
      this.#abort(stream, ERROR_BY_HTTP2_ERROR.get(code) ?? HTTP3_ERROR.internal);
    } else if (!stream.hasReceivedAll) {
      this.#endpoint.calls.reset(this.#owner.id, stream.number, HTTP3_ERROR.none);
      this.#endpoint.flushSoon();
    }
    this.#startClosing(stream);
  }

  reject(stream: RequestStream, code: number): void {
    if (stream.request !== null) this.countCancellation(stream);
    this.reset(stream, code);
  }

  countCancellation(stream: RequestStream): void {
    if (!stream.isAnswered) this.#spendReset();
  }

  wakePeer(): void {
    // QUIC itself signals the end of a stream.
  }

  // ------------------------------------------------------------ steps

  #spendReset(): void {
    this.#resets ??= new FrameBudget(BUDGETS.HTTP2_RESETS);
    const { nowMs } = this.#owner.share.parts.deadlines;
    if (!this.#resets.spend(nowMs)) this.#owner.fail("HTTP3_RESETS");
  }

  #open(event: EventReader): void {
    const owner = this.#owner;
    const stream = new RequestStream(event.stream);
    const fields = event.readFields(owner.tools.fields);
    stream.hasReceivedAll = (event.value & FIELDS_FLAG.isLast) !== 0;
    this.isChromium = stream.isFromChromium = (event.value & FIELDS_FLAG.isFromChromium) !== 0;
    stream.canRetryOverTcp = (event.value & FIELDS_FLAG.canRetryOverTcp) !== 0;
    this.#streams.set(stream.number, stream);
    this.requestCount += 1;
    this.#endpoint.requests.add();
    owner.streamsChanged();
    const mayMove = stream.canRetryOverTcp && !stream.hasReceivedAll;
    if (mayMove && (this.#largeUploads ??= new LargeUploads()).shouldMove(fields)) {
      this.#endpoint.uploadFallbacks.add();
      this.#abort(stream, HTTP3_ERROR.versionFallback);
      return this.#startClosing(stream);
    }
    stream.request = new ClientStream(owner, stream);
    stream.request.start(fields, stream.hasReceivedAll);
  }

  #cancelled(stream: RequestStream | undefined): void {
    // The client may have cancelled the stream before its headers were complete.
    if (stream === undefined) return this.#spendReset();
    if (stream.isReset) return;
    this.countCancellation(stream);
    const { request } = stream;
    stream.isReset = stream.hasSentAll = true;
    this.#startClosing(stream);
    request?.wasReset();
  }

  #abort(stream: RequestStream, code: number): void {
    stream.isReset = stream.hasSentAll = true;
    this.#endpoint.calls.reset(this.#owner.id, stream.number, code);
    this.#endpoint.flushSoon();
  }

  #startClosing(stream: RequestStream): void {
    const { deadlines, settings } = this.#owner.share.parts;
    stream.tailTimeoutMs ??= stream.request?.tailTimeoutMs ?? null;
    stream.request = null;
    if (stream.closingUntilMs < Infinity) return;
    const isSending = !stream.isReset && stream.hasReceivedAll;
    const stalledMs = (isSending ? stream.tailTimeoutMs : null) ?? settings.times.stalledBodyMs;
    const waitMs = stream.delayedReset === null ? stalledMs : DELAYED_RESET_CHECK_MS;
    stream.closingUntilMs = deadlines.nowMs + waitMs;
    this.#owner.deadlineMoved(stream.closingUntilMs);
  }

  /** A client that never acknowledges or ends a stream must not be able to keep its memory in use. */
  #checkClosing(stream: RequestStream): void {
    const retainedBytes = this.#endpoint.calls.retainedBytes(this.#owner.id, stream.number);
    if (stream.delayedReset !== null) this.#checkDelayedReset(stream, retainedBytes);
    else if (stream.isReset) this.#owner.fail("HTTP3_LOAD");
    else if (retainedBytes >= stream.retainedBytes && !isFinishingUpload(stream)) {
      this.#abort(stream, HTTP3_ERROR.cancelled);
    }
    stream.checkedDiscardedBytes = stream.discardedBytes;
    stream.retainedBytes = retainedBytes;
    stream.closingUntilMs = Infinity;
    this.#startClosing(stream);
  }

  /** Sends the reset one check after the head has become readable, so that the client has time to read it. */
  #checkDelayedReset(stream: RequestStream, retainedBytes: number): void {
    const delayed = stream.delayedReset as DelayedReset;
    const isOverdue = this.#owner.share.parts.deadlines.nowMs >= delayed.byMs;
    if (stream.isReset || delayed.isHeadReadable || isOverdue) {
      stream.delayedReset = null;
      return this.#abort(stream, HTTP3_ERROR.internal);
    }
    // Retained bytes include an overhead, so they exceed the body until the client acknowledges part of it.
    delayed.isHeadReadable = stream.hasReceivedAll && retainedBytes <= stream.sentBytes;
  }

  /** Accounts for the retained bytes, and for as many added ones as the stream can retain. */
  #resizeBacklog(stream: RequestStream, addedBytes: number): boolean {
    const backlog = (stream.backlog ??= new Backlog(this.#owner.share.parts.unread, stream.appId, {
      measureBacklog: () => void this.#resizeBacklog(stream, 0),
      dropResponse: () => this.#dropResponse(stream),
    }));
    const retainedBytes = this.#endpoint.calls.retainedBytes(this.#owner.id, stream.number);
    const leasedBytes = stream.sendLimit - WINDOW_BYTES;
    const bounded = (bytes: number): number => Math.min(bytes, stream.sendLimit);
    // The first call records the progress since the last one.
    backlog.resize(bounded(retainedBytes), leasedBytes);
    return backlog.resize(bounded(retainedBytes + addedBytes), leasedBytes);
  }

  /** The addon frees the retained bytes only when the stream has closed, so they count until then. */
  #dropResponse(stream: RequestStream): void {
    if (stream.request !== null) return stream.request.dropResponse();
    if (stream.isReset) return;
    this.#owner.share.parts.settings.observer.parseRefused("client", "HTTP2_UNREAD");
    this.#abort(stream, HTTP3_ERROR.excessiveLoad);
  }

  #raiseSendLimit(stream: RequestStream): void {
    const limitMax = sendLimitMaxOf(this.#endpoint.calls.roundTripMicros(this.#owner.id));
    const growth = Math.min(stream.sendLimit, limitMax - stream.sendLimit);
    if (growth <= 0 || stream.request === null) return;
    const { windows } = this.#owner.share.parts.settings.limits;
    stream.lease ??= new WindowLease(windows, stream.appId);
    if (stream.lease.extend(growth)) stream.sendLimit += growth;
  }

  #remove(stream: RequestStream): void {
    const { request } = stream;
    this.#streams.delete(stream.number);
    stream.request = null;
    stream.hasSentAll = true;
    stream.lease?.release();
    stream.backlog?.resize(0);
    request?.wasReset();
  }
}

/**
 * Returns true if a reset should replace the edge's own 421. Browsers retry only one 421 per request,
 * and need that retry if their TCP connection is also older than the app's client certificate setting.
 */
function needsTcp({ canRetryOverTcp, request }: RequestStream): boolean {
  return canRetryOverTcp && request?.errorCode === "CLIENT_CERT_NEEDS_TCP";
}

/** Returns true if a small upload, whose end Chromium waits for, has advanced since the last check. */
function isFinishingUpload({ discardedBytes, checkedDiscardedBytes }: RequestStream): boolean {
  return discardedBytes > checkedDiscardedBytes && discardedBytes <= LARGE_UPLOAD_BYTES;
}

/** Returns true if an immediate reset could make the client retry a request that has had an effect. */
function shouldDelayReset(stream: RequestStream): boolean {
  return stream.isFromChromium && stream.isAnswered && !stream.hasSentAll;
}

function sectionOf(status: number, isLast: boolean): (typeof SECTION)[keyof typeof SECTION] {
  if (status === 0) return SECTION.trailers;
  if (status < 200) return SECTION.interimHead;
  return isLast ? SECTION.onlyHead : SECTION.finalHead;
}

/** Scratch memory for `sendFields`. */
let offsets = new Uint32Array(256);

/** The mapping of RFC 9114 appendix A.4. A malformed request has its own code in HTTP/3. */
const ERROR_BY_HTTP2_ERROR = new Map<number, number>([
  [HTTP2_ERROR.cancel, HTTP3_ERROR.cancelled],
  [HTTP2_ERROR.enhanceYourCalm, HTTP3_ERROR.excessiveLoad],
  [HTTP2_ERROR.protocol, HTTP3_ERROR.message],
]);
const MISDIRECTED = 421;
const DELAYED_RESET_CHECK_MS = 100;
/** Headers are retained until they are acknowledged, so a machine's further 1xx responses are dropped. */
const INTERIM_RESPONSES_MAX = 4;
