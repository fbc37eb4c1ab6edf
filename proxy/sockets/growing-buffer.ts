/**
 * Collects bytes in contiguous memory, for parsers that need all of a message head in one piece.
 *
 * The memory doubles when it is full, so the total cost is linear even if a peer sends one byte at a time.
 * It is never overwritten, so a view stays valid after later calls.
 */
import { allocateWaiting } from "./socket-memory.ts";

export class GrowingBuffer {
  #memory: Buffer = NO_BYTES;
  #start = 0;
  #end = 0;

  get length(): number {
    return this.#end - this.#start;
  }

  /** A view of all bytes that have been appended and not skipped. */
  get bytes(): Buffer {
    return this.#memory.subarray(this.#start, this.#end);
  }

  /** Appends a copy of `bytes[start..end)`. */
  append(bytes: Uint8Array, start = 0, end = bytes.length): this {
    const added = end - start;
    if (this.#end + added > this.#memory.length) {
      const { length } = this;
      const larger = allocateWaiting(2 * length + added);
      this.#memory.copy(larger, 0, this.#start, this.#end);
      this.#memory = larger;
      this.#start = 0;
      this.#end = length;
    }
    this.#memory.set(bytes.subarray(start, end), this.#end);
    this.#end += added;
    return this;
  }

  /** Removes bytes from the front without copying the rest. */
  skip(count: number): this {
    this.#start += count;
    return this;
  }
}

const NO_BYTES = Buffer.alloc(0);
