/**
 * Pauses the DNS thread while the table thread finishes a change, which normally takes less than a
 * millisecond. The pauses delay every tenant's queries, so they have a budget. A full or stalled table
 * can leave a change unfinished for much longer.
 */

export class ChangeWaits {
  #periodEndMs = Number.NEGATIVE_INFINITY;
  #left = 0;

  /** Pauses briefly. Returns false, without a pause, if the budget is used up. */
  wait(nowMs: number): boolean {
    if (nowMs >= this.#periodEndMs) {
      this.#periodEndMs = nowMs + PERIOD_MS;
      this.#left = PAUSES_PER_PERIOD;
    }
    if (this.#left === 0) return false;
    this.#left -= 1;
    Atomics.wait(NEVER_NOTIFIED, 0, 0, PAUSE_MS);
    return true;
  }
}

const NEVER_NOTIFIED = new Int32Array(new SharedArrayBuffer(4));
const PAUSE_MS = 0.5;
const PAUSES_PER_PERIOD = 40;
const PERIOD_MS = 1_000;
