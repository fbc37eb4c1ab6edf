/**
 * One HTTP/2 connection without its socket (RFC 9113), as its server or its client: what comes in becomes
 * header fields and bodies of streams, and what streams send waits in `output` until somebody writes it.
 *
 *   preface ─► open ─► leaving (no new streams) ─► over
 */
import type { FieldBlock } from "./hpack/field-block.ts";
import { HpackDecoder } from "./hpack/decoder.ts";
import { ClosedStreams } from "./closed-streams.ts";
import { FrameBudget, type BudgetCode } from "./frame-budget.ts";
import { FrameOutput, type BodyRange, type BufferSource } from "./frame-output.ts";
import { frameError } from "./frame-rules.ts";
import { FrameReader, type DataRange, type FrameTaker } from "./frame-reader.ts";
import { FLAG, FRAME, HTTP2_ERROR, PREFACE, SETTING, uint32, WINDOW_BYTES } from "./frames.ts";
import { HeadFragments } from "./head-fragments.ts";
import { PeerSettings } from "./peer-settings.ts";
import { ReceiveWindow, WindowGrowth } from "./receive-window.ts";
import { SendQueue } from "./send-queue.ts";
import { NOBODY, Stream, type StreamReceiver } from "./stream.ts";

/** Why a session came to its end, as it is counted. */
export type SessionFault = BudgetCode | "HTTP2_SYNTAX" | "HEAD_TOO_LARGE";

export interface SessionLimits {
  /** Streams that the other side may have open at once. */
  readonly streamsMax: number;
  /** Window of a stream, at first and at most. */
  readonly windowBytes: number;
  readonly windowBytesMax: number;
  /** Of a header section. */
  readonly headBytesMax: number;
}

/** What a session tells its driver, which must not throw. */
export interface SessionOwner {
  /**
   * The other side has opened a stream; its fields are valid during the call. Sets the stream's receiver, or
   * resets it.
   */
  opened(stream: Stream, fields: FieldBlock, isLast: boolean): void;
  /** `output` has something to write: once, until it was taken. */
  hasOutput(): void;
  /** So much waits in `output` that it should be written now, if the network takes it. */
  outputIsFull(): void;
  /** A stream is over on both sides. */
  closed(stream: Stream): void;
  /** One stream more than it may have open. */
  refusedStream(): void;
  /** The other side takes no further streams. */
  leaves(): void;
  /** The other side has heard of `leave`: no stream is on its way any more. */
  hasLeft(): void;
  /** A PING of `askAlive` was answered. */
  isAlive(): void;
}

export interface SessionOptions {
  readonly role: "server" | "client";
  readonly limits: SessionLimits;
  readonly owner: SessionOwner;
  readonly buffers: BufferSource;
  /** Where header sections are decoded; all sessions of a thread may share it. */
  readonly fields: FieldBlock;
}

/** Give it bytes with `receive`, and write what `output` has. */
export class Session implements FrameTaker {
  /** Of `output`, and for what waits to get there. */
  readonly buffers: BufferSource;
  readonly output: FrameOutput;
  readonly settings = new PeerSettings();
  /** Why the session is over; null = it is not, or ended in order. */
  fault: SessionFault | null = null;
  /** Nothing more is read or sent. */
  isOver = false;

  readonly #isServer: boolean;
  readonly #limits: SessionLimits;
  readonly #owner: SessionOwner;
  readonly #fields: FieldBlock;
  readonly #reader = new FrameReader(this);
  readonly #decoder = new HpackDecoder();
  readonly #fragments: HeadFragments;
  readonly #streams = new Map<number, Stream>();
  readonly #closed = new ClosedStreams();
  readonly #queue: SendQueue;
  readonly #growth: WindowGrowth;
  readonly #receiveWindow = new ReceiveWindow(WINDOW_BYTES);
  readonly #budgets: Partial<Record<BudgetCode, FrameBudget>> = {};
  #nowMs = 0;
  /** Bytes of the preface that have come. */
  #prefaceAt = 0;
  #hasSettings = false;
  /** Of streams that the other side opened, and that this one did. */
  #lastPeerId = 0;
  #nextId = 1;
  /** Streams above it are not served; -1 = all are. */
  #lastServedId = -1;
  /** The other side takes no new streams. */
  #isLeft = false;
  /** The stream of the DATA frame at hand; null = it is over. */
  #dataStream: Stream | null = null;
  /** Of that frame, what was handed over. */
  #dataBytes = 0;
  #hasToldOutput = false;

  constructor({ role, limits, owner, buffers, fields }: SessionOptions) {
    this.#isServer = role === "server";
    this.#limits = limits;
    this.#owner = owner;
    this.#fields = fields;
    this.buffers = buffers;
    this.output = new FrameOutput(buffers);
    this.#fragments = new HeadFragments(limits.headBytesMax * READ_HEADS);
    this.#growth = new WindowGrowth(limits.windowBytes, limits.windowBytesMax);
    this.#queue = new SendQueue(this.output, () => owner.outputIsFull());
  }

  /** Says the first word: SETTINGS, for a client behind the preface. */
  start(): void {
    const { streamsMax, headBytesMax } = this.#limits;
    if (!this.#isServer) this.output.raw(PREFACE);
    this.output.settings([
      this.#isServer ? [SETTING.streamsMax, streamsMax] : [SETTING.enablePush, 0],
      [SETTING.windowBytes, this.#growth.size],
      [SETTING.headerListBytesMax, headBytesMax],
      ...(this.#isServer ? [[SETTING.enableConnect, 1] as const] : []),
    ]);
    this.#giveBack(0, this.#receiveWindow, 0);
    this.#tellOutput();
  }

  /** Streams that are not over. */
  get streamCount(): number {
    return this.#streams.size;
  }

  /** Whether a client may open another stream. */
  get hasRoom(): boolean {
    return !this.isOver && !this.#isLeft && this.#streams.size < this.settings.streamsMax;
  }

  /** Goes on with these bytes. When the session is over then, `output` has the last frames. */
  receive(
    bytes: Uint8Array,
    range: { readonly start: number; readonly end: number },
    nowMs: number,
  ): void {
    if (this.isOver) return;
    this.#nowMs = nowMs;
    const at = this.#isServer ? this.#takePreface(bytes, range.start, range.end) : range.start;
    if (at < range.end) this.#reader.read(bytes, at, range.end);
  }

  // ------------------------------------------------------------ sending

  /** Opens a stream as a client; ask `hasRoom` before. */
  open(receiver: StreamReceiver): Stream {
    const stream = this.#add(this.#nextId, receiver);
    this.#nextId += 2;
    return stream;
  }

  /**
   * Begins a header section of at most so many bytes: its fields are put into `output` next, and then comes
   * `endFields`.
   */
  beginFields(bytesMax: number): FrameOutput {
    this.output.beginHead(bytesMax);
    return this.output;
  }

  /** `isInterim`: it is no final answer. */
  endFields(stream: Stream, { isLast, isInterim = false }: FieldsEnd): void {
    this.output.endHead(stream.id, isLast);
    if (this.#isServer && !isInterim) stream.isAnswered = true;
    if (isLast) this.#sentAll(stream);
    this.#tellOutput();
  }

  /**
   * Sends of a body what there is room for, and answers where it stopped; `mayGoOn` tells the receiver when
   * there is room again. The stream ends with the last byte of what `isLast` says so of.
   */
  send(stream: Stream, range: BodyRange, isLast: boolean): number {
    const stop = this.#queue.send(stream, range, isLast);
    if (stop > range.start) this.#budgets.HTTP2_FRAMES?.clear();
    if (isLast && stop === range.end && !stream.isWaiting) this.#sentAll(stream);
    this.#tellOutput();
    return stop;
  }

  /** Gives a stream up; its receiver hears nothing more. */
  reset(stream: Stream, code: number): void {
    if (!this.#streams.has(stream.id)) return;
    this.output.words({ type: FRAME.resetStream, flags: 0, streamId: stream.id }, code);
    this.#remove(stream, { isGivenUp: true });
    this.#tellOutput();
  }

  /** Bytes of a stream's body have been passed on: the other side may send as many more. */
  passed(stream: Stream, bytes: number): void {
    this.#growth.passed(bytes);
    if (this.#isServer) this.#giveBack(0, this.#receiveWindow, bytes);
    if (!stream.hasReceivedAll) this.#giveBack(stream.id, stream.receiveWindow, bytes);
    this.#tellOutput();
  }

  /** `output` was taken. */
  wasWritten(): void {
    this.#hasToldOutput = false;
  }

  /** The network takes more again: streams that wait for it go on. */
  goOn(): void {
    this.#serve();
  }

  /** Asks whether the other side is there; `isAlive` is the answer. */
  askAlive(): void {
    this.output.words({ type: FRAME.ping, flags: 0, streamId: 0 }, 0, PING.alive);
    this.#tellOutput();
  }

  /**
   * Takes no new streams, without losing one that is on its way: the other side is told to open no more, and
   * where the end is when it must have heard that (RFC 9113 section 6.8).
   */
  leave(): void {
    if (this.isOver || this.#lastServedId >= 0) return;
    this.#lastServedId = LAST_ID;
    this.output.words({ type: FRAME.goAway, flags: 0, streamId: 0 }, LAST_ID, HTTP2_ERROR.none);
    this.output.words({ type: FRAME.ping, flags: 0, streamId: 0 }, 0, PING.leaving);
    this.#tellOutput();
  }

  /** The connection is gone, or about to be: all streams hear of it. */
  close(code: number = HTTP2_ERROR.cancel): void {
    this.isOver = true;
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
    if (!this.#hasSettings && type !== FRAME.settings) return this.#fail(HTTP2_ERROR.protocol);
    const error = frameError({ type, streamId, length });
    if (error !== HTTP2_ERROR.none) return this.#fail(error);
    return type !== FRAME.data || this.#beginData();
  }

  frameCame(bytes: Uint8Array, start: number, end: number): boolean {
    const { type, flags, streamId } = this.#reader;
    switch (type) {
      case FRAME.headers:
        return this.#takeHeaders(bytes, start, end);
      case FRAME.continuation:
        if (start === end && !this.#spend("HTTP2_FRAMES")) return false;
        return this.#addFragment(bytes, start, end);
      case FRAME.resetStream:
        return this.#takeReset(streamId, uint32(bytes, start));
      case FRAME.settings:
        return this.#takeSettings(bytes, start, end);
      case FRAME.pushPromise:
        return this.#fail(HTTP2_ERROR.protocol);
      case FRAME.ping:
        if ((flags & FLAG.ack) !== 0) return this.#takeAnswer(uint32(bytes, start + 4));
        this.output.words(
          { type: FRAME.ping, flags: FLAG.ack, streamId: 0 },
          uint32(bytes, start),
          uint32(bytes, start + 4),
        );
        this.#tellOutput();
        return this.#spend("HTTP2_FRAMES");
      case FRAME.goAway:
        return this.#takeGoAway(bytes, start, end);
      case FRAME.windowUpdate:
        return this.#takeWindow(streamId, uint32(bytes, start) & LAST_ID);
      default:
        return this.#spend("HTTP2_FRAMES");
    }
  }

  dataCame(bytes: Uint8Array, range: DataRange): boolean {
    const stream = this.#dataStream;
    const { flags, length } = this.#reader;
    const came = range.end - range.start;
    this.#dataBytes += came;
    if (came > 0) this.#budgets.HTTP2_FRAMES?.clear();
    // What a slow reader leaves here is limited by its stream; the machine's other answers go on.
    if (!this.#isServer) this.#giveBack(0, this.#receiveWindow, range.isLast ? length : 0);
    if (stream === null && !this.#isServer) return true;
    if (stream === null) {
      const filling = range.isLast ? length - this.#dataBytes : 0;
      this.#giveBack(0, this.#receiveWindow, came + filling);
      this.#tellOutput();
      return true;
    }
    const isLast = range.isLast && (flags & FLAG.endStream) !== 0;
    // Before the receiver: one that passes the bytes on at once refills the window.
    if (!isLast && stream.receiveWindow.isHalfUsed && this.#growth.ask()) {
      this.output.words({ type: FRAME.ping, flags: 0, streamId: 0 }, 0, PING.growth);
      this.#tellOutput();
    }
    // Nobody passes on what fills a frame up.
    if (range.isLast && this.#dataBytes < length) this.passed(stream, length - this.#dataBytes);
    if (isLast) stream.hasReceivedAll = true;
    if (came > 0 || isLast) stream.receiver.dataCame(bytes, range, isLast);
    if (isLast) this.#closeIfDone(stream);
    return !this.isOver && (length > 0 || isLast || this.#spend("HTTP2_FRAMES"));
  }

  frameMalformed(what: "size" | "padding"): void {
    this.#fail(what === "size" ? HTTP2_ERROR.frameSize : HTTP2_ERROR.protocol);
  }

  #takePreface(bytes: Uint8Array, start: number, end: number): number {
    let at = start;
    while (at < end && this.#prefaceAt < PREFACE.length) {
      if (bytes[at] !== PREFACE.charCodeAt(this.#prefaceAt)) {
        this.#fail(HTTP2_ERROR.protocol);
        return end;
      }
      this.#prefaceAt += 1;
      at += 1;
    }
    return at;
  }

  #beginData(): boolean {
    const { streamId, length } = this.#reader;
    this.#dataBytes = 0;
    if (!this.#receiveWindow.take(length)) return this.#fail(HTTP2_ERROR.flowControl);
    const stream = this.#streams.get(streamId);
    this.#dataStream = stream ?? null;
    if (stream === undefined) {
      if (this.#isIdle(streamId)) return this.#fail(HTTP2_ERROR.protocol);
      return this.#spend("HTTP2_FRAMES") && this.#refuse(streamId, HTTP2_ERROR.streamClosed);
    }
    const error = stream.hasReceivedAll
      ? HTTP2_ERROR.streamClosed
      : stream.receiveWindow.take(length)
        ? HTTP2_ERROR.none
        : HTTP2_ERROR.flowControl;
    if (error !== HTTP2_ERROR.none) {
      this.#dataStream = null;
      this.#breakOff(stream, error);
    }
    return true;
  }

  #takeHeaders(bytes: Uint8Array, start: number, end: number): boolean {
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
    if ((flags & FLAG.endHeaders) !== 0)
      return this.#decode(streamId, isLast, { bytes, start: from, end: to });
    this.#fragments.streamId = streamId;
    this.#fragments.isLast = isLast;
    return this.#addFragment(bytes, from, to);
  }

  #addFragment(bytes: Uint8Array, start: number, end: number): boolean {
    const fragments = this.#fragments;
    if (!fragments.add(bytes, start, end)) {
      return this.#fail(HTTP2_ERROR.enhanceYourCalm, "HEAD_TOO_LARGE");
    }
    const { flags, type, streamId } = this.#reader;
    if (type !== FRAME.continuation || (flags & FLAG.endHeaders) === 0) return true;
    const { isLast } = fragments;
    const whole = fragments.take();
    return this.#decode(streamId, isLast, { bytes: whole, start: 0, end: whole.length });
  }

  #decode(streamId: number, isLast: boolean, { bytes, start, end }: BodyRange): boolean {
    const fields = this.#fields;
    fields.reset();
    if (!this.#decoder.decode(bytes, start, end, fields))
      return this.#fail(HTTP2_ERROR.compression);
    const stream = this.#streams.get(streamId);
    if (stream === undefined) return this.#takeNew(streamId, isLast);
    const isTrailing = this.#isServer || stream.isAnswered;
    if (stream.hasReceivedAll || (isTrailing && !isLast)) {
      this.#breakOff(
        stream,
        stream.hasReceivedAll ? HTTP2_ERROR.streamClosed : HTTP2_ERROR.protocol,
      );
      return true;
    }
    if (isLast) stream.hasReceivedAll = true;
    stream.receiver.fieldsCame(fields, isLast);
    if (isLast) this.#closeIfDone(stream);
    return !this.isOver;
  }

  /** Fields of a stream that is not there: a new one, or one that is over. */
  #takeNew(streamId: number, isLast: boolean): boolean {
    if (!this.#isIdle(streamId)) {
      if (!this.#isServer || this.#closed.isGivenUp(streamId)) return this.#spend("HTTP2_FRAMES");
      const hasEnded = this.#closed.hasEnded(streamId);
      return this.#fail(hasEnded ? HTTP2_ERROR.streamClosed : HTTP2_ERROR.protocol);
    }
    if (!this.#isServer || streamId % 2 === 0) return this.#fail(HTTP2_ERROR.protocol);
    this.#lastPeerId = streamId;
    if (this.#lastServedId >= 0 && streamId > this.#lastServedId) return true;
    if (this.#streams.size >= this.#limits.streamsMax) {
      this.#owner.refusedStream();
      return this.#spend("HTTP2_RESETS") && this.#refuse(streamId, HTTP2_ERROR.refusedStream);
    }
    const stream = this.#add(streamId, NOBODY);
    stream.hasReceivedAll = isLast;
    this.#owner.opened(stream, this.#fields, isLast);
    if (isLast) this.#closeIfDone(stream);
    return !this.isOver;
  }

  #takeReset(streamId: number, code: number): boolean {
    const stream = this.#streams.get(streamId);
    if (stream === undefined) {
      return this.#isIdle(streamId)
        ? this.#fail(HTTP2_ERROR.protocol)
        : this.#spend("HTTP2_FRAMES");
    }
    const wasAnswered = stream.isAnswered;
    this.#remove(stream);
    stream.receiver.wasReset(code);
    return wasAnswered || !this.#isServer || this.#spend("HTTP2_RESETS");
  }

  #takeSettings(bytes: Uint8Array, start: number, end: number): boolean {
    if ((this.#reader.flags & FLAG.ack) !== 0) {
      return start === end || this.#fail(HTTP2_ERROR.frameSize);
    }
    const before = this.settings.windowBytes;
    const error = this.settings.take(bytes, start, end);
    if (error !== 0) return this.#fail(error);
    const change = this.settings.windowBytes - before;
    for (const stream of this.#streams.values()) {
      if (!this.#queue.widen(stream, change)) return this.#fail(HTTP2_ERROR.flowControl);
    }
    this.#hasSettings = true;
    this.output.words({ type: FRAME.settings, flags: FLAG.ack, streamId: 0 });
    this.#tellOutput();
    this.#serve();
    return this.#spend("HTTP2_SETTINGS");
  }

  #takeAnswer(asked: number): boolean {
    if (asked === PING.growth) this.#growth.answered();
    else if (asked === PING.alive) this.#owner.isAlive();
    else if (asked === PING.leaving && this.#lastServedId === LAST_ID) {
      this.#lastServedId = this.#lastPeerId;
      const header = { type: FRAME.goAway, flags: 0, streamId: 0 };
      this.output.words(header, this.#lastPeerId, HTTP2_ERROR.none);
      this.#tellOutput();
      this.#owner.hasLeft();
    }
    return true;
  }

  #takeGoAway(bytes: Uint8Array, start: number, end: number): boolean {
    if (end - start < GO_AWAY_BYTES) return this.#fail(HTTP2_ERROR.frameSize);
    const lastId = uint32(bytes, start) & LAST_ID;
    this.#isLeft = true;
    this.#owner.leaves();
    if (this.#isServer) return true;
    for (const stream of this.#streams.values()) {
      if (stream.id <= lastId) continue;
      this.#remove(stream);
      stream.receiver.wasReset(HTTP2_ERROR.refusedStream);
    }
    return true;
  }

  #takeWindow(streamId: number, bytes: number): boolean {
    if (streamId === 0) {
      if (bytes === 0) return this.#fail(HTTP2_ERROR.protocol);
      if (!this.#queue.widenAll(bytes)) return this.#fail(HTTP2_ERROR.flowControl);
    } else {
      const stream = this.#streams.get(streamId);
      if (stream === undefined) {
        return this.#isIdle(streamId)
          ? this.#fail(HTTP2_ERROR.protocol)
          : this.#spend("HTTP2_FRAMES");
      }
      if (bytes === 0) this.#breakOff(stream, HTTP2_ERROR.protocol);
      else if (!this.#queue.widen(stream, bytes)) this.#breakOff(stream, HTTP2_ERROR.flowControl);
    }
    this.#serve();
    return this.#spend("HTTP2_FRAMES");
  }

  // ------------------------------------------------------------ streams

  #add(id: number, receiver: StreamReceiver): Stream {
    // What `start` has said, however far the windows have grown since.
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

  /** Whether nobody has used this number yet. */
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

  /** An error of one stream: both sides hear of it. */
  #breakOff(stream: Stream, code: number): void {
    this.reset(stream, code);
    stream.receiver.wasReset(code);
  }

  #refuse(streamId: number, code: number): boolean {
    this.output.words({ type: FRAME.resetStream, flags: 0, streamId }, code);
    this.#tellOutput();
    return true;
  }

  #serve(): void {
    this.#queue.serve();
    this.#tellOutput();
  }

  #giveBack(streamId: number, window: ReceiveWindow, bytes: number): void {
    const size = streamId === 0 ? this.#growth.connectionSize : this.#growth.size;
    const given = window.give(bytes, size);
    if (given > 0) this.output.words({ type: FRAME.windowUpdate, flags: 0, streamId }, given);
  }

  #tellOutput(): void {
    if (this.output.isFull) this.#owner.outputIsFull();
    else if (!this.#hasToldOutput && this.output.length > 0) {
      this.#hasToldOutput = true;
      this.#owner.hasOutput();
    }
  }

  // ------------------------------------------------------------ endings

  #spend(code: BudgetCode): boolean {
    const budget = (this.#budgets[code] ??= new FrameBudget(code));
    return budget.spend(this.#nowMs) || this.#fail(HTTP2_ERROR.enhanceYourCalm, code);
  }

  /** An error of the whole connection: says so, and nothing more. */
  #fail(code: number, fault: SessionFault = "HTTP2_SYNTAX"): false {
    if (this.isOver) return false;
    this.fault = fault;
    this.isOver = true;
    this.output.words({ type: FRAME.goAway, flags: 0, streamId: 0 }, this.#lastPeerId, code);
    this.#tellOutput();
    return false;
  }
}

export interface FieldsEnd {
  /** The stream ends with them. */
  readonly isLast: boolean;
  /** They are of an interim response. */
  readonly isInterim?: boolean;
}

/** A section that is too large is read so far, to be refused on its stream alone. */
const READ_HEADS = 4;
/** What a PING of ours was for. */
const PING = { growth: 1, alive: 2, leaving: 3 } as const;
const LAST_ID = 0x7fff_ffff;
const PRIORITY_BYTES = 5;
const GO_AWAY_BYTES = 8;
