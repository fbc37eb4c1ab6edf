/**
 * Decides whether the agent of an outbound-only host is a copy. No address distinguishes it from the
 * original, but only a running original keeps its lease for longer than members need to declare it down.
 */
export class CopyDetector {
  /** Stays true after the copy has been accepted, so that it yields when the original returns. */
  isCopy = false;
  /** Whether this run of the agent has held the lease. */
  wasAccepted = false;
  #rejectedSinceMs: number | null = null;

  /** Records that a member has rejected this agent because another one has the lease. */
  rejected(nowMs: number): void {
    this.#rejectedSinceMs ??= nowMs;
    this.isCopy ||= nowMs - this.#rejectedSinceMs >= COPY_MS;
  }

  accepted(): void {
    this.wasAccepted = true;
    this.#rejectedSinceMs = null;
  }
}

/** A crashed agent's lease ends after 9 s, and that must then reach the other members. */
const COPY_MS = 15_000;
