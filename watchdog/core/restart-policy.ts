/**
 * Decides what the supervisor does when its edge (proxy) process exits or must be stopped.
 *
 * An edge that had been ready is restarted immediately. Meanwhile, clients wait in the accept
 * queues of the sockets that the supervisor keeps open. Only exits *before* ready count as a crash
 * loop: after five within 60 s, restarts back off exponentially until an edge becomes ready.
 *
 * Some exit codes mean that a restart cannot help, and make the supervisor exit. They are retried
 * if an edge has been ready before, because the condition may then be temporary and restoring
 * service matters more.
 *
 *            start                    exited                      delay elapsed
 *   idle ──────────► running(booting) ──────► waiting ──────────────────────► running(booting)
 *                      │ ready  ▲               │ stop, crash loop, permanent failure
 *                      ▼        │ exited        ▼
 *                    running(ready)           finished
 *                      │ stop                   ▲
 *                      └──────► stopping ───────┘ exited
 *
 * This state machine does no I/O.
 */
import { backoffMs } from "#base/backoff.ts";
import type { StateMachine } from "#base/state-machine.ts";

/** Signals that shut the supervisor down. */
type StopSignal = "SIGTERM" | "SIGINT";

export type RestartInput =
  | { readonly kind: "start" }
  | { readonly kind: "ready" }
  | {
      readonly kind: "exited";
      readonly code: number | null;
      readonly signal: string | null;
      /** True if a process started for an upgrade replaces the edge, so no new one is needed. */
      readonly isReplaced?: boolean;
    }
  | { readonly kind: "stop"; readonly signal: StopSignal }
  /** Requests a config reload in the edge. */
  | { readonly kind: "reload" }
  | { readonly kind: "tick" };

export type RestartOutput =
  /** Start an edge. An `exited` or `ready` input must follow. */
  | { readonly kind: "spawn" }
  | { readonly kind: "signal"; readonly signal: StopSignal | "SIGHUP" | "SIGKILL" }
  /**
   * The edge exited unexpectedly and will be restarted after `delayMs`. The driver raises an alert.
   */
  | {
      readonly kind: "bounced";
      readonly code: number | null;
      readonly signal: string | null;
      readonly wasReady: boolean;
      readonly delayMs: number;
    }
  /** Exit the supervisor with this code. This is always the last output. */
  | { readonly kind: "finish"; readonly code: number; readonly reason: FinishReason };

/** Reason for the supervisor's exit. */
type FinishReason = "stopped" | "lasting exit code" | "crash loop";

/** Restart settings. All times are in milliseconds. */
interface RestartPolicyConfig {
  /** Exit codes of permanent failures, which a restart cannot fix. */
  readonly permanentFailureCodes: readonly number[];
  /** The supervisor's exit code when it stops retrying a crash loop. */
  readonly crashLoopCode: number;
  /** Maps signal names to numbers, to compute the exit code when the edge is killed by a signal. */
  readonly signalNumbers: Readonly<Record<string, number>>;
  readonly drainLimitMs: number;
  readonly crashLoopExits: number;
  readonly crashLoopWindowMs: number;
  readonly backOffFirstMs: number;
  readonly backOffMaxMs: number;
  /** Number of exits after which the supervisor stops retrying, if no edge was ever ready. */
  readonly giveUpExits: number;
}

type State = "idle" | "booting" | "ready" | "waiting" | "stopping" | "finished";

export class RestartPolicy implements StateMachine<RestartInput, RestartOutput> {
  readonly #config: RestartPolicyConfig;
  readonly #outbox: RestartOutput[] = [];
  #state: State = "idle";
  /** Times of exits before ready, within the window. */
  #earlyExitsMs: number[] = [];
  /** Exits before ready since the last ready edge. */
  #earlyExits = 0;
  /** Number of restarts that have been delayed since an edge was last ready. */
  #delayedRestarts = 0;
  #wasEverReady = false;
  /** When to spawn (waiting) or to kill (stopping); Infinity otherwise. */
  #dueMs = Infinity;

  constructor(config: RestartPolicyConfig) {
    this.#config = config;
  }

  handle(input: RestartInput, nowMs: number): void {
    switch (input.kind) {
      case "start":
        if (this.#state === "idle") this.#spawn();
        return;
      case "ready":
        return this.#onReady();
      case "exited":
        return input.isReplaced === true && this.#state !== "stopping"
          ? this.#onReplaced(input)
          : this.#onExited(input, nowMs);
      case "stop":
        return this.#onStop(input.signal, nowMs);
      case "reload":
        if (this.#hasEdge()) this.#outbox.push({ kind: "signal", signal: "SIGHUP" });
        return;
      case "tick":
        return this.#onTick(nowMs);
    }
  }

  drain(): RestartOutput[] {
    return this.#outbox.splice(0);
  }

  deadlineMs(): number {
    return this.#dueMs;
  }

  /** True if an edge is serving requests. */
  get isReady(): boolean {
    return this.#state === "ready";
  }

  #onReady(): void {
    if (this.#state !== "booting") return;
    this.#state = "ready";
    this.#wasEverReady = true;
    this.#earlyExitsMs = [];
    this.#earlyExits = 0;
    this.#delayedRestarts = 0;
  }

  #onReplaced({ code, signal }: { code: number | null; signal: string | null }): void {
    const wasReady = this.#state === "ready";
    this.#state = "booting";
    this.#outbox.push({ kind: "bounced", code, signal, wasReady, delayMs: 0 });
  }

  #onExited(exit: { code: number | null; signal: string | null }, nowMs: number): void {
    const { code, signal } = exit;
    if (this.#state === "stopping") {
      // These signals kill only a process that has not installed its handlers, and so has nothing to drain.
      const isEarly = signal === "SIGTERM" || signal === "SIGINT";
      return this.#finish(isEarly ? 0 : this.#exitCode(exit), "stopped");
    }
    if (!this.#hasEdge()) return;
    const wasReady = this.#state === "ready";
    if (code !== null && !this.#wasEverReady && this.#config.permanentFailureCodes.includes(code)) {
      return this.#finish(code, "lasting exit code");
    }
    const delayMs = wasReady ? 0 : this.#delayAfterEarlyExit(nowMs);
    if (!this.#wasEverReady && this.#earlyExits >= this.#config.giveUpExits) {
      return this.#finish(this.#config.crashLoopCode, "crash loop");
    }
    this.#state = "waiting";
    this.#dueMs = nowMs + delayMs;
    if (delayMs === 0) this.#spawn();
    // Report after spawning, so that clients do not wait for the report.
    this.#outbox.push({ kind: "bounced", code, signal, wasReady, delayMs });
  }

  #delayAfterEarlyExit(nowMs: number): number {
    const { crashLoopExits, crashLoopWindowMs, backOffFirstMs, backOffMaxMs } = this.#config;
    this.#earlyExits += 1;
    this.#earlyExitsMs.push(nowMs);
    this.#earlyExitsMs = this.#earlyExitsMs.filter((at) => nowMs - at < crashLoopWindowMs);
    // Keep backing off until an edge is ready. Otherwise the long delays would empty the window and
    // reset the backoff.
    const isLooping = this.#earlyExitsMs.length >= crashLoopExits;
    if (!isLooping && this.#delayedRestarts === 0) return 0;
    this.#delayedRestarts += 1;
    return backoffMs(this.#delayedRestarts - 1, { firstMs: backOffFirstMs, maxMs: backOffMaxMs });
  }

  #onStop(signal: StopSignal, nowMs: number): void {
    switch (this.#state) {
      case "booting":
      case "ready":
        this.#state = "stopping";
        this.#dueMs = nowMs + this.#config.drainLimitMs;
        this.#outbox.push({ kind: "signal", signal });
        return;
      case "stopping":
        this.#dueMs = Infinity;
        this.#outbox.push({ kind: "signal", signal: "SIGKILL" });
        return;
      case "idle":
      case "waiting":
        return this.#finish(0, "stopped");
      case "finished":
        return;
    }
  }

  #onTick(nowMs: number): void {
    if (nowMs < this.#dueMs) return;
    if (this.#state === "waiting") this.#spawn();
    else if (this.#state === "stopping") {
      this.#dueMs = Infinity;
      this.#outbox.push({ kind: "signal", signal: "SIGKILL" });
    }
  }

  #spawn(): void {
    this.#state = "booting";
    this.#dueMs = Infinity;
    this.#outbox.push({ kind: "spawn" });
  }

  #finish(code: number, reason: FinishReason): void {
    this.#state = "finished";
    this.#dueMs = Infinity;
    this.#outbox.push({ kind: "finish", code, reason });
  }

  #hasEdge(): boolean {
    return this.#state === "booting" || this.#state === "ready" || this.#state === "stopping";
  }

  #exitCode({ code, signal }: { code: number | null; signal: string | null }): number {
    return code ?? 128 + (this.#config.signalNumbers[signal ?? ""] ?? 0);
  }
}
