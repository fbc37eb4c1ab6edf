/**
 * Shared-memory table of the times at which each page last succeeded and failed. Load balancing uses it to
 * distinguish a broken machine from a page that is broken on all machines.
 *
 * `page` is the hash of an endpoint or of one URL. `scope` is the hash of an app, or of a client on one machine.
 * An entry replaces any other with the same position, and writes are not atomic. Both can only lose a
 * result, which the next request provides again.
 */

/** One thread's view of the table. */
export class ServedCells {
  readonly #entries: Float64Array;

  constructor(buffer: SharedArrayBuffer) {
    this.#entries = new Float64Array(buffer);
  }

  /** Allocates the table, which uses at most 1.5 MiB. */
  static allocate(): SharedArrayBuffer {
    return new SharedArrayBuffer(ENTRIES * FIELDS * Float64Array.BYTES_PER_ELEMENT);
  }

  recordSuccess(scope: number, page: number, nowMs: number): void {
    this.#entries[this.#claim(scope ^ page) + SUCCEEDED] = nowMs;
  }

  recordFailure(scope: number, page: number, nowMs: number): void {
    this.#entries[this.#claim(scope ^ page) + FAILED] = nowMs;
  }

  /** Returns whether the page has succeeded at `sinceMs` or later. */
  hasSucceeded(scope: number, page: number, sinceMs: number): boolean {
    return this.#isSince(scope ^ page, SUCCEEDED, sinceMs);
  }

  /** Returns whether the page has failed at `sinceMs` or later. */
  hasFailed(scope: number, page: number, sinceMs: number): boolean {
    return this.#isSince(scope ^ page, FAILED, sinceMs);
  }

  #isSince(key: number, field: number, sinceMs: number): boolean {
    const at = (key & (ENTRIES - 1)) * FIELDS;
    return this.#entries[at] === key && (this.#entries[at + field] as number) >= sinceMs;
  }

  #claim(key: number): number {
    const at = (key & (ENTRIES - 1)) * FIELDS;
    if (this.#entries[at] === key) return at;
    this.#entries[at + SUCCEEDED] = -Infinity;
    this.#entries[at + FAILED] = -Infinity;
    this.#entries[at] = key;
    return at;
  }
}

const ENTRIES = 2 ** 16;
/** An entry consists of its key and two times. */
const FIELDS = 3;
const SUCCEEDED = 1;
const FAILED = 2;
