/**
 * Presents one stream of a relay session as a socket. END_STREAM is a half-close, and RST_STREAM is a reset.
 *
 * Received bytes are queued, and the peer gets flow-control credit only for those that the owner has read. A
 * slow reader therefore stops only its own stream. The owner is called only from `settle`, never while the
 * session parses frames.
 */
import { constants } from "node:os";
import { BodySender } from "../http2/body-sender.ts";
import { BlockQueue } from "../http2/core/block-queue.ts";
import type { BodyRange, BufferSource } from "../http2/core/frame-output.ts";
import type { DataRange } from "../http2/core/frame-reader.ts";
import { HTTP2_ERROR } from "../http2/core/frames.ts";
import type { FieldBlock } from "../http2/core/hpack/field-block.ts";
import type { Session } from "../http2/core/session.ts";
import type { Stream, StreamReceiver } from "../http2/core/stream.ts";
import { WindowLease, type WindowLimit } from "../http2/window-lease.ts";
import { copyBytes } from "../sockets/core/word-views.ts";
import { readBytesOf } from "../sockets/socket-memory.ts";
import { type HandleOwner, type SocketHandle, WRITE_PENDING } from "../sockets/types.ts";
import { statusOf } from "./protocol.ts";
import type { Flow, SendScheduler } from "./send-scheduler.ts";

/** The parts of a session that its streams use. */
export interface StreamCarrier {
  readonly engine: Session;
  readonly windows: WindowLimit;
  /** Null if the streams carry sessions whose own streams are scheduled. */
  readonly streamScheduler: SendScheduler | null;
  /** Number of bytes that all streams have written. */
  writtenBytes: number;
  /** Calls `handle.settle` after the caller has returned. */
  schedule(handle: StreamHandle): void;
  /** Called once for each stream, after its owner has been notified that it is closed. */
  forget(handle: StreamHandle): void;
}

export class StreamHandle implements SocketHandle, StreamReceiver, Flow {
  readonly remoteAddress = undefined;
  readonly stream: Stream;
  /** The app whose share of the window memory applies. */
  appId = "";
  /** Receives the host's status, or `RELAY_CLOSED` if the stream is reset first. Only an edge sets it. */
  onResponse: ((status: string) => void) | null = null;
  /** Whether a reset ends a pause, so that a reader that never resumes cannot keep the stream open. */
  flushesOnReset = false;
  /** Number of bytes sent and received since the session's owner has last reset this counter. */
  passedBytes = 0;
  burstBytes = 0;
  readonly buffers: BufferSource;

  readonly #carrier: StreamCarrier;
  readonly #sender: BodySender<StreamHandle>;
  readonly #received: BlockQueue;
  #owner: HandleOwner | null = null;
  #lease: WindowLease | null = null;
  #hasGrown = false;
  #status: string | null = null;
  #input: "open" | "ending" | "ended" = "open";
  #isPaused = false;
  #isReset = false;
  #isClosed = false;
  #isWriting = false;
  #sentAtMs = 0;
  #whenShutDown: (() => void) | null = null;

  /** Opens a stream, unless `accepted` is one that the peer has opened. */
  constructor(carrier: StreamCarrier, accepted?: Stream) {
    const { engine } = carrier;
    this.#carrier = carrier;
    this.stream = accepted ?? engine.open(this);
    this.stream.receiver = this;
    this.buffers = engine.buffers;
    this.#sender = new BodySender<StreamHandle>(this, this.stream);
    this.#received = new BlockQueue(engine.buffers);
    if (this.stream.hasReceivedAll) this.#input = "ending";
  }

  /** Whether either end has reserved memory for a larger window, which only closing the stream releases. */
  get hasGrownWindow(): boolean {
    const { windowBytes } = this.#carrier.engine.settings;
    return this.#hasGrown || this.stream.sendWindow > windowBytes;
  }

  /** Gives a new stream a window that holds most responses, unless its app is short of window memory. */
  widenWindow(): void {
    const bytes = WIDE_WINDOW.bytes - this.stream.receiveWindow.size;
    this.#lease ??= new WindowLease(this.#carrier.windows, this.appId);
    if (this.#lease.extend(bytes, WIDE_WINDOW.share))
      this.#carrier.engine.growWindow(this.stream, bytes);
  }

  // ------------------------------------------------------------ SocketHandle

  start(owner: HandleOwner): void {
    this.#owner = owner;
  }

  placeOf(): undefined {
    return undefined;
  }

  pause(): void {
    this.#isPaused = true;
  }

  resume(): void {
    if (!this.#isPaused) return;
    this.#isPaused = false;
    this.#carrier.schedule(this);
  }

  write(bytes: Uint8Array): number {
    if (this.#isReset) return BROKEN_PIPE;
    const isIdle = this.#sender.pendingBytes === 0 && performance.now() - this.#sentAtMs > IDLE_MS;
    if (isIdle) this.burstBytes = 0;
    this.passedBytes += bytes.length;
    this.#carrier.writtenBytes += bytes.length;
    this.#isWriting = !this.#sender.send(bytes as Buffer, 0, bytes.length, false);
    return this.#isWriting ? WRITE_PENDING : 0;
  }

  writeCopy(bytes: Uint8Array, length: number): number {
    return this.write(bytes.subarray(0, length));
  }

  writeAll(pieces: readonly Uint8Array[]): number {
    let status = 0;
    for (const piece of pieces) status = this.write(piece);
    return status;
  }

  shutdown(then: () => void): void {
    this.#sender.end();
    this.#whenShutDown = then;
    this.#carrier.schedule(this);
  }

  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#carrier.engine.reset(this.stream, HTTP2_ERROR.cancel);
    this.#carrier.streamScheduler?.remove(this);
    this.#sender.discard();
    this.#received.clear();
    this.#lease?.release();
    this.#carrier.schedule(this);
  }

  /** Passes bytes from the `BodySender` to the session as far as the scheduler allows. */
  send(_stream: unknown, range: BodyRange, isLast: boolean): number {
    const { engine, streamScheduler: scheduler } = this.#carrier;
    if (scheduler === null) return engine.send(this.stream, range, isLast);
    const { bytes, start } = range;
    const end = Math.min(range.end, start + scheduler.allow(this));
    const isHeld = end === start && end < range.end;
    const isEnd = isLast && end === range.end;
    const stop = isHeld ? start : engine.send(this.stream, { bytes, start, end }, isEnd);
    scheduler.spend(this, stop - start);
    this.#sentAtMs = performance.now();
    // If the session has stopped earlier, it calls `writable` itself.
    if (stop === end && end < range.end) scheduler.enqueue(this);
    return stop;
  }

  // ------------------------------------------------------------ StreamReceiver

  fieldsReceived(fields: FieldBlock, isLast: boolean): void {
    this.stream.isAnswered = true;
    this.#status ??= statusOf(fields);
    if (isLast) this.#input = "ending";
    this.#carrier.schedule(this);
  }

  dataReceived(bytes: Uint8Array, { start, end }: DataRange, isLast: boolean): void {
    this.passedBytes += end - start;
    this.#received.push(bytes, start, end);
    if (isLast) this.#input = "ending";
    this.#carrier.schedule(this);
  }

  wasReset(): void {
    this.#isReset = true;
    this.#sender.discard();
    this.#carrier.schedule(this);
  }

  writable(): void {
    if (this.#sender.resume()) this.#carrier.schedule(this);
  }

  reserveWindow(bytes: number): boolean {
    this.#lease ??= new WindowLease(this.#carrier.windows, this.appId);
    const isReserved = this.#lease.extend(bytes);
    this.#hasGrown ||= isReserved;
    return isReserved;
  }

  // ------------------------------------------------------------ events

  /** Reports everything that has happened since the previous call. */
  settle(): void {
    if (this.#isClosed) return this.#reportClosed();
    const { onResponse } = this;
    if (onResponse !== null && (this.#status !== null || this.#isReset)) {
      this.onResponse = null;
      onResponse(this.#status ?? "RELAY_CLOSED");
    }
    const owner = this.#owner;
    if (owner === null) return;
    this.#reportInput(owner);
    if (this.#isClosed) return;
    if (this.#isWriting && this.#sender.pendingBytes === 0) {
      this.#isWriting = false;
      owner.handleWritten(this.#isReset ? BROKEN_PIPE : 0);
    }
    const whenShutDown = this.#whenShutDown;
    this.#whenShutDown = null;
    whenShutDown?.();
  }

  get #mayRead(): boolean {
    return !this.#isClosed && (!this.#isPaused || (this.#isReset && this.flushesOnReset));
  }

  /** Delivers the queued bytes before the end or the reset that has followed them. */
  #reportInput(owner: HandleOwner): void {
    while (this.#mayRead && this.#received.length > 0) {
      const length = this.#readInto(owner.readBuffer);
      this.#carrier.engine.returnCredit(this.stream, length);
      owner.handleRead(length);
    }
    if (this.#mayRead && this.#input === "ending") {
      this.#input = "ended";
      owner.handleEnded();
    }
    if (this.#mayRead && this.#isReset) owner.handleFailed(RESET);
  }

  /** Joins the queued frames, so that the owner needs one write for all of them. */
  #readInto(buffer: Buffer): number {
    const lengthMax = readBytesOf(buffer);
    let length = 0;
    while (this.#received.length > 0 && length < lengthMax) {
      const { bytes, start, end } = this.#received.peek();
      const count = Math.min(end - start, lengthMax - length);
      copyBytes(bytes, start, start + count, buffer, length);
      this.#received.skip(count);
      length += count;
    }
    return length;
  }

  #reportClosed(): void {
    const owner = this.#owner;
    this.#owner = null;
    owner?.handleClosed();
    this.#carrier.forget(this);
  }
}

/** The share is half of the usual one, so that idle streams leave memory for the windows of downloads. */
const WIDE_WINDOW = { bytes: 262_144, share: 1 / 4 } as const;
/** A pause of this length separates two responses on a pooled stream. */
const IDLE_MS = 20;
const BROKEN_PIPE = -constants.errno.EPIPE;
const RESET = -constants.errno.ECONNRESET;
