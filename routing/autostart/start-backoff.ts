/**
 * Delays the next start of a machine that fails to start or keeps exiting soon after starting.
 * Every start runs a hook and writes replicated rows, so a crash loop must be rate-limited.
 */
import { backoffMs } from "#base/backoff.ts";

export class StartBackoff {
  #failures = 0;
  #earlyExits = 0;
  #startedMs = -Infinity;
  #untilMs = -Infinity;
  #isAfterExit = false;

  /** Returns whether the next start has to wait. */
  isActive(nowMs: number): boolean {
    return nowMs < this.#untilMs;
  }

  /**
   * Returns whether the next start is so far off that requests must use another machine or fail
   * instead of waiting.
   */
  shouldReject(nowMs: number): boolean {
    return nowMs < this.#untilMs - (this.#isAfterExit ? WAIT_MAX_MS : 0);
  }

  started(nowMs: number): void {
    this.#failures = 0;
    this.#startedMs = nowMs;
  }

  failed(nowMs: number): void {
    this.#untilMs = nowMs + backoffMs(this.#failures, BACKOFF);
    this.#isAfterExit = false;
    this.#failures += 1;
  }

  /** Records that the machine exited on its own. */
  exited(nowMs: number): void {
    this.#earlyExits = nowMs - this.#startedMs < STABLE_MS ? this.#earlyExits + 1 : 0;
    if (this.#earlyExits <= FREE_RESTARTS) return;
    this.#untilMs = nowMs + backoffMs(this.#earlyExits - FREE_RESTARTS - 1, BACKOFF);
    this.#isAfterExit = true;
  }
}

const BACKOFF = { firstMs: 1_000, maxMs: 30_000 };
/** An exit at least this long after a start does not count towards a crash loop. */
const STABLE_MS = 10_000;
/** Number of consecutive early exits that are restarted without any delay. */
const FREE_RESTARTS = 3;
/**
 * Maximum backoff that requests wait for after an exit. Such a machine will probably start again
 * successfully.
 */
const WAIT_MAX_MS = 5_000;
