/**
 * Enforces a minimum transfer rate for a body, so that a client cannot keep a request open forever
 * by sending or reading just enough to avoid the idle timeout.
 *
 * The state is a credit in milliseconds. Waiting spends it, and each byte earns the time it would
 * take at the minimum rate. The credit is capped, so a fast start cannot pay for an hour of
 * trickling.
 */

export interface BodyRateLimits {
  /** Minimum rate in bytes per second. 0 disables the check. */
  readonly bytesPerSecondMin: number;
  /** Grace period in milliseconds: how far a transfer may fall behind the minimum rate. */
  readonly graceMs: number;
}

/** Tracks how far one body at a time may still fall behind the minimum transfer rate. */
export class BodyRate {
  readonly #msPerByte: number;
  #graceMs: number;
  #creditMs = 0;
  /** When the current wait for the client began, or -1 if the edge is not waiting for it. */
  #waitingSinceMs = -1;

  constructor({ bytesPerSecondMin, graceMs }: BodyRateLimits) {
    this.#msPerByte = bytesPerSecondMin > 0 ? 1000 / bytesPerSecondMin : Infinity;
    this.#graceMs = graceMs;
  }

  /** Restores the full grace period for a new body. The clock starts with the first `record`. */
  start(graceMs = this.#graceMs): void {
    this.#graceMs = graceMs;
    this.#creditMs = graceMs;
    this.#waitingSinceMs = -1;
  }

  /** Records transferred bytes and starts waiting for the next ones. */
  record(bytes: number, nowMs: number): void {
    this.#settle(nowMs);
    this.#waitingSinceMs = nowMs;
    this.#creditMs = Math.min(this.#graceMs, this.#creditMs + bytes * this.#msPerByte);
  }

  /** Pauses the clock while the receiver applies backpressure. `record(0)` resumes it. */
  pause(nowMs: number): void {
    this.#settle(nowMs);
    this.#waitingSinceMs = -1;
  }

  /**
   * Milliseconds from the last `record` until the transfer is too slow, or `Infinity` if there is no
   * minimum rate.
   */
  get leftMs(): number {
    return this.#msPerByte === Infinity ? Infinity : Math.max(0, this.#creditMs);
  }

  /**
   * Like `leftMs`, but adds the time that `bytes` still in transit may take at the minimum rate.
   */
  leftMsFor(bytes: number): number {
    if (this.#msPerByte === Infinity) return Infinity;
    return Math.max(0, this.#creditMs + bytes * this.#msPerByte);
  }

  #settle(nowMs: number): void {
    if (this.#waitingSinceMs >= 0) this.#creditMs -= nowMs - this.#waitingSinceMs;
  }
}
