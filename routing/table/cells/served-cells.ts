/**
 * Shared-memory table of the time at which each endpoint of an app last succeeded, on whichever machine.
 * Outlier ejection uses it to distinguish a broken machine from a page that is broken on all machines.
 *
 * An endpoint replaces any other with the same position, and writes are not atomic. Both can only lose a
 * success, which postpones an ejection until the next one.
 */

/** One thread's view of the table. */
export class ServedCells {
  readonly #entries: Float64Array;

  constructor(buffer: SharedArrayBuffer) {
    this.#entries = new Float64Array(buffer);
  }

  /** Allocates the table, which uses at most 1 MiB. */
  static allocate(): SharedArrayBuffer {
    return new SharedArrayBuffer(ENTRIES * 2 * Float64Array.BYTES_PER_ELEMENT);
  }

  record(appHash: number, endpoint: number, nowMs: number): void {
    const key = appHash ^ endpoint;
    const at = (key & (ENTRIES - 1)) * 2;
    this.#entries[at] = key;
    this.#entries[at + 1] = nowMs;
  }

  /** Returns whether the endpoint has succeeded at `sinceMs` or later. */
  hasSucceeded(appHash: number, endpoint: number, sinceMs: number): boolean {
    const key = appHash ^ endpoint;
    const at = (key & (ENTRIES - 1)) * 2;
    return this.#entries[at] === key && (this.#entries[at + 1] as number) >= sinceMs;
  }
}

const ENTRIES = 2 ** 16;
