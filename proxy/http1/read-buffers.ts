/**
 * Memory that sockets of one thread read into.
 *
 * Most reads go into one buffer that all connections share: its bytes are valid only while they are
 * handed over. A connection in the middle of a long body reads into a buffer of its own instead, so
 * that the bytes can be written on without a copy. Node's own way, a new buffer for each read, costs
 * a third of the CPU of a large upload, most of it in the collection of garbage.
 */
import { withView } from "./core/word-views.ts";

/** The buffers of one thread. */
export class ReadBuffers {
  /** For heads and short bodies. */
  readonly shared: Buffer = withView(Buffer.allocUnsafeSlow(READ_BYTES));
  readonly #spare: Buffer[] = [];

  /** One that nobody else uses. */
  take(): Buffer {
    return this.#spare.pop() ?? withView(Buffer.allocUnsafeSlow(STREAM_BYTES));
  }

  /** Takes back one that no socket reads into or writes from. */
  give(buffer: Buffer): void {
    if (this.#spare.length < SPARE_MAX) this.#spare.push(buffer);
  }
}

/** What one socket reads into: the shared buffer at first, and its own while it streams. */
export class ReadTarget {
  readonly #buffers: ReadBuffers;
  #own: Buffer | null = null;
  #current: Buffer;

  constructor(buffers: ReadBuffers) {
    this.#buffers = buffers;
    this.#current = buffers.shared;
  }

  /** The buffer of the next read; `undefined` = that of the last. Called after each read. */
  next(isStreaming: boolean): Buffer | undefined {
    const last = this.#current;
    if (isStreaming) this.#own ??= this.#buffers.take();
    else if (this.#own !== null) {
      this.#buffers.give(this.#own);
      this.#own = null;
    }
    this.#current = this.#own ?? this.#buffers.shared;
    return this.#current === last ? undefined : this.#current;
  }

  /** Bytes of the last read are still in use by their receiver: leaves the buffer to it. */
  release(bytes: Buffer): void {
    if (bytes === this.#own) this.#own = null;
  }
}

const READ_BYTES = 65_536;
/** A quarter of the calls and acknowledgements of 64 KiB; a client that is behind holds one. */
const STREAM_BYTES = 262_144;
/** Kept for later; 4 MiB per thread. */
const SPARE_MAX = 16;
