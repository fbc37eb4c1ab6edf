/**
 * Decides which streams of a TCP connection may send, so that a small response does not wait behind downloads.
 *
 * Bytes cannot pass each other once they are framed, and the session's buffers and the kernel's would hold
 * seconds of a slow line. Bodies therefore stay in their streams, and are released in portions that the line
 * sends in about 20 ms. Streams that have sent little go first, as in FQ-CoDel (RFC 8290). Headers and control
 * frames never wait here.
 */

/** The scheduler's view of one stream. */
export interface Flow {
  /** Number of bytes sent since the stream was last idle. */
  burstBytes: number;
  /** Sends as many queued bytes as `allow` permits. */
  writable(): void;
}

export class SendScheduler {
  readonly #queuedBytes: () => number;
  readonly #small = new Set<Flow>();
  readonly #bulk = new Set<Flow>();
  #portionBytes: number = PORTION_BYTES.first;
  /** The unused part of the current portion. */
  #leftBytes: number = PORTION_BYTES.first;
  #served: Flow | null = null;
  #turnBytes = 0;
  #turnCount = 0;
  #releasedAtMs = -Infinity;
  /** The first and the latest time at which the current portion was found to be still queued. */
  #blockedSinceMs = Infinity;
  #blockedAtMs = -Infinity;
  #willCheck = false;
  #timer: NodeJS.Timeout | undefined;

  /** `queuedBytes` returns the number of bytes that are framed, but not on the line yet. */
  constructor(queuedBytes: () => number) {
    this.#queuedBytes = queuedBytes;
  }

  /** Whether streams have recently had to wait for the line. */
  get isCongested(): boolean {
    return performance.now() - this.#blockedAtMs < CONGESTED_MS;
  }

  /** Returns the number of bytes that a stream may send now. */
  allow(flow: Flow): number {
    if (flow === this.#served) return this.#turnBytes;
    return this.#hasWaiting() ? 0 : this.#leftBytes;
  }

  spend(flow: Flow, bytes: number): void {
    flow.burstBytes += bytes;
    this.#leftBytes -= bytes;
    this.#turnBytes -= bytes;
  }

  /** Calls `flow.writable` when it is the stream's turn. */
  enqueue(flow: Flow): void {
    (flow.burstBytes < SMALL_BYTES ? this.#small : this.#bulk).add(flow);
    if (this.#timer === undefined) this.wake();
  }

  remove(flow: Flow): void {
    this.#small.delete(flow);
    this.#bulk.delete(flow);
  }

  /** Checks the queue soon, because it may have shrunk. */
  wake(): void {
    if (this.#willCheck || !this.#hasWaiting()) return;
    this.#willCheck = true;
    setImmediate(this.#check);
  }

  #hasWaiting(): boolean {
    return this.#small.size + this.#bulk.size > 0;
  }

  readonly #check = (): void => {
    const nowMs = performance.now();
    clearTimeout(this.#timer);
    this.#timer = undefined;
    this.#willCheck = false;
    if (this.#queuedBytes() <= this.#portionBytes / 2) return this.#release(nowMs);
    this.#blockedAtMs = nowMs;
    this.#blockedSinceMs = Math.min(this.#blockedSinceMs, nowMs);
    if (!this.#hasWaiting()) return void (this.#blockedSinceMs = Infinity);
    // No event reports that the kernel's queue has become this short.
    const isStalled = nowMs - this.#blockedSinceMs > STALLED_MS;
    this.#timer = setTimeout(this.#check, isStalled ? POLL_MS.stalled : POLL_MS.usual).unref();
  };

  #release(nowMs: number): void {
    const waitedMs = nowMs - this.#blockedSinceMs;
    let factor = 1;
    if (nowMs - this.#releasedAtMs < PORTION_MS / 2) factor = 2;
    else if (waitedMs > 2 * PORTION_MS) factor = PORTION_MS / waitedMs;
    const bytes = Math.max(Math.ceil(factor * this.#portionBytes), PORTION_BYTES.min);
    this.#portionBytes = Math.min(bytes, PORTION_BYTES.max);
    this.#leftBytes = this.#portionBytes;
    this.#releasedAtMs = nowMs;
    this.#blockedSinceMs = Infinity;
    while (this.#leftBytes > 0 && this.#hasWaiting()) this.#serveNext();
  }

  #serveNext(): void {
    this.#turnCount += 1;
    const isBulkDue = this.#bulk.size > 0 && this.#turnCount % BULK_INTERVAL === 0;
    const [flow] = isBulkDue || this.#small.size === 0 ? this.#bulk : this.#small;
    this.remove(flow as Flow);
    this.#served = flow as Flow;
    this.#turnBytes = Math.min(this.#leftBytes, TURN_BYTES_MAX);
    this.#served.writable();
    this.#served = null;
  }
}

const PORTION_MS = 20;
/** The minimum keeps the overhead of frames and TLS records at 1%, and the maximum bounds a sudden slowdown. */
const PORTION_BYTES = { min: 4_096, first: 32_768, max: 524_288 } as const;
const TURN_BYTES_MAX = 65_536;
/** A stream goes first until it has sent this much, which covers most pages and API responses. */
const SMALL_BYTES = 32_768;
/** Downloads get at least one of this many turns, so that small responses cannot starve them. */
const BULK_INTERVAL = 8;
const POLL_MS = { usual: 4, stalled: 100 } as const;
const STALLED_MS = 1_000;
/** Exceeds the longest poll interval. */
const CONGESTED_MS = 250;
