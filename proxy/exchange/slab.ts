/** A bump allocator for outgoing bytes. */
import { poison } from "../sockets/poison.ts";
import { withView } from "../sockets/core/word-views.ts";

export class Slab {
  bytes: Buffer = withView(Buffer.allocUnsafeSlow(SLAB_BYTES));
  at = 0;
  /** The result of the last `commit`. */
  #taken: Buffer | null = null;

  /** Ensures that `length` bytes can be written at `at`. */
  reserve(length: number): void {
    if (this.bytes.length - this.at >= length) return;
    this.bytes = withView(Buffer.allocUnsafeSlow(Math.max(SLAB_BYTES, length)));
    this.at = 0;
    this.#taken = null;
  }

  /**
   * Allocates the bytes written up to `end` and returns them. Pass an existing subarray of them as
   * `written` to avoid creating another.
   */
  commit(end: number, written?: Buffer): Buffer {
    const taken = written?.length === end - this.at ? written : this.bytes.subarray(this.at, end);
    this.at = end;
    return (this.#taken = taken);
  }

  /** Returns the offset in `bytes` of the most recently allocated bytes, or -1 for any other buffer. */
  offsetOf(taken: Buffer): number {
    return taken === this.#taken ? this.at - taken.length : -1;
  }

  /**
   * Marks bytes that were written but not committed as invalid, because the next writer will
   * overwrite them.
   */
  poisonUncommitted(): void {
    poison(this.bytes, this.at);
  }

  /** Frees the most recently allocated bytes, which must no longer be in use. */
  rewind(taken: Buffer): void {
    if (taken !== this.#taken) return;
    poison(taken);
    this.at -= taken.length;
    this.#taken = null;
  }
}

const SLAB_BYTES = 65_536;
