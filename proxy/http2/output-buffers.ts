/**
 * A per-thread pool of HTTP/2 output buffers. Allocating off-heap memory triggers garbage
 * collections, which would otherwise be the main cost of sending a large body.
 */
import { withView } from "../sockets/core/word-views.ts";
import { poison } from "../sockets/poison.ts";
import { isSocketMemoryFull } from "../sockets/socket-memory.ts";
import type { BufferSource } from "./core/frame-output.ts";

/**
 * Pools buffers in two sizes: small for one frame or a few responses, and large for a full write of
 * body data.
 */
export class OutputBuffers implements BufferSource {
  readonly #small: Uint8Array[] = [];
  readonly #large: Uint8Array[] = [];

  take(length: number): Uint8Array {
    if (length <= SMALL_BYTES)
      return this.#small.pop() ?? withView(Buffer.allocUnsafeSlow(SMALL_BYTES));
    if (length <= LARGE_BYTES && !isSocketMemoryFull())
      return this.#large.pop() ?? withView(Buffer.allocUnsafeSlow(LARGE_BYTES));
    return Buffer.allocUnsafeSlow(length);
  }

  give(buffer: Uint8Array): void {
    const { length } = buffer;
    poison(buffer);
    if (length === SMALL_BYTES && this.#small.length < SMALL_SPARE_MAX) this.#small.push(buffer);
    else if (length === LARGE_BYTES && this.#large.length < LARGE_SPARE_MAX)
      this.#large.push(buffer);
  }
}

const SMALL_BYTES = 16_384;
/** Fits a full output buffer, plus the frame that exceeds it and a few header sections. */
const LARGE_BYTES = 151_552;
/** Maximum number of spare buffers per thread: 4 MiB of small ones and 2.3 MiB of large ones. */
const SMALL_SPARE_MAX = 256;
const LARGE_SPARE_MAX = 16;
