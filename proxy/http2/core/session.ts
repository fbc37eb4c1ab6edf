/**
 * The state machine of one HTTP/2 connection (RFC 9113), in the server or the client role. It does
 * no I/O. Received bytes become header fields and body data on streams, and outgoing frames are
 * buffered in `output` until the driver writes them.
 *
 *   preface ─► open ─► leaving (no new streams) ─► over
 */
import type { FieldBlock } from "./hpack/field-block.ts";
import { HpackDecoder } from "./hpack/decoder.ts";
import { fieldBytesMax, type FieldSection, putSection } from "./field-lines.ts";
import { putEmptyTable } from "./hpack/encoder.ts";
import { ClosedStreams } from "./closed-streams.ts";
import { BUDGETS, FrameBudget, type BudgetCode } from "./frame-budget.ts";
import { FrameOutput, type BodyRange, type BufferSource } from "./frame-output.ts";
import { frameError } from "./frame-rules.ts";
import { FrameReader, type DataRange, type FrameHandler } from "./frame-reader.ts";
import { FLAG, FRAME, HTTP2_ERROR, PREFACE, SETTING, uint32, WINDOW_BYTES } from "./frames.ts";
import { HeadFragments } from "./head-fragments.ts";
import { PeerSettings } from "./peer-settings.ts";
import { PrefaceReader } from "./preface-reader.ts";
import { ReceiveWindow } from "./receive-window.ts";
import { SendQueue } from "./send-queue.ts";
import type {
  FieldsEnd,
  SessionFault,
  SessionLimits,
  SessionOptions,
  SessionOwner,
} from "./session-types.ts";
import { NULL_RECEIVER, Stream, type StreamReceiver } from "./stream.ts";
import { WindowTuner } from "./window-tuner.ts";

/**
 * An HTTP/2 session. Pass incoming bytes to `receive`, and write the contents of `output` to the
 * socket.
 */
export class Session implements FrameHandler {
  /** The buffer pool for `output` and for queued body data. */
  readonly buffers: BufferSource;
  readonly output: FrameOutput;
  readonly settings = new PeerSettings();
  /** The error that ended the session. Null if it is still open or was closed normally. */
  fault: SessionFault | null = null;
  /** The session has ended, so nothing more is read or sent. */
  isClosed = false;
  /** The peer's first SETTINGS frame has arrived. */
  hasSettings = false;
  /** The last stream that the peer will process, according to its GOAWAY. Infinity until it sends one. */
  goAwayId = Infinity;

  readonly #isServer: boolean;
  readonly #isPeerEdge: boolean;
  readonly #limits: SessionLimits;
  readonly #owner: SessionOwner;
  readonly #fields: FieldBlock;
  readonly #reader = new FrameReader(this);
  readonly #decoder = new HpackDecoder();
  readonly #fragments: HeadFragments;
  readonly #streams = new Map<number, Stream>();
  readonly #closed = new ClosedStreams();
  readonly #queue: SendQueue;
  readonly #tuner: WindowTuner;
  readonly #receiveWindow = new ReceiveWindow(WINDOW_BYTES);
  readonly #budgets: Partial<Record<BudgetCode, FrameBudget>> = {};
  #nowMs = 0;
  readonly #preface = new PrefaceReader();
  /** Highest stream ID that the peer has opened. */
  #lastPeerId = 0;
  #nextId: number;
  /**
   * The last stream ID of the GOAWAY that this side has sent or will send, or -1 before that is
   * known. Higher streams are ignored.
   */
  #lastServedId = -1;
  #streamsMax: number;
  /**
   * Whether a PING may be sent: headers or body data have arrived since the peer acknowledged the
   * last PING.
   */
  #mayPing = true;
  /** The stream of the current DATA frame, or null if that stream is closed. */
  #dataStream: Stream | null = null;
  /** Bytes of the current DATA frame that have been delivered. */
  #dataBytes = 0;
  #isOutputNotified = false;
  /** Bytes that may still have been in transit on the streams that a client has reset. */
  #lateBytes = 0;

  constructor(options: SessionOptions) {
    const { role, limits, owner, buffers } = options;
    this.#isServer = role === "server";
    this.#isPeerEdge = options.isPeerEdge ?? false;
    this.#nextId = options.firstStreamId ?? 1;
    this.#limits = limits;
    this.#streamsMax = limits.streamsMax;
    this.#owner = owner;
    this.#fields = options.fields;
    this.buffers = buffers;
    this.output = new FrameOutput(buffers);
    this.#fragments = new HeadFragments(this.#decoder, limits.headBytesMax * BUFFERED_HEADS[role]);
    this.#tuner = new WindowTuner(options.clock, limits.windowBytesMax);
    this.#queue = new SendQueue(this.output, () => owner.outputIsFull());
  }

  /** Sends the connection preface. */
  start(): void {
    const { streamsMax, headBytesMax, windowBytes } = this.#limits;
    if (!this.#isServer) this.output.raw(PREFACE);
    this.output.settings([
      this.#isServer ? [SETTING.streamsMax, streamsMax] : [SETTING.enablePush, 0],
      [SETTING.windowBytes, windowBytes],
      [SETTING.headerListBytesMax, headBytesMax],
      ...(this.#isServer ? [[SETTING.enableConnect, 1] as const] : []),
    ]);
    this.#tuner.startSample(FRAME.settings);
    this.#receiveWindow.grow(CONNECTION_WINDOW_BYTES - WINDOW_BYTES);
    this.#sendWindowUpdate(0, this.#receiveWindow);
  }

  /** Maximum number of streams that the peer may have open. It can only be raised. */
  get streamsMax(): number {
    return this.#streamsMax;
  }

  set streamsMax(count: number) {
    this.#streamsMax = count;
    this.output.settings([[SETTING.streamsMax, count]]);
    this.#notifyOutput();
  }

  /** Number of open streams. */
  get streamCount(): number {
    return this.#streams.size;
  }

  get hasUnansweredStream(): boolean {
    return this.#streams.values().some(({ isAnswered }) => !isAnswered);
  }

  /** A snapshot of the open streams. */
  get streams(): Stream[] {
    return [...this.#streams.values()];
  }

  /** Whether a client may ever open another stream. Stream IDs cannot be reused, so they run out. */
  get isUsable(): boolean {
    return !this.isClosed && this.goAwayId === Infinity && this.#nextId <= LAST_ID;
  }

  /** Processes received bytes. If they end the session, `output` holds its final frames. */
  receive(
    bytes: Uint8Array,
    range: { readonly start: number; readonly end: number },
    nowMs: number,
  ): void {
    if (this.isClosed) return;
    this.#nowMs = nowMs;
    const at = this.#isServer ? this.#preface.read(bytes, range.start, range.end) : range.start;
    if (at < 0) this.#fail(HTTP2_ERROR.protocol);
    else if (at < range.end) this.#reader.read(bytes, at, range.end);
  }

  // ------------------------------------------------------------ sending

  /** Opens a stream as a client; check `isUsable` and the peer's stream limit first. */
  open(receiver: StreamReceiver): Stream {
    const stream = this.#add(this.#nextId, receiver);
    this.#nextId += 2;
    return stream;
  }

  /**
   * Begins a header section of at most `bytesMax` bytes. Write the fields to the returned output,
   * then call `endFields`.
   */
  beginFields(bytesMax: number): FrameOutput {
    this.output.beginHead(bytesMax + 1);
    // RFC 7541 section 4.2 requires a table size update even from a sender that never uses the
    // dynamic table.
    if (this.settings.needsTableSizeUpdate) putEmptyTable(this.output);
    this.settings.needsTableSizeUpdate = false;
    return this.output;
  }

  /** Finishes the header section that `beginFields` began. */
  endFields(stream: Stream, { isLast, isInterim = false }: FieldsEnd): void {
    this.output.endHead(stream.id, isLast);
    if (this.#isServer && !isInterim) stream.isAnswered = true;
    this.#budgets.HTTP2_FRAMES?.clear();
    if (isLast) this.#sentAll(stream);
    this.#notifyOutput();
  }

  sendFields(stream: Stream, section: FieldSection): void {
    putSection(this.beginFields(fieldBytesMax(section.length, section.lines.count)), section);
    this.endFields(stream, section);
  }

  isBacklogged(): boolean {
    return this.output.isFull;
  }

  /**
   * Sends as much of a body range as flow control and the socket allow, and returns the offset
   * reached. The receiver's `writable` is called when more can be sent. If `isLast` is set, the
   * range's last byte ends the stream.
   */
  send(stream: Stream, range: BodyRange, isLast: boolean): number {
    if (stream.hasSentAll) return range.end;
    const stop = this.#queue.send(stream, range, isLast);
    if (stop > range.start) this.#budgets.HTTP2_FRAMES?.clear();
    if (isLast && stop === range.end && !stream.isWaiting) this.#sentAll(stream);
    this.#notifyOutput();
    return stop;
  }

  /** Sends a PING whose acknowledgement is ignored, so that the peer has a frame to read. */
  wakePeer(): void {
    this.output.words({ type: FRAME.ping, flags: 0, streamId: 0 }, 0, PING.wake);
    this.#notifyOutput();
  }

  /** Resets a stream. Its receiver gets no further calls. */
  reset(stream: Stream, code: number): void {
    if (!this.#streams.has(stream.id)) return;
    this.output.words({ type: FRAME.resetStream, flags: 0, streamId: stream.id }, code);
    this.#remove(stream, { isGivenUp: true });
    if (!this.#isServer)
      this.#lateBytes = Math.min(this.#lateBytes + stream.receiveWindow.size, LATE_BYTES.total);
    this.#notifyOutput();
  }

  /**
   * Resets a stream because of something that the client did. This counts as if the client had reset it,
   * or provoking resets would bypass that limit (CVE-2025-8671).
   */
  reject(stream: Stream, code: number): void {
    if (!this.#streams.has(stream.id)) return;
    this.reset(stream, code);
    this.countCancellation(stream);
  }

  /**
   * Counts a request that the client cancelled before its response against the rate limit for
   * stream resets.
   */
  countCancellation(stream: Stream): void {
    if (this.#isServer && !stream.isAnswered) this.#spend("HTTP2_RESETS");
  }

  /** Lets the peer send `bytes` more on a stream, after that many have been forwarded. */
  returnCredit(stream: Stream, bytes: number): void {
    const window = stream.receiveWindow;
    if (stream.hasReceivedAll || !window.consume(bytes)) return;
    const growth = this.#tuner.growthOf(window);
    if (growth > 0 && stream.receiver.reserveWindow(growth)) {
      window.grow(growth);
      this.#sampleRoundTrip();
    }
    this.#sendWindowUpdate(stream.id, window);
  }

  /** Enlarges a stream's receive window. The caller must have reserved the memory. */
  growWindow(stream: Stream, bytes: number): void {
    stream.receiveWindow.grow(bytes);
    this.#sendWindowUpdate(stream.id, stream.receiveWindow);
  }

  /** Records that the driver has taken the contents of `output`. */
  wasWritten(): void {
    this.#isOutputNotified = false;
  }

  /** Resumes blocked streams after the socket has drained. */
  resume(): void {
    this.#serve();
  }

  /**
   * Sends a frame that the peer must acknowledge. This is an empty SETTINGS frame, because gRPC servers close
   * the connection after a few PINGs that they consider unnecessary (gRFC A8).
   */
  probe(): void {
    this.output.settings([]);
    this.#notifyOutput();
  }

  /**
   * Begins a graceful shutdown that loses no stream in transit (RFC 9113 section 6.8). A first
   * GOAWAY stops the peer from opening streams. Once the peer has acknowledged a PING, a second
   * GOAWAY gives the last stream ID.
   */
  goAway(): void {
    if (this.isClosed || this.#lastServedId >= 0) return;
    this.sendGoAway((this.#lastServedId = LAST_ID));
    this.output.words({ type: FRAME.ping, flags: 0, streamId: 0 }, 0, PING.leaving);
    this.#notifyOutput();
  }

  /**
   * Ignores the streams that the peer opens from now on, and returns the last stream ID for
   * `sendGoAway`. Use this instead of `goAway`.
   */
  holdStreams(): number {
    return (this.#lastServedId = this.#lastPeerId);
  }

  sendGoAway(lastId: number, code: number = HTTP2_ERROR.none): void {
    this.output.words({ type: FRAME.goAway, flags: 0, streamId: 0 }, lastId, code);
    this.#notifyOutput();
  }

  /**
   * Ends the session and notifies all streams that they were reset. Call it when the connection
   * closes.
   */
  close(code: number = HTTP2_ERROR.cancel): void {
    this.isClosed = true;
    for (const stream of this.#streams.values()) {
      this.#remove(stream);
      stream.receiver.wasReset(code);
    }
  }

  // ------------------------------------------------------------ frames

  frameBegan(): boolean {
    const { type, streamId, length } = this.#reader;
    const isContinued = this.#fragments.streamId !== 0;
    if (isContinued !== (type === FRAME.continuation)) return this.#fail(HTTP2_ERROR.protocol);
    if (isContinued && this.#fragments.streamId !== streamId)
      return this.#fail(HTTP2_ERROR.protocol);
    if (!this.hasSettings && type !== FRAME.settings) return this.#fail(HTTP2_ERROR.protocol);
    const error = frameError({ type, streamId, length });
    if (error !== HTTP2_ERROR.none) return this.#fail(error);
    return type !== FRAME.data || this.#beginData();
  }

  frameReceived(bytes: Uint8Array, start: number, end: number): boolean {
    const { type, flags, streamId } = this.#reader;
    switch (type) {
      case FRAME.headers:
        return this.#handleHeaders(bytes, start, end);
      case FRAME.continuation:
        if (start === end && !this.#spend("HTTP2_FRAMES")) return false;
        return this.#addFragment(bytes, start, end);
      case FRAME.resetStream:
        return this.#handleReset(streamId, uint32(bytes, start));
      case FRAME.settings:
        return this.#handleSettings(bytes, start, end);
      case FRAME.pushPromise:
        return this.#fail(HTTP2_ERROR.protocol);
      case FRAME.ping:
        if ((flags & FLAG.ack) !== 0) return this.#handlePingAck(uint32(bytes, start + 4));
        this.output.words(
          { type: FRAME.ping, flags: FLAG.ack, streamId: 0 },
          uint32(bytes, start),
          uint32(bytes, start + 4),
        );
        this.#notifyOutput();
        return this.#spend("HTTP2_FRAMES");
      case FRAME.goAway:
        return this.#handleGoAway(bytes, start, end);
      case FRAME.windowUpdate:
        return this.#handleWindowUpdate(streamId, uint32(bytes, start) & LAST_ID);
      default:
        return this.#spend("HTTP2_FRAMES");
    }
  }

  dataReceived(bytes: Uint8Array, range: DataRange): boolean {
    const stream = this.#dataStream;
    const { flags, length } = this.#reader;
    const came = range.end - range.start;
    this.#dataBytes += came;
    if (came > 0) this.#sawProgress();
    if (this.#receiveWindow.consume(range.isLast ? length : 0))
      this.#sendWindowUpdate(0, this.#receiveWindow);
    // The stream may also have been reset since the frame began.
    if (stream === null || stream.hasReceivedAll) return !this.isClosed;
    const isLast = range.isLast && (flags & FLAG.endStream) !== 0;
    if (!isLast) this.#tuner.startWindow(stream.receiveWindow);
    // Padding is never forwarded, so return its flow-control credit here.
    if (range.isLast && this.#dataBytes < length)
      this.returnCredit(stream, length - this.#dataBytes);
    if (isLast) stream.hasReceivedAll = true;
    if (came > 0 || isLast) stream.receiver.dataReceived(bytes, range, isLast);
    if (isLast) this.#closeIfDone(stream);
    return !this.isClosed && (length > 0 || isLast || this.#spend("HTTP2_FRAMES"));
  }

  frameMalformed(what: "size" | "padding"): void {
    this.#fail(what === "size" ? HTTP2_ERROR.frameSize : HTTP2_ERROR.protocol);
  }

  #beginData(): boolean {
    const { streamId, length } = this.#reader;
    this.#dataBytes = 0;
    if (!this.#receiveWindow.take(length)) return this.#fail(HTTP2_ERROR.flowControl);
    const stream = this.#streams.get(streamId);
    this.#dataStream = stream ?? null;
    if (stream === undefined) {
      if (this.#isIdle(streamId)) return this.#fail(HTTP2_ERROR.protocol);
      // Frames that were in transit when this side reset the stream are ignored (RFC 9113 section 5.1).
      const isExpected = !this.#isServer || this.#closed.isGivenUp(streamId);
      if (!this.#spendLate()) return false;
      return isExpected || this.#refuse(streamId, HTTP2_ERROR.streamClosed);
    }
    if (stream.hasReceivedAll) return this.#failStream(stream, HTTP2_ERROR.streamClosed);
    // A response begins with HEADERS (RFC 9113 section 8.1).
    if (!this.#isServer && !stream.isAnswered)
      return this.#failStream(stream, HTTP2_ERROR.protocol);
    return stream.receiveWindow.take(length) || this.#failStream(stream, HTTP2_ERROR.flowControl);
  }

  #handleHeaders(bytes: Uint8Array, start: number, end: number): boolean {
    const { flags, streamId } = this.#reader;
    let from = start;
    let to = end;
    if ((flags & FLAG.padded) !== 0) {
      to -= bytes[from] ?? 0;
      from += 1;
    }
    if ((flags & FLAG.priority) !== 0) from += PRIORITY_BYTES;
    if (from > to) return this.#fail(HTTP2_ERROR.protocol);
    const isLast = (flags & FLAG.endStream) !== 0;
    if ((flags & FLAG.endHeaders) !== 0) {
      this.#fields.reset();
      if (!this.#decoder.decode(bytes, from, to, this.#fields))
        return this.#fail(HTTP2_ERROR.compression);
      return this.#handleFields(streamId, isLast);
    }
    this.#fragments.streamId = streamId;
    this.#fragments.isLast = isLast;
    return this.#addFragment(bytes, from, to);
  }

  #addFragment(bytes: Uint8Array, start: number, end: number): boolean {
    const fragments = this.#fragments;
    const problem = fragments.add(bytes.subarray(start, end));
    if (problem === "excessive") return this.#fail(HTTP2_ERROR.enhanceYourCalm, "HEAD_TOO_LARGE");
    if (problem === "invalid") return this.#fail(HTTP2_ERROR.compression);
    const { flags, streamId } = this.#reader;
    if ((flags & FLAG.endHeaders) === 0) return true;
    this.#fields.reset();
    if (!fragments.finish(this.#fields)) return this.#fail(HTTP2_ERROR.compression);
    return this.#handleFields(streamId, fragments.isLast);
  }

  #handleFields(streamId: number, isLast: boolean): boolean {
    const stream = this.#streams.get(streamId);
    if (stream === undefined) return this.#handleUnknownStream(streamId, isLast);
    const isTrailing = this.#isServer || stream.isAnswered;
    if (stream.hasReceivedAll) return this.#failStream(stream, HTTP2_ERROR.streamClosed);
    if (isTrailing && !isLast) return this.#failStream(stream, HTTP2_ERROR.protocol);
    this.#sawProgress();
    if (isLast) stream.hasReceivedAll = true;
    stream.receiver.fieldsReceived(this.#fields, isLast);
    if (isLast) this.#closeIfDone(stream);
    return !this.isClosed;
  }

  /**
   * Handles a header section for a stream that is not open, because it is either new or already
   * closed.
   */
  #handleUnknownStream(streamId: number, isLast: boolean): boolean {
    if (!this.#isIdle(streamId)) {
      if (!this.#isServer || this.#closed.isGivenUp(streamId)) return this.#spendLate();
      const hasEnded = this.#closed.hasEnded(streamId);
      return this.#fail(hasEnded ? HTTP2_ERROR.streamClosed : HTTP2_ERROR.protocol);
    }
    if (!this.#isServer || streamId % 2 === 0) return this.#fail(HTTP2_ERROR.protocol);
    this.#lastPeerId = streamId;
    if (this.#lastServedId >= 0 && streamId > this.#lastServedId) {
      this.#closed.add(streamId, true);
      return this.#spend("HTTP2_FRAMES");
    }
    if (this.#streams.size >= this.#streamsMax) this.#owner.releaseStreams?.();
    if (this.#streams.size >= this.#streamsMax) {
      this.#owner.refusedStream?.();
      this.#closed.add(streamId, true);
      return this.#spend("HTTP2_RESETS") && this.#refuse(streamId, HTTP2_ERROR.refusedStream);
    }
    const stream = this.#add(streamId, NULL_RECEIVER);
    stream.hasReceivedAll = isLast;
    this.#owner.opened?.(stream, this.#fields, isLast);
    if (isLast) this.#closeIfDone(stream);
    return !this.isClosed;
  }

  #handleReset(streamId: number, code: number): boolean {
    const stream = this.#streams.get(streamId);
    if (stream === undefined) {
      return this.#isIdle(streamId) ? this.#fail(HTTP2_ERROR.protocol) : this.#spendLate();
    }
    this.#remove(stream);
    this.countCancellation(stream);
    stream.receiver.wasReset(code);
    return !this.isClosed;
  }

  #handleSettings(bytes: Uint8Array, start: number, end: number): boolean {
    if ((this.#reader.flags & FLAG.ack) !== 0) {
      if (start !== end) return this.#fail(HTTP2_ERROR.frameSize);
      this.#tuner.endSample(FRAME.settings);
      return this.#spend("HTTP2_FRAMES");
    }
    const before = this.settings.windowBytes;
    const error = this.settings.apply(bytes, start, end);
    if (error !== 0) return this.#fail(error);
    const change = this.settings.windowBytes - before;
    for (const stream of this.#streams.values()) {
      if (!this.#queue.widen(stream, change)) return this.#fail(HTTP2_ERROR.flowControl);
    }
    this.hasSettings = true;
    this.output.words({ type: FRAME.settings, flags: FLAG.ack, streamId: 0 });
    this.#notifyOutput();
    this.#serve();
    return this.#spend("HTTP2_SETTINGS");
  }

  #handlePingAck(asked: number): boolean {
    if (asked === PING.roundTrip) {
      this.#tuner.endSample(FRAME.ping);
      this.#mayPing = false;
    } else if (asked === PING.leaving && this.#lastServedId === LAST_ID) {
      this.sendGoAway(this.holdStreams());
      this.#owner.goAwayAcknowledged?.();
    }
    return this.#spend("HTTP2_FRAMES");
  }

  #handleGoAway(bytes: Uint8Array, start: number, end: number): boolean {
    if (end - start < GO_AWAY_BYTES) return this.#fail(HTTP2_ERROR.frameSize);
    const lastId = uint32(bytes, start) & LAST_ID;
    this.goAwayId = lastId;
    this.#owner.goAwayReceived(uint32(bytes, start + 4));
    if (this.#isServer) return this.#spend("HTTP2_FRAMES");
    for (const stream of this.#streams.values()) {
      if (stream.id <= lastId) continue;
      this.#remove(stream);
      stream.receiver.wasReset(HTTP2_ERROR.refusedStream);
    }
    return this.#spend("HTTP2_FRAMES");
  }

  #handleWindowUpdate(streamId: number, bytes: number): boolean {
    if (streamId === 0) {
      if (bytes === 0) return this.#fail(HTTP2_ERROR.protocol);
      if (!this.#queue.widenConnection(bytes)) return this.#fail(HTTP2_ERROR.flowControl);
    } else {
      const stream = this.#streams.get(streamId);
      if (stream === undefined) {
        return this.#isIdle(streamId) ? this.#fail(HTTP2_ERROR.protocol) : this.#spendLate();
      }
      if (bytes === 0) return this.#failStream(stream, HTTP2_ERROR.protocol);
      if (!this.#queue.widen(stream, bytes))
        return this.#failStream(stream, HTTP2_ERROR.flowControl);
      stream.isAccepted = true;
    }
    this.#serve();
    return this.#spend("HTTP2_FRAMES");
  }

  // ------------------------------------------------------------ streams

  #add(id: number, receiver: StreamReceiver): Stream {
    const windows = { send: this.settings.windowBytes, receive: this.#limits.windowBytes };
    const stream = new Stream(id, receiver, windows);
    this.#streams.set(id, stream);
    return stream;
  }

  #remove(stream: Stream, { isGivenUp = false } = {}): void {
    this.#closed.add(stream.id, isGivenUp);
    stream.hasSentAll = true;
    stream.hasReceivedAll = true;
    this.#queue.remove(stream);
    if (this.#streams.delete(stream.id)) this.#owner.closed(stream);
  }

  /** Returns true if this stream ID has not been used yet. */
  #isIdle(streamId: number): boolean {
    const isOwn = (streamId % 2 === 1) !== this.#isServer;
    return isOwn ? streamId >= this.#nextId : streamId > this.#lastPeerId;
  }

  #sentAll(stream: Stream): void {
    stream.hasSentAll = true;
    this.#closeIfDone(stream);
  }

  #closeIfDone(stream: Stream): void {
    if (stream.hasSentAll && stream.hasReceivedAll && this.#streams.has(stream.id))
      this.#remove(stream);
  }

  /** Handles a stream error of the peer. Returns false if that has ended the session. */
  #failStream(stream: Stream, code: number): boolean {
    this.reject(stream, code);
    stream.receiver.wasReset(code, true);
    return !this.isClosed;
  }

  #refuse(streamId: number, code: number): boolean {
    this.output.words({ type: FRAME.resetStream, flags: 0, streamId }, code);
    this.#notifyOutput();
    return true;
  }

  #serve(): void {
    this.#queue.serve();
    this.#notifyOutput();
  }

  #sendWindowUpdate(streamId: number, window: ReceiveWindow): void {
    this.output.words({ type: FRAME.windowUpdate, flags: 0, streamId }, window.takeCredit());
    this.#notifyOutput();
  }

  #sawProgress(): void {
    this.#budgets.HTTP2_FRAMES?.clear();
    this.#mayPing = true;
  }

  /** gRPC servers accept any number of PINGs as long as they have sent a message between two of them. */
  #sampleRoundTrip(): void {
    if (!this.#mayPing || !this.#tuner.startSample(FRAME.ping)) return;
    this.output.words({ type: FRAME.ping, flags: 0, streamId: 0 }, 0, PING.roundTrip);
  }

  #notifyOutput(): void {
    if (this.output.isFull) this.#owner.outputIsFull();
    else if (!this.#isOutputNotified && this.output.length > 0) {
      this.#isOutputNotified = true;
      this.#owner.hasOutput();
    }
  }

  // ------------------------------------------------------------ errors

  #spend(code: BudgetCode): boolean {
    if (this.#isPeerEdge) return true;
    const budget = (this.#budgets[code] ??= new FrameBudget(BUDGETS[code]));
    return budget.spend(this.#nowMs) || this.#fail(HTTP2_ERROR.enhanceYourCalm, code);
  }

  /** Accounts for a frame on a closed stream. Many cancelled downloads must not close the connection. */
  #spendLate(): boolean {
    const bytes = Math.max(this.#reader.length, LATE_BYTES.perFrameMin);
    if (bytes > this.#lateBytes) return this.#spend("HTTP2_FRAMES");
    this.#lateBytes -= bytes;
    return true;
  }

  /** Handles a connection error by sending GOAWAY and ending the session. */
  #fail(code: number, fault: SessionFault = "HTTP2_SYNTAX"): false {
    if (this.isClosed) return false;
    this.fault = fault;
    this.isClosed = true;
    this.sendGoAway(this.#lastPeerId, code);
    return false;
  }
}

/**
 * A header block is buffered up to this multiple of the limit, and skipped from there, so that only its
 * stream fails. Skipping has limits too, so machines get more slack, because many clients share their
 * connections.
 */
const BUFFERED_HEADS = { server: 4, client: 32 } as const;
/** The payloads of the PING frames that a session sends. */
const PING = { roundTrip: 1, leaving: 3, wake: 4 } as const;
/**
 * Stream windows are what limits memory. The connection's window is large, and its credit is returned on
 * receipt, so that streams whose receivers are stuck never block the others.
 */
const CONNECTION_WINDOW_BYTES = 2 ** 30;
/** Small frames count as larger ones, because their number determines the cost. */
const LATE_BYTES = { total: CONNECTION_WINDOW_BYTES, perFrameMin: 1_024 };
const LAST_ID = 0x7fff_ffff;
const PRIORITY_BYTES = 5;
const GO_AWAY_BYTES = 8;
