/** A first-in, first-out queue of body bytes, copied into pooled blocks. All operations take linear time. */
import { copyBytes } from "../../sockets/core/word-views.ts";
import type { BodyRange, BufferSource } from "./frame-output.ts";
import { FRAME_BYTES_MAX } from "./frames.ts";

export class BlockQueue {
  length = 0;
  readonly #source: BufferSource;
  /** Every block but the last is full. */
  #blocks: Uint8Array[] = [];
  /** Offset of the first unread byte in the first block. */
  #start = 0;

  constructor(source: BufferSource) {
    this.#source = source;
  }

  /** Appends a copy of a range. */
  push(bytes: Uint8Array, start: number, end: number): void {
    for (let at = start; at < end;) {
      const used = (this.#start + this.length) % BLOCK_BYTES;
      if (used === 0) this.#blocks.push(this.#source.take(BLOCK_BYTES));
      const stop = Math.min(end, at + BLOCK_BYTES - used);
      copyBytes(bytes, at, stop, this.#blocks.at(-1) as Uint8Array, used);
      this.length += stop - at;
      at = stop;
    }
  }

  /** Returns the oldest bytes, at most one frame's worth. They are valid until `skip`. */
  peek(): BodyRange {
    const start = this.#start;
    const end = Math.min(BLOCK_BYTES, start + this.length);
    return { bytes: this.#blocks[0] as Uint8Array, start, end };
  }

  /** Removes bytes that `peek` returned. Does nothing if the queue has been cleared since. */
  skip(count: number): void {
    if (this.length === 0) return;
    this.#start += count;
    this.length -= count;
    if (this.length > 0 && this.#start < BLOCK_BYTES) return;
    this.#source.give(this.#blocks.shift() as Uint8Array);
    this.#start = 0;
  }

  /** Empties the queue. The blocks are not reused, because a caller may still be reading the first one. */
  clear(): void {
    this.#blocks = [];
    this.#start = this.length = 0;
  }
}

const BLOCK_BYTES = FRAME_BYTES_MAX;
