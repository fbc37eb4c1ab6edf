/**
 * Splits a stream into frames of the form `[length u32be | payload]` (see "Framing" in
 * docs/internals/wire-protocol.md).
 *
 * Input can be split at any byte. A frame's buffer grows with the data received instead of being
 * allocated from the length prefix, so a peer cannot reserve 100 MiB by sending four bytes.
 */
import { failure, success, type Result } from "#base/result.ts";

/** The reason why a stream could not be parsed. */
type FrameFailure = "frameTooLarge" | "streamTooLarge" | "cutShort";

/** Size limits for one stream, in payload bytes. */
export interface FrameLimits {
  readonly frameBytesMax: number;
  readonly streamBytesMax: number;
}

export class FrameReader {
  readonly #limits: FrameLimits;
  #headerBytes = 0;
  #header = 0;
  /** Buffer for the current frame's payload. It may be larger than the data received so far. */
  #payload: Buffer = EMPTY;
  #payloadLength = 0;
  #streamBytes = 0;
  /** Bytes allocated for the current frame. */
  get bufferedBytes(): number {
    return this.#payload.length;
  }

  constructor(limits: FrameLimits) {
    this.#limits = limits;
  }

  /**
   * Consumes the next bytes and appends completed frames to `frames`. The input is copied, so the
   * caller may reuse it. The reader must not be used after a failure.
   */
  push(bytes: Uint8Array, frames: Uint8Array[]): Result<null, FrameFailure> {
    let offset = 0;
    while (offset < bytes.length) {
      if (this.#headerBytes < HEADER_BYTES) {
        this.#header = this.#header * 256 + (bytes[offset] ?? 0);
        this.#headerBytes += 1;
        offset += 1;
        if (this.#headerBytes < HEADER_BYTES) continue;
        const refusal = this.#begin();
        if (refusal !== null) return failure(refusal);
      } else {
        const end = Math.min(bytes.length, offset + this.#header - this.#payloadLength);
        this.#append(bytes.subarray(offset, end));
        offset = end;
      }
      if (this.#payloadLength === this.#header) this.#finish(frames);
    }
    return success(null);
  }

  /** Handles the end of the stream. Fails if a frame is incomplete. */
  end(): Result<null, FrameFailure> {
    return this.#headerBytes === 0 ? success(null) : failure("cutShort");
  }

  #begin(): FrameFailure | null {
    if (this.#header > this.#limits.frameBytesMax) return "frameTooLarge";
    this.#streamBytes += this.#header;
    if (this.#streamBytes > this.#limits.streamBytesMax) return "streamTooLarge";
    // Small frames use Node's buffer pool. A separate allocation would dominate their cost.
    this.#payload = Buffer.allocUnsafe(Math.min(this.#header, FIRST_CAPACITY_BYTES));
    return null;
  }

  #append(bytes: Uint8Array): void {
    const length = this.#payloadLength + bytes.length;
    if (length > this.#payload.length) {
      const capacity = Math.min(this.#header, Math.max(length, this.#payload.length * 2));
      const grown = Buffer.allocUnsafeSlow(capacity);
      this.#payload.copy(grown, 0, 0, this.#payloadLength);
      this.#payload = grown;
    }
    this.#payload.set(bytes, this.#payloadLength);
    this.#payloadLength = length;
  }

  #finish(frames: Uint8Array[]): void {
    frames.push(this.#payload);
    this.#headerBytes = 0;
    this.#header = 0;
    this.#payload = EMPTY;
    this.#payloadLength = 0;
  }
}

const HEADER_BYTES = 4;
const EMPTY = Buffer.alloc(0);
/** Initial buffer size for a large frame. Most frames are smaller and never need to grow. */
const FIRST_CAPACITY_BYTES = 64 * 1024;
