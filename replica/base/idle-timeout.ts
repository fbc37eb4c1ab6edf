/**
 * Decides how long an on-demand thread may be idle before it exits. An idle thread uses 15 to 25 MiB, but
 * a new one needs up to 300 ms of CPU time, so a thread that is needed regularly gets a longer timeout.
 */
export class IdleTimeout {
  readonly #firstMs: number;
  #currentMs: number;
  #expiredAtMs: number | null = null;

  constructor(firstMs = FIRST_MS) {
    this.#firstMs = firstMs;
    this.#currentMs = firstMs;
  }

  get currentMs(): number {
    return this.#currentMs;
  }

  /** Records that the thread has exited because it was idle. */
  recordExpiry(nowMs: number): void {
    this.#expiredAtMs = nowMs;
  }

  recordStart(nowMs: number): void {
    if (this.#expiredAtMs === null) return;
    const isRegular = this.#currentMs + nowMs - this.#expiredAtMs < REGULAR_MS;
    this.#currentMs = isRegular ? Math.min(2 * this.#currentMs, REGULAR_MS) : this.#firstMs;
    this.#expiredAtMs = null;
  }
}

const FIRST_MS = 5_000;
/** A thread that is needed at shorter intervals, such as once a minute, eventually stays. */
const REGULAR_MS = 90_000;
