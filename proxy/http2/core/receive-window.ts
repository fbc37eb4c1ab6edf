/**
 * How much the other side may send (RFC 9113 section 5.2), given back as the bytes are passed on: what is
 * held here is never more than a window.
 */

/** The window of a stream, or of the connection. */
export class ReceiveWindow {
  #size: number;
  /** The other side may send so much more. */
  #left: number;
  /** Passed on, and not given back yet. */
  #used = 0;

  constructor(size: number) {
    this.#size = size;
    this.#left = size;
  }

  /** Half of it is used up: it may be too small for the distance. */
  get isHalfUsed(): boolean {
    return this.#left <= this.#size / 2;
  }

  /** Bytes have come; false = more than were allowed. */
  take(bytes: number): boolean {
    this.#left -= bytes;
    return this.#left >= 0;
  }

  /**
   * Bytes have been passed on; from now on the window is `size`. Answers what to give back now, 0 = it is
   * not worth a frame.
   */
  give(bytes: number, size: number): number {
    this.#used += bytes;
    if (size > this.#size) {
      this.#used += size - this.#size;
      this.#size = size;
    }
    if (this.#used < this.#size / 2) return 0;
    const given = this.#used;
    this.#left += given;
    this.#used = 0;
    return given;
  }
}

/**
 * Lets the windows of a connection grow with its bandwidth and delay: how many bytes were passed on
 * between a PING and its answer is what one round trip takes. Windows that are nearly used up by that are
 * too small, and double.
 */
export class WindowGrowth {
  /** Of each stream. */
  size: number;
  readonly #max: number;
  #isAsking = false;
  #bytes = 0;

  constructor(size: number, max: number) {
    this.size = size;
    this.#max = max;
  }

  /** Of the connection, which streams share: one that is stuck must not stop the others. */
  get connectionSize(): number {
    return this.size * CONNECTION_WINDOWS;
  }

  /** Bytes have been passed on. */
  passed(bytes: number): void {
    this.#bytes += bytes;
  }

  /** Whether to send a PING now; called when a window is half used. */
  ask(): boolean {
    if (this.#isAsking || this.size >= this.#max) return false;
    this.#isAsking = true;
    this.#bytes = 0;
    return true;
  }

  /** Its answer has come. */
  answered(): void {
    if (!this.#isAsking) return;
    this.#isAsking = false;
    if (this.#bytes >= this.size / 2) this.size = Math.min(this.#max, this.size * 2);
  }
}

const CONNECTION_WINDOWS = 16;
