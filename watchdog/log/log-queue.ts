/**
 * A bounded queue of log lines in shared memory, from any number of threads to one reader.
 *
 * It has no lock, because a thread can be terminated at any point. A writer reserves a range by advancing
 * `HEAD`, and then copies its line. Free space holds zeros and lines contain none, so the reader recognizes
 * the bytes that have not been copied yet.
 */

export class LogQueue {
  readonly #slots: Int32Array;
  readonly #bytes: Uint8Array;
  /** Number of consecutive calls of `waitForLines` that found only an incomplete line. */
  #incompleteWaits = 0;

  /** Allocates the memory that all threads pass to the constructor. `bytes` is a power of two. */
  static allocate(bytes: number): SharedArrayBuffer {
    return new SharedArrayBuffer(HEADER_BYTES + bytes);
  }

  constructor(memory: SharedArrayBuffer) {
    this.#slots = new Int32Array(memory, 0, HEADER_BYTES / 4);
    this.#bytes = new Uint8Array(memory, HEADER_BYTES);
  }

  get queuedBytes(): number {
    const tail = Atomics.load(this.#slots, TAIL);
    return (Atomics.load(this.#slots, HEAD) - tail) >>> 0;
  }

  /** Total number of lines that were lost, modulo 2^32. */
  get dropped(): number {
    return Atomics.load(this.#slots, DROPPED) >>> 0;
  }

  /** Time for which the reader has been writing its current lines, or 0 if it has none. */
  get writingMs(): number {
    const sinceMs = Atomics.load(this.#slots, WRITING_SINCE);
    return sinceMs === 0 ? 0 : Math.max((clockMs() - sinceMs) | 0, 0);
  }

  /** Appends complete lines, or counts one line as dropped if they do not fit. Never blocks. */
  push(text: string): void {
    const line = Buffer.from(text.replaceAll("\0", ""));
    for (;;) {
      const tail = Atomics.load(this.#slots, TAIL);
      const head = Atomics.load(this.#slots, HEAD);
      if (((head - tail) >>> 0) + line.length > this.#bytes.length) return this.#drop(1);
      if (Atomics.compareExchange(this.#slots, HEAD, head, head + line.length) !== head) continue;
      const start = this.#indexOf(head);
      const fitting = this.#bytes.length - start;
      this.#bytes.set(line.subarray(0, fitting), start);
      this.#bytes.set(line.subarray(fitting));
      Atomics.notify(this.#slots, HEAD);
      return;
    }
  }

  /**
   * Passes the oldest complete lines to `write`, which returns how many it has lost, and then frees their
   * space. Returns false if there are none.
   */
  writeNext(write: (lines: Uint8Array) => number): boolean {
    const tail = Atomics.load(this.#slots, TAIL);
    const queuedBytes = this.queuedBytes;
    let length = 0;
    for (let at = 0; at < queuedBytes && length < BATCH_BYTES; at++) {
      const byte = this.#byteAt(tail + at);
      if (byte === 0) break;
      if (byte === LF) length = at + 1;
    }
    if (length === 0) return false;
    this.#incompleteWaits = 0;
    const lines = new Uint8Array(length);
    for (let at = 0; at < length; at++) lines[at] = this.#byteAt(tail + at);
    Atomics.store(this.#slots, WRITING_SINCE, clockMs() || 1);
    this.#drop(write(lines));
    Atomics.store(this.#slots, WRITING_SINCE, 0);
    this.#free(length);
    return true;
  }

  /** Blocks the reader until there may be more lines. Discards a line whose thread was terminated. */
  waitForLines(): void {
    const tail = Atomics.load(this.#slots, TAIL);
    if (Atomics.wait(this.#slots, HEAD, tail) === "ok") return;
    if (++this.#incompleteWaits === 1) return;
    Atomics.wait(this.#slots, TAIL, tail, INCOMPLETE_WAIT_MS);
    if (this.#incompleteWaits < INCOMPLETE_WAITS_MAX) return;
    const queuedBytes = this.queuedBytes;
    let length = 0;
    while (length < queuedBytes && this.#byteAt(tail + length) !== 0) length++;
    while (length < queuedBytes && this.#byteAt(tail + length) === 0) length++;
    this.#incompleteWaits = 0;
    this.#drop(1);
    this.#free(length);
  }

  #free(length: number): void {
    const tail = Atomics.load(this.#slots, TAIL);
    for (let at = 0; at < length; at++) this.#bytes[this.#indexOf(tail + at)] = 0;
    Atomics.store(this.#slots, TAIL, tail + length);
  }

  #drop(lines: number): void {
    Atomics.add(this.#slots, DROPPED, lines);
  }

  #byteAt(position: number): number {
    return Atomics.load(this.#bytes, this.#indexOf(position));
  }

  #indexOf(position: number): number {
    return position & (this.#bytes.length - 1);
  }
}

/** Returns a monotonic time that all threads share. It wraps around, so use only differences. */
function clockMs(): number {
  return Number(BigInt.asIntN(32, process.hrtime.bigint() / 1_000_000n));
}

/** Slots with the total bytes reserved and freed, which wrap around. */
const HEAD = 0;
const TAIL = 1;
const DROPPED = 2;
const WRITING_SINCE = 3;
const HEADER_BYTES = 16;
const LF = 0x0a;
/** Small batches let a slow reader free space early, and distinguish it from a blocked one. */
const BATCH_BYTES = 4_096;
/** A line that stays incomplete for two seconds is discarded. */
const INCOMPLETE_WAIT_MS = 2;
const INCOMPLETE_WAITS_MAX = 1_000;
