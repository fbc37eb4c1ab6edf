/**
 * Detects that the wall clock has been set, or that the host was suspended. Periodic checks of certificates
 * use the monotonic clock, which shows neither, and must then run early.
 */
export class ClockSteps {
  #offsetMs = Date.now() - performance.now();

  /** Returns whether the wall clock has jumped since the previous call. */
  hasStepped(): boolean {
    const beforeMs = this.#offsetMs;
    this.#offsetMs = Date.now() - performance.now();
    return Math.abs(this.#offsetMs - beforeMs) > STEP_MS;
  }
}

/** A smaller step changes nothing that cannot wait for the next check. */
const STEP_MS = 60_000;
