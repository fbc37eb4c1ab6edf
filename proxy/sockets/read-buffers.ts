/**
 * The memory that one thread's sockets read into.
 *
 * Received bytes are borrowed: they are valid only during the callback that delivers them, and a receiver
 * that needs them for longer must copy them. Most reads use one buffer that all connections share.
 *
 * There is one exception. A connection in the middle of a long body reads into a private buffer, and a
 * receiver that has confirmed this with `ReadTarget.owns` may keep the buffer instead of copying it.
 * Allocating a buffer for each read, as Node does, would add half to the CPU cost of a large upload.
 */
import { poison } from "./poison.ts";
import { isSocketMemoryFull, SMALL_READ_BYTES, socketMemory } from "./socket-memory.ts";
import { withView } from "./core/word-views.ts";

/** The shared read buffer and the pool of private buffers of one thread. */
export class ReadBuffers {
  /** The buffer that all connections use for message heads and short bodies. */
  readonly shared: Buffer = withView(Buffer.allocUnsafeSlow(READ_BYTES));
  readonly #spare: Buffer[] = [];

  /** Returns a private buffer from the pool, or allocates one. */
  take(): Buffer {
    return this.#spare.pop() ?? withView(Buffer.allocUnsafeSlow(STREAM_BYTES));
  }

  /** Returns a buffer to the pool. No socket may still be reading into it or writing from it. */
  give(buffer: Buffer): void {
    poison(buffer);
    if (this.#spare.length < SPARE_MAX) this.#spare.push(buffer);
  }
}

/**
 * Selects the buffer that one socket reads into: the shared buffer by default, and a private one
 * while it streams a body.
 */
export class ReadTarget {
  readonly #buffers: ReadBuffers;
  #own: Buffer | null = null;
  #current: Buffer;
  /** Whether the last read was large. A quiet stream, such as server-sent events, needs no private buffer. */
  #isBusy = true;
  #isClosed = false;

  constructor(buffers: ReadBuffers) {
    this.#buffers = buffers;
    this.#current = buffers.shared;
  }

  /**
   * Returns the buffer for the next read, or undefined if it is unchanged. Call this after each
   * read.
   */
  next(isStreaming: boolean): Buffer | undefined {
    const last = this.#current;
    const own = this.#own;
    if (isStreaming && this.#isBusy && !this.#isClosed && !isSocketMemoryFull()) {
      if (own === null) this.#setOwn(this.#buffers.take());
    } else if (own !== null) {
      this.#buffers.give(own);
      this.#setOwn(null);
    }
    this.#current = this.#own ?? this.#buffers.shared;
    return this.#current === last ? undefined : this.#current;
  }

  /** Whether `bytes` is this socket's private buffer, which a receiver may keep by calling `release`. */
  owns(bytes: Buffer): boolean {
    return bytes === this.#own;
  }

  /** Hands the private buffer over to the receiver of the last read. It is never read into again. */
  release(bytes: Buffer): void {
    if (this.owns(bytes)) this.#setOwn(null);
  }

  /** Marks the end of a read's callback, after which its bytes are invalid unless they were released. */
  endRead(bytes: Buffer, length: number): void {
    if (bytes === this.#buffers.shared || this.owns(bytes)) poison(bytes, 0, length);
    this.noteLength(length);
  }

  /** Records the size of a read, or of a splice. */
  noteLength(length: number): void {
    this.#isBusy = length >= SMALL_READ_BYTES / 2;
  }

  /** Stops counting the private buffer. If a read is in progress, `next` then returns it to the pool. */
  close(): void {
    if (!this.#isClosed) socketMemory.usedBytes -= this.#own?.length ?? 0;
    this.#isClosed = true;
  }

  #setOwn(buffer: Buffer | null): void {
    if (!this.#isClosed) socketMemory.usedBytes += (buffer?.length ?? 0) - (this.#own?.length ?? 0);
    this.#own = buffer;
  }
}

const READ_BYTES = 65_536;
/**
 * Size of a private buffer. It needs a quarter as many system calls as 64 KiB would, but each slow
 * peer pins one.
 */
export const STREAM_BYTES = 262_144;
/** Maximum number of pooled private buffers, which is 4 MiB per thread. */
export const SPARE_MAX = 16;
