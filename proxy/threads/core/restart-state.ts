/**
 * Decides whether and when a failed thread is restarted. `SupervisedThread` acts on the decisions.
 *
 * ```
 *                ── supervise ──►         ── fail ───────►
 *  unsupervised                   running                  restarting
 *       ▲        ◄── release ────         ◄── restarted ──     │
 *       └───────────────────────── release ────────────────────┘
 * ```
 */
import { backoffMs, type Backoff } from "#base/backoff.ts";

/** Rules for restarting one thread, or a group of threads that restart together. */
export interface RestartPolicy {
  /** Maximum number of restarts that one event loop may cause within `windowMs`. May be infinite. */
  readonly restartsMax: number;
  /** Time for which a failure counts towards `restartsMax` and the backoff. May be infinite. */
  readonly windowMs: number;
  /** Delay before a restart, or null to always restart immediately. */
  readonly backoff: RestartBackoff | null;
  /** Time limit for a restart, or null for no limit. */
  readonly deadline: RestartDeadline | null;
  /** Response to a failure that is reported while a restart is in progress. */
  readonly duringRestart: "ignore" | "giveUp";
}

interface RestartBackoff extends Backoff {
  /** Number of failures within the window that cause no delay. */
  readonly immediateRestarts: number;
}

/** A time limit that starts at the failure. Time spent waiting for a CPU does not count. */
interface RestartDeadline {
  readonly ms: number;
  /** Whether the limit ends when the old thread has exited or when the new thread is ready. */
  readonly until: "terminated" | "ready";
}

/** A decision to restart the thread. */
export interface RestartPlan {
  readonly kind: "restart";
  /** Number of failures within the window, including this one. */
  readonly failures: number;
  readonly waitMs: number;
}

export type RestartDecision = RestartPlan | { readonly kind: "unsupervised" | "ignore" | "giveUp" };

export type RestartPhase = "unsupervised" | "running" | "restarting";

export class RestartState {
  readonly #policy: RestartPolicy;
  /** Times of each event loop's recent failures, oldest first. */
  readonly #failuresByLoop = new Map<string, readonly number[]>();
  #phase: RestartPhase = "unsupervised";

  constructor(policy: RestartPolicy) {
    this.#policy = policy;
  }

  get phase(): RestartPhase {
    return this.#phase;
  }

  /** Starts supervision. Has no effect on a restart that is in progress. */
  supervise(): void {
    if (this.#phase === "unsupervised") this.#phase = "running";
  }

  /** Ends supervision. Earlier failures still count if supervision starts again. */
  release(): void {
    this.#phase = "unsupervised";
  }

  /** Records a failure. After a decision to restart, the caller must call `restarted`. */
  fail(loop: string, nowMs: number): RestartDecision {
    const { restartsMax, windowMs, backoff, duringRestart } = this.#policy;
    if (this.#phase === "unsupervised") return { kind: "unsupervised" };
    if (this.#phase === "restarting") return { kind: duringRestart };
    const earlier = this.#failuresByLoop.get(loop) ?? [];
    const recent = [...earlier.filter((atMs) => nowMs - atMs < windowMs), nowMs];
    this.#failuresByLoop.set(loop, recent.slice(-HISTORY_MAX));
    const failures = recent.length;
    if (failures > restartsMax) return { kind: "giveUp" };
    this.#phase = "restarting";
    return { kind: "restart", failures, waitMs: restartDelayMs(backoff, failures) };
  }

  /** Records that the restart has finished, whether or not it succeeded. */
  restarted(): void {
    if (this.#phase === "restarting") this.#phase = "running";
  }

  /** Discards all recorded failures, which resets the backoff. */
  resetFailures(): void {
    this.#failuresByLoop.clear();
  }
}

function restartDelayMs(backoff: RestartBackoff | null, failures: number): number {
  if (backoff === null || failures <= backoff.immediateRestarts) return 0;
  return backoffMs(failures - backoff.immediateRestarts - 1, backoff);
}

/** Bounds the history when the window is infinite. A finite `restartsMax` must not exceed it. */
const HISTORY_MAX = 64;
