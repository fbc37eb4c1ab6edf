/**
 * Decides when a stream's receive window is too small for the connection's round-trip time.
 *
 * A window grows if half of it was received and forwarded within two round trips, as in QUIC's receive
 * window auto-tuning. Each stream has to earn its own window, so slow readers hold little memory even on a
 * connection that also carries fast downloads.
 */
import type { ReceiveWindow } from "./receive-window.ts";

/** There is one instance per connection. */
export class WindowTuner {
  readonly #clock: () => number;
  readonly #bytesMax: number;
  /**
   * The shortest measured round-trip time, which includes the least queueing delay. Zero until the
   * first measurement.
   */
  #roundTripMs = 0;
  #samples = 0;
  /** Start time of the round-trip measurement in progress, or negative if none is running. */
  #sentAtMs = -1;
  #frameType = -1;

  /** `clock` returns precise monotonic milliseconds. */
  constructor(clock: () => number, bytesMax: number) {
    this.#clock = clock;
    this.#bytesMax = bytesMax;
  }

  /** Starts timing a frame that the peer will acknowledge. Returns false if no sample is needed. */
  startSample(frameType: number): boolean {
    if (this.#sentAtMs >= 0 || this.#samples === SAMPLES_MAX) return false;
    this.#sentAtMs = this.#clock();
    this.#frameType = frameType;
    return true;
  }

  /** Notes the acknowledgement of a frame of this type. */
  endSample(frameType: number): void {
    if (this.#sentAtMs < 0 || frameType !== this.#frameType) return;
    const ms = this.#clock() - this.#sentAtMs;
    this.#roundTripMs = this.#samples === 0 ? ms : Math.min(ms, this.#roundTripMs);
    this.#samples += 1;
    this.#sentAtMs = -1;
  }

  /** Sets the round-trip time of a transport that measures it itself. */
  setRoundTrip(ms: number): void {
    this.#roundTripMs = ms;
  }

  /** Notes a stream's first DATA frame. */
  startWindow(window: ReceiveWindow): void {
    if (window.updatedAtMs < 0) window.updatedAtMs = this.#clock();
  }

  /** Returns the number of bytes by which a window that is due for an update should grow. */
  growthOf(window: ReceiveWindow): number {
    if (window.size >= this.#bytesMax) return 0;
    const nowMs = this.#clock();
    const isLimiting = !window.hasWaited && nowMs - window.updatedAtMs < 2 * this.#roundTripMs;
    window.updatedAtMs = nowMs;
    window.hasWaited = false;
    return isLimiting ? Math.min(this.#bytesMax, window.size * GROWTH_FACTOR) - window.size : 0;
  }
}

/** With this factor, a window grows from 64 KiB to 4 MiB in three round trips. */
const GROWTH_FACTOR = 4;
const SAMPLES_MAX = 16;
