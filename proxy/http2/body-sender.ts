/**
 * Sends one stream's body. Bytes that do not fit into the flow-control windows or the socket are
 * queued, and the caller is asked to pause until they have been sent.
 */
import { BlockQueue } from "./core/block-queue.ts";
import type { SessionStream, StreamSession } from "./core/stream-session.ts";

export class BodySender<Session extends Pick<StreamSession, "buffers" | "send"> = StreamSession> {
  /** The caller has provided the complete body. */
  hasEnded = false;
  readonly session: Session;
  readonly stream: SessionStream;
  /** Queue of unsent bytes, created on first use. */
  #pending: BlockQueue | null = null;
  /** Sends the trailers, which end the stream. If this is null, the last DATA frame ends it. */
  #sendTrailers: (() => void) | null = null;

  constructor(session: Session, stream: SessionStream) {
    this.session = session;
    this.stream = stream;
  }

  /** Number of bytes that are queued because of flow control or backpressure. */
  get pendingBytes(): number {
    return this.#pending?.length ?? 0;
  }

  /**
   * Sends a range, and copies whatever must be queued, so the caller may reuse the buffer. Returns
   * false if any bytes were queued.
   */
  send(bytes: Buffer, start: number, end: number, isLast: boolean): boolean {
    this.hasEnded ||= isLast;
    const at =
      this.pendingBytes === 0
        ? this.session.send(this.stream, { bytes, start, end }, isLast)
        : start;
    if (at === end) return true;
    (this.#pending ??= new BlockQueue(this.session.buffers)).push(bytes, at, end);
    return false;
  }

  /** Ends the stream after the queued bytes, with or without trailers. */
  end(sendTrailers: (() => void) | null = null): void {
    if (this.hasEnded) return;
    this.hasEnded = true;
    this.#sendTrailers = sendTrailers;
    if (this.pendingBytes === 0) this.#sendEnd();
  }

  /** Sends queued bytes once the stream is writable again. Returns true if none are left. */
  resume(): boolean {
    const pending = this.#pending;
    while (pending !== null && pending.length > 0) {
      const range = pending.peek();
      const isRest = range.end - range.start === pending.length;
      const isLast = isRest && this.hasEnded && this.#sendTrailers === null;
      const stop = this.session.send(this.stream, range, isLast);
      pending.skip(stop - range.start);
      if (stop < range.end) return false;
    }
    if (this.#sendTrailers !== null) this.#sendEnd();
    return true;
  }

  /** Returns the queue's blocks to the pool without sending them. */
  discard(): void {
    const pending = this.#pending;
    while (pending !== null && pending.length > 0) {
      const { start, end } = pending.peek();
      pending.skip(end - start);
    }
  }

  #sendEnd(): void {
    const sendTrailers = this.#sendTrailers;
    this.#sendTrailers = null;
    if (this.stream.hasSentAll) return;
    if (sendTrailers !== null) sendTrailers();
    else this.session.send(this.stream, { bytes: NO_BYTES, start: 0, end: 0 }, true);
  }
}

const NO_BYTES = Buffer.alloc(0);
