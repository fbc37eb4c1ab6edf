/**
 * Measures the upload rate of an HTTP/2 or HTTP/3 connection. Its streams share the client's uplink, so one
 * of them can receive nothing for minutes while the client is sending as fast as it can.
 *
 * As in `BodyRate`, each byte earns the time that it would take at the minimum rate. A connection starts
 * without credit, so a client cannot gain time by opening streams.
 */
import type { BodyRateLimits } from "./body-rate.ts";

export class ConnectionRate {
  readonly #limits: BodyRateLimits;
  #receivedAtMs = -Infinity;
  /** Time at which the connection falls below the minimum rate, unless more bytes arrive. */
  #tooSlowAtMs = -Infinity;

  constructor(limits: BodyRateLimits) {
    this.#limits = limits;
  }

  /** Records body bytes of any stream. */
  record(bytes: number, nowMs: number): void {
    if (bytes === 0) return;
    const { bytesPerSecondMin, graceMs } = this.#limits;
    const earnedUntilMs = Math.max(this.#tooSlowAtMs, nowMs) + (bytes * 1000) / bytesPerSecondMin;
    this.#receivedAtMs = nowMs;
    this.#tooSlowAtMs =
      bytesPerSecondMin === 0 ? Infinity : Math.min(earnedUntilMs, nowMs + graceMs);
  }

  /** Returns the milliseconds until the connection is too slow, or has sent no body bytes for `idleMs`. */
  leftMs(nowMs: number, idleMs: number): number {
    return Math.max(0, Math.min(this.#tooSlowAtMs, this.#receivedAtMs + idleMs) - nowMs);
  }
}
