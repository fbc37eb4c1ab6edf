/**
 * Epoch-based memory reclamation for the routing table. Freed memory is reused only when no reader
 * thread can still access it.
 *
 * Each reader has a counter that is odd during a read. After unlinking a record, the writer notes
 * which counters are odd and waits until each has changed. Reads that start later cannot find the
 * record. There is no timeout, so a thread can be suspended in the middle of a read indefinitely.
 *
 * This is correct because starting a read, following a pointer, unlinking a record and loading the
 * counters are all sequentially consistent. Either the writer sees the odd counter, or the reader sees
 * that the record is unlinked. See `loadAcquire` for the rule that readers and the writer must follow.
 */

/** The epoch counters of all reader threads. */
export class ReaderEpochs {
  readonly #cells: Int32Array;

  constructor(buffer: SharedArrayBuffer) {
    this.#cells = new Int32Array(buffer);
  }

  /** Allocates counters for the given number of readers. */
  static allocate(readers: number): SharedArrayBuffer {
    return new SharedArrayBuffer(readers * STRIDE * 4);
  }

  /** Starts or ends a read by incrementing the reader's counter. */
  advance(reader: number): void {
    const at = reader * STRIDE;
    // Only this reader writes the counter, so no atomic increment is needed.
    Atomics.store(this.#cells, at, ((this.#cells[at] as number) + 1) | 0);
  }

  /** Orders the plain loads of a read so far before its next `Atomics.load`. */
  fence(reader: number): void {
    Atomics.add(this.#cells, reader * STRIDE, 0);
  }

  /** Ends the unfinished read of a thread that has exited. */
  end(reader: number): void {
    if (((this.#cells[reader * STRIDE] as number) & 1) === 1) this.advance(reader);
  }

  /** Returns a snapshot of the reads in progress, as alternating counter offsets and values. */
  reading(): readonly number[] {
    const reading: number[] = [];
    for (let at = 0; at < this.#cells.length; at += STRIDE) {
      const value = Atomics.load(this.#cells, at);
      if ((value & 1) === 1) reading.push(at, value);
    }
    return reading;
  }

  /** Returns whether all reads in a snapshot from `reading` have finished. */
  haveEnded(reading: readonly number[]): boolean {
    for (let index = 0; index < reading.length; index += 2) {
      if (Atomics.load(this.#cells, reading[index] as number) === reading[index + 1]) return false;
    }
    return true;
  }
}

/** Words per counter. Each counter has its own cache line, because every pick writes it. */
const STRIDE = 16;
