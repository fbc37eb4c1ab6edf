/**
 * The time that one request may spend on establishing connections. Time spent waiting in the queue or for a
 * response does not count, so a retry after a late failure still has time to connect.
 */

interface ConnectLimits {
  /** Timeout of one connection attempt, in addition to two round trips. */
  readonly connectMs: number;
  /** Total time for all attempts. */
  readonly connectTotalMs: number;
}

interface ConnectAttempt {
  readonly rttMs: number;
  /** This is the upstream's last attempt, and every other upstream has been tried. */
  readonly isLast: boolean;
  /** Number of other upstreams whose last attempts will follow a last attempt. */
  readonly laterCount?: number;
  /** The host has stopped responding to other connections, and the request can be retried. */
  readonly isSuspect?: boolean;
}

/** Tracks one request's remaining connect time. The instance is reused with its exchange. */
export class ConnectBudget {
  /**
   * The current attempt has less than the usual time, so a timeout must not count against the
   * upstream.
   */
  isShortened = false;
  readonly #limits: ConnectLimits;
  #leftMs = 0;
  #untilMs = Infinity;
  #startedAtMs = 0;
  /** Time at which the first extension began. */
  #extendedAtMs = Infinity;

  constructor(limits: ConnectLimits) {
    this.#limits = limits;
  }

  /** Restores the full budget. No attempt may last beyond `untilMs`. */
  reset(untilMs: number): void {
    this.#leftMs = this.#limits.connectTotalMs;
    this.#untilMs = untilMs;
    this.#extendedAtMs = Infinity;
  }

  leftMs(nowMs: number): number {
    return Math.min(this.#leftMs, this.#untilMs - nowMs);
  }

  /** Starts an attempt and returns its timeout. The last attempts share all the remaining time. */
  start(nowMs: number, attempt: ConnectAttempt): number {
    const { rttMs, isLast, laterCount = 0, isSuspect = false } = attempt;
    const { connectMs, connectTotalMs } = this.#limits;
    const leftMs = this.leftMs(nowMs);
    this.#startedAtMs = nowMs;
    const attemptMs = isSuspect ? Math.min(connectMs, SUSPECT_CONNECT_MS) : connectMs;
    this.isShortened = Math.min(leftMs, attemptMs) < Math.min(connectMs, connectTotalMs);
    const usualMs = Math.min(leftMs, attemptMs + 2 * rttMs);
    return isLast ? Math.max(usualMs, leftMs / (1 + Math.max(laterCount, 0))) : usualMs;
  }

  /**
   * Returns the time by which an attempt that has timed out may continue. It is not positive at the limit.
   * This time does not count towards the total, so a host that never responds leaves the others their share.
   */
  extend(nowMs: number): number {
    this.stop(nowMs);
    this.#startedAtMs = Infinity;
    this.#extendedAtMs = Math.min(this.#extendedAtMs, nowMs);
    const untilMs = Math.min(this.#untilMs, this.#extendedAtMs + EXTENSION.totalMs);
    return Math.min(EXTENSION.stepMs, untilMs - nowMs);
  }

  /** Ends an attempt, whether it has succeeded or failed. */
  stop(nowMs: number): void {
    this.#leftMs -= Math.max(0, nowMs - this.#startedAtMs);
  }
}

/**
 * Time after which a request leaves a suspect host for another, as in RFC 8305 section 5. Waiting longer
 * gains little, because Linux retransmits a SYN only after a second.
 */
const SUSPECT_CONNECT_MS = 250;
/** The caller checks the host again after each step. The total lets a 1 Mbit/s line send over 2 MB. */
const EXTENSION = { stepMs: 250, totalMs: 20_000 };
