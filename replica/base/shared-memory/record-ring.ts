/**
 * A bounded queue of byte records in shared memory, from one writer thread to one reader thread.
 * Neither side ever blocks the other, and a restarted thread continues where its predecessor
 * stopped.
 *
 * Each record is stored as a 4-byte length followed by its bytes, and may wrap around the end.
 */
import { assert } from "../errors.ts";

export class RecordRing {
  /** The total bytes written and read, modulo 2^32. Each is advanced after the bytes are copied. */
  readonly #totals: Uint32Array;
  /** Always 0. The reader waits on it in `whenFilling`. */
  readonly #signal: Int32Array;
  /** The total bytes written, in a type on which a thread can wait. */
  readonly #written: Int32Array;
  readonly #bytes: Uint8Array;
  readonly #length = new Uint32Array(1);
  readonly #lengthBytes = new Uint8Array(this.#length.buffer);

  /** Allocates the memory that both threads pass to the constructor. `bytes` is a power of two. */
  static allocate(bytes: number): SharedArrayBuffer {
    assert(bytes > 0 && (bytes & (bytes - 1)) === 0, "the size of a ring is a power of two");
    return new SharedArrayBuffer(HEADER_BYTES + bytes);
  }

  constructor(memory: SharedArrayBuffer) {
    this.#totals = new Uint32Array(memory, 0, 2);
    this.#written = new Int32Array(memory, 0, 1);
    this.#signal = new Int32Array(memory, this.#totals.byteLength, 1);
    this.#bytes = new Uint8Array(memory, HEADER_BYTES);
  }

  /** Appends a copy of a record. Returns false if the ring would then be fuller than `shareMax`. */
  push(record: Uint8Array, shareMax = 1): boolean {
    const written = Atomics.load(this.#totals, WRITTEN);
    const used = (written - Atomics.load(this.#totals, READ)) >>> 0;
    const usedAfter = used + LENGTH_BYTES + record.length;
    if (usedAfter > this.#bytes.length * shareMax) return false;
    this.#length[0] = record.length;
    this.#copyIn(this.#lengthBytes, written);
    this.#copyIn(record, written + LENGTH_BYTES);
    Atomics.store(this.#totals, WRITTEN, written + LENGTH_BYTES + record.length);
    const mark = this.#bytes.length * FILLING_SHARE;
    if (used < mark && usedAfter >= mark) Atomics.notify(this.#signal, 0);
    return true;
  }

  /**
   * Resolves when the writer fills an eighth of the ring, or after the timeout. This lets the reader
   * wake up rarely without losing a burst. Call it before `takeAll`, so that no notification is missed.
   */
  async whenFilling(timeoutMs: number): Promise<void> {
    await Atomics.waitAsync(this.#signal, 0, 0, timeoutMs).value;
  }

  /** Resolves `whenNotEmpty`. Call it after `push`. */
  notifyReader(): void {
    Atomics.notify(this.#written, WRITTEN);
  }

  /** Resolves immediately if the ring has a record, and otherwise at the next `notifyReader`. */
  async whenNotEmpty(): Promise<void> {
    await Atomics.waitAsync(this.#written, WRITTEN, Atomics.load(this.#totals, READ) | 0).value;
  }

  /** Removes and returns the records that the ring holds at the time of the call, oldest first. */
  takeAll(): Uint8Array[] {
    const written = Atomics.load(this.#totals, WRITTEN);
    const read = Atomics.load(this.#totals, READ);
    if (written === read) return [];
    const all = new Uint8Array((written - read) >>> 0);
    const start = read % this.#bytes.length;
    const first = this.#bytes.subarray(start, start + all.length);
    all.set(first);
    all.set(this.#bytes.subarray(0, all.length - first.length), first.length);
    Atomics.store(this.#totals, READ, written);
    const records: Uint8Array[] = [];
    for (let at = 0; at < all.length;) {
      this.#lengthBytes.set(all.subarray(at, at + LENGTH_BYTES));
      const end = at + LENGTH_BYTES + (this.#length[0] as number);
      records.push(all.subarray(at + LENGTH_BYTES, end));
      at = end;
    }
    return records;
  }

  #copyIn(source: Uint8Array, total: number): void {
    const start = total % this.#bytes.length;
    const fitting = this.#bytes.length - start;
    if (source.length <= fitting) return this.#bytes.set(source, start);
    this.#bytes.set(source.subarray(0, fitting), start);
    this.#bytes.set(source.subarray(fitting));
  }
}

const WRITTEN = 0;
const READ = 1;
const HEADER_BYTES = 12;
const FILLING_SHARE = 1 / 8;
const LENGTH_BYTES = 4;
