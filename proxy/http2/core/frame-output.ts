/**
 * Serializes outgoing frames into pooled buffers. A single socket write then carries everything
 * that one event-loop iteration produced for all streams of a connection.
 */
import { copyBytes } from "../../sockets/core/word-views.ts";
import { FLAG, FRAME, FRAME_BYTES_MAX, FRAME_HEADER_BYTES } from "./frames.ts";

/** A pool of output buffers. */
export interface BufferSource {
  /** Returns a buffer of at least `length` bytes for the caller's exclusive use. */
  take(length: number): Uint8Array;
  /**
   * Puts a buffer back into the pool. It must be the buffer that `take` returned, not a slice of
   * it.
   */
  give(buffer: Uint8Array): void;
}

/** A buffer whose first `length` bytes are frames to write. */
export interface OutputPiece {
  readonly buffer: Uint8Array;
  readonly length: number;
}

/**
 * The output buffer of one connection. Header fields are written to `target` at `at`; see
 * `beginHead`.
 */
export class FrameOutput {
  target: Uint8Array = NO_BYTES;
  at = 0;
  /** Buffered size at which the output is full. */
  bytesMax = OUTPUT_BYTES_MAX;
  /** Number of bytes in the buffers that are already full. */
  #fullBytes = 0;
  #full: OutputPiece[] = [];
  #headAt = 0;
  readonly #source: BufferSource;

  constructor(source: BufferSource) {
    this.#source = source;
  }

  /** Number of bytes waiting to be written. */
  get length(): number {
    return this.#fullBytes + this.at;
  }

  /** True if enough is buffered that it should be written before more is added. */
  get isFull(): boolean {
    return this.length >= this.bytesMax;
  }

  /** Removes and returns all buffered output, in order. The caller then owns the buffers. */
  take(): readonly OutputPiece[] {
    const taken = this.#full;
    if (this.at > 0) taken.push({ buffer: this.target, length: this.at });
    this.#full = [];
    this.#fullBytes = 0;
    this.target = NO_BYTES;
    this.at = 0;
    return taken;
  }

  /** Ensures that `length` contiguous bytes are available at `at`. */
  reserve(length: number): void {
    const { at, target } = this;
    if (target.length - at >= length) return;
    if (this.isFull) {
      this.#full.push({ buffer: target, length: at });
      this.#fullBytes += at;
      this.target = this.#source.take(length);
      this.at = 0;
      return;
    }
    // Grow the buffer instead of adding a second one. Two buffers would need two socket writes, or
    // TLS would copy them into one.
    this.target = this.#source.take(at + length);
    if (at > 0) copyBytes(target, 0, at, this.target, 0);
    if (target.length > 0) this.#source.give(target);
  }

  /**
   * Begins a header section of at most `bytesMax` bytes. The caller writes the fields and then
   * calls `endHead`.
   */
  beginHead(bytesMax: number): void {
    const frames = 1 + Math.floor(bytesMax / FRAME_BYTES_MAX);
    this.reserve(bytesMax + frames * FRAME_HEADER_BYTES);
    this.#headAt = this.at;
    this.at += FRAME_HEADER_BYTES;
  }

  /** Finishes a header section, splitting it into HEADERS and CONTINUATION frames if necessary. */
  endHead(streamId: number, isLast: boolean): void {
    const { target } = this;
    let from = this.#headAt + FRAME_HEADER_BYTES;
    let length = this.at - from;
    const ending = isLast ? FLAG.endStream : 0;
    const first = Math.min(length, FRAME_BYTES_MAX);
    const endsHead = length === first ? FLAG.endHeaders : 0;
    this.#putHeader(
      this.#headAt,
      { type: FRAME.headers, flags: ending | endsHead, streamId },
      first,
    );
    from += first;
    length -= first;
    while (length > 0) {
      const next = Math.min(length, FRAME_BYTES_MAX);
      target.copyWithin(from + FRAME_HEADER_BYTES, from, from + length);
      const flags = length === next ? FLAG.endHeaders : 0;
      this.#putHeader(from, { type: FRAME.continuation, flags, streamId }, next);
      from += FRAME_HEADER_BYTES + next;
      length -= next;
    }
    this.at = from;
  }

  /** Writes one DATA frame. */
  data(streamId: number, range: BodyRange, isLast: boolean): void {
    const { bytes, start, end } = range;
    const length = end - start;
    this.reserve(FRAME_HEADER_BYTES + length);
    const flags = isLast ? FLAG.endStream : 0;
    this.#putHeader(this.at, { type: FRAME.data, flags, streamId }, length);
    this.at += FRAME_HEADER_BYTES;
    copyBytes(bytes, start, end, this.target, this.at);
    this.at += length;
  }

  /** Writes a frame whose payload consists of 32-bit integers. */
  words(header: FrameHeader, ...payload: readonly number[]): void {
    this.reserve(FRAME_HEADER_BYTES + payload.length * 4);
    this.#putHeader(this.at, header, payload.length * 4);
    this.at += FRAME_HEADER_BYTES;
    for (const word of payload) this.#putNumber(word, 4);
  }

  /** Writes a SETTINGS frame with the given identifier and value pairs. */
  settings(pairs: ReadonlyArray<readonly [number, number]>): void {
    this.reserve(FRAME_HEADER_BYTES + pairs.length * SETTING_BYTES);
    this.#putHeader(
      this.at,
      { type: FRAME.settings, flags: 0, streamId: 0 },
      pairs.length * SETTING_BYTES,
    );
    this.at += FRAME_HEADER_BYTES;
    for (const [name, value] of pairs) {
      this.#putNumber(name, 2);
      this.#putNumber(value, 4);
    }
  }

  /** Writes unframed bytes. Used for the connection preface. */
  raw(text: string): void {
    this.reserve(text.length);
    for (let index = 0; index < text.length; index += 1) this.#putNumber(text.charCodeAt(index), 1);
  }

  #putNumber(value: number, bytes: number): void {
    for (let shift = (bytes - 1) * 8; shift >= 0; shift -= 8) {
      this.target[this.at] = value >>> shift;
      this.at += 1;
    }
  }

  #putHeader(at: number, { type, flags, streamId }: FrameHeader, length: number): void {
    const { target } = this;
    target[at] = length >>> 16;
    target[at + 1] = length >>> 8;
    target[at + 2] = length;
    target[at + 3] = type;
    target[at + 4] = flags;
    target[at + 5] = streamId >>> 24;
    target[at + 6] = streamId >>> 16;
    target[at + 7] = streamId >>> 8;
    target[at + 8] = streamId;
  }
}

interface FrameHeader {
  readonly type: number;
  readonly flags: number;
  readonly streamId: number;
}

export interface BodyRange {
  readonly bytes: Uint8Array;
  readonly start: number;
  readonly end: number;
}

/** The usual limit holds eight full DATA frames. */
export const OUTPUT_BYTES_MAX = 131_072;
const SETTING_BYTES = 6;
const NO_BYTES = new Uint8Array(0);
