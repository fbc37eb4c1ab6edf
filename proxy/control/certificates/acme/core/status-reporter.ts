/**
 * Decides whether a result changes a hostname's replicated status. A retry with the same cause
 * never does, even if the CA words its reason differently or another edge has written a status in
 * the meantime. Otherwise, a failing hostname would cause a write for every attempt.
 */
import type { Status } from "./types.ts";

/** There is one instance per hostname. */
export class StatusReporter {
  /** The state that this edge reported last. Undefined means none, and null means a removal. */
  #state: Status["state"] | null | undefined;
  /** The causes that have been reported for that state. */
  #causes: string[] = [];

  /** Records a result, and returns whether it must be written. */
  report(status: Status | null, cause: string, stored: Status | null): boolean {
    const state = status?.state ?? null;
    if (state !== this.#state) this.#causes = [];
    this.#state = state;
    if (this.#causes.includes(cause) || this.#causes.length === CAUSES_MAX) return false;
    this.#causes.push(cause);
    return status?.state !== stored?.state || status?.reason !== stored?.reason;
  }

  /** Allows the next result to be written even if it has been reported before. */
  reset(): void {
    this.#state = undefined;
  }
}

const CAUSES_MAX = 8;
