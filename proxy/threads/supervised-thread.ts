/**
 * Restarts a thread that has crashed or stalled, without restarting the process.
 *
 * A restart terminates the old thread, waits for the backoff and starts a new thread. The owner
 * supplies those actions as hooks, and a `RestartPolicy` that sets the limits. The replica, the
 * global replica, the table thread and the data-plane threads all restart this way.
 */
import { pause } from "#base/time-limit.ts";
import { setStarvedTimeout } from "#watchdog/starved-timeout.ts";
import {
  RestartState,
  type RestartDecision,
  type RestartPhase,
  type RestartPlan,
  type RestartPolicy,
} from "./core/restart-state.ts";

export type FailureCause = "crash" | "stall";

export interface ThreadFailure {
  /** Name of the event loop that failed. Failures are counted separately for each name. */
  readonly loop: string;
  readonly cause: FailureCause;
  readonly error: unknown;
}

export interface ThreadHooks {
  /** Terminates the failed thread. The backoff starts when the returned promise resolves. */
  terminate(failure: ThreadFailure, plan: RestartPlan): Promise<void> | void;
  /** Starts a new thread. If it returns a promise, the restart lasts until that resolves. */
  start(): Promise<void> | void;
  /** Called when the new thread is ready, with the time since the failure. */
  onRestarted?(failure: ThreadFailure, tookMs: number): void;
  /** Called instead of `terminate` when the policy does not allow another restart. */
  onGiveUp?(failure: ThreadFailure): void;
  /** Called when the policy's deadline expires. The restart itself continues. */
  onDeadline?(failure: ThreadFailure): void;
  /** Called when a hook throws during a restart. Without it, `restartFinished` rejects. */
  onError?(error: unknown): void;
}

export class SupervisedThread {
  readonly #policy: RestartPolicy;
  readonly #hooks: ThreadHooks;
  readonly #state: RestartState;
  #restart: Promise<void> = Promise.resolve();
  #cancellation = new AbortController();

  constructor(policy: RestartPolicy, hooks: ThreadHooks) {
    this.#policy = policy;
    this.#hooks = hooks;
    this.#state = new RestartState(policy);
  }

  get phase(): RestartPhase {
    return this.#state.phase;
  }

  /** Starts supervision. Until then, a failure does not cause a restart. */
  supervise(): void {
    this.#state.supervise();
  }

  /** Ends supervision, and cancels the deadline and a restart that has not started its thread yet. */
  release(): void {
    this.#state.release();
    this.#cancellation.abort();
  }

  /** Reports a failure, acts on it as the policy specifies, and returns the decision. */
  fail(failure: ThreadFailure): RestartDecision["kind"] {
    const decision = this.#state.fail(failure.loop, performance.now());
    if (decision.kind === "restart") this.#restart = this.#runRestart(failure, decision);
    else if (decision.kind === "giveUp") this.#hooks.onGiveUp?.(failure);
    return decision.kind;
  }

  /** Discards all recorded failures, which resets the backoff. */
  resetFailures(): void {
    this.#state.resetFailures();
  }

  /** Returns a promise that settles when the most recent restart has finished. */
  restartFinished(): Promise<void> {
    return this.#restart;
  }

  async #runRestart(failure: ThreadFailure, plan: RestartPlan): Promise<void> {
    const hooks = this.#hooks;
    const failedAtMs = performance.now();
    this.#cancellation = new AbortController();
    const { signal } = this.#cancellation;
    const clearDeadline = this.#startDeadline(failure);
    signal.addEventListener("abort", clearDeadline);
    try {
      await hooks.terminate(failure, plan);
      if (this.#policy.deadline?.until === "terminated") clearDeadline();
      if (plan.waitMs > 0 && !signal.aborted) await pause(plan.waitMs, signal);
      if (signal.aborted) return;
      const starting = hooks.start();
      // If the thread started synchronously, finish the restart without awaiting, so that no other
      // code sees the new thread as still restarting.
      if (starting !== undefined) await starting;
      hooks.onRestarted?.(failure, Math.round(performance.now() - failedAtMs));
    } catch (error) {
      if (hooks.onError === undefined) throw error;
      hooks.onError(error);
    } finally {
      clearDeadline();
      // After a cancellation, the state may already belong to a later restart.
      if (!signal.aborted) this.#state.restarted();
    }
  }

  /** Starts the policy's deadline and returns a function that cancels it. */
  #startDeadline(failure: ThreadFailure): () => void {
    const { deadline } = this.#policy;
    if (deadline === null) return () => undefined;
    return setStarvedTimeout(() => this.#hooks.onDeadline?.(failure), deadline.ms);
  }
}
