/**
 * Coordinates a zero-downtime handover from one edge (proxy) process to another.
 *
 * Two processes cannot share the database, the gossip port, the API port or the metrics port. They
 * can share the listening sockets, which the supervisor keeps open. The new process (the
 * *candidate*) first loads the routing table and waits. The old process then releases the exclusive
 * resources and keeps serving from its routing table. The candidate opens those resources and
 * starts accepting connections. Only then does the old process, now *retired*, drain. It serves
 * until that last step, so a rollback only requires it to reopen what it released.
 *
 *            begin           loaded              handedOver            ready
 *   idle ──────────► starting ──────► handingOver ──────────► takingOver ──────► idle
 *    ▲                  │                 │                       │
 *    │   the candidate  │ exited          │ exited: resume        │ exited: resume
 *    └──────────────────┴─────────────────┴───────────────────────┘
 *               on a timeout: kill the candidate and wait for its exit (undoing)
 *
 * If the old process exits during an upgrade, its resources are free and the candidate takes over
 * immediately. No upgrade starts after `stop`. This state machine does no I/O.
 *
 * Draining earlier would leave no edge if the candidate failed, and accepting earlier would lose
 * requests. The old process passes the health port's socket directly to the candidate, which works
 * under a supervisor of any release. Binding that port twice would reset the connections that are
 * queued when the old socket closes. While the old process drains, it starts machines through the
 * candidate's admin socket. The supervisor is not replaced, because it would have to recover its
 * sockets and children.
 */
import type { StateMachine } from "#base/state-machine.ts";

/**
 * Inputs of an upgrade. The "edge" is the process that is active at `begin`, and the "candidate" is
 * its successor.
 */
export type UpgradeInput =
  /** `limitScale` multiplies the timeout of this upgrade's steps. The default is 1. */
  | { readonly kind: "begin"; readonly isEdgeReady: boolean; readonly limitScale?: number }
  /** The new process has loaded its routing table and is waiting. */
  | { readonly kind: "loaded" }
  /** The new process has loaded more of its data, which restarts the timeout of its step. */
  | { readonly kind: "progressed" }
  /** The old process has released the resources that two processes cannot share. */
  | { readonly kind: "handedOver" }
  /**
   * The new process has opened the database and the exclusive ports, and is accepting connections.
   */
  | { readonly kind: "ready" }
  | {
      readonly kind: "candidateExited";
      readonly code: number | null;
      readonly signal: string | null;
    }
  /** The edge exited unexpectedly. */
  | { readonly kind: "edgeExited" }
  /**
   * The supervisor is shutting down, and signals the edge separately. A second `stop` kills the
   * candidate immediately.
   */
  | { readonly kind: "stop" }
  | { readonly kind: "tick" };

export type UpgradeOutput =
  /** Start the new edge process. A `loaded` or `candidateExited` input must follow. */
  | { readonly kind: "spawn" }
  | { readonly kind: "tellEdge"; readonly command: "handOver" | "resume" }
  | { readonly kind: "tellCandidate"; readonly command: "takeOver" }
  | { readonly kind: "signal"; readonly to: "candidate"; readonly signal: EndSignal }
  /**
   * The candidate becomes the active edge. If `isReady` is true, the previous process is retired
   * and must drain. Otherwise it has already exited.
   */
  | { readonly kind: "promote"; readonly isReady: boolean }
  /** The upgrade failed. The old edge keeps serving, or is restarted if it has exited too. */
  | { readonly kind: "rolledBack"; readonly failure: UpgradeFailure }
  | { readonly kind: "refused"; readonly reason: UpgradeRefusal };

/** SIGTERM drains a process, and SIGKILL stops it immediately. */
type EndSignal = "SIGTERM" | "SIGKILL";

/** The step at which an upgrade failed, and the cause. */
export interface UpgradeFailure {
  readonly step: UpgradeStep;
  readonly cause: "exited" | "tooLate" | "edgeLost";
  /** The new edge process's exit code, if known. */
  readonly code: number | null;
  readonly signal: string | null;
}

/**
 * The step in progress: the new process loads its routing table, the old one releases resources, or
 * the new one opens them.
 */
export type UpgradeStep = "starting" | "handingOver" | "takingOver";

/** Reason for rejecting an upgrade request. */
export type UpgradeRefusal = "underWay" | "draining" | "edgeNotReady" | "stopping";

/** Upgrade timeouts, in milliseconds. */
interface UpgradeConfig {
  /** Time without progress in a step, after which the upgrade is rolled back. */
  readonly stepLimitMs: number;
  /** Time from the SIGTERM for an upgrade's new process to its SIGKILL. */
  readonly drainLimitMs: number;
}

/** State machine for a supervisor's upgrades. Only one upgrade runs at a time. */
export class Upgrade implements StateMachine<UpgradeInput, UpgradeOutput> {
  readonly #config: UpgradeConfig;
  readonly #outbox: UpgradeOutput[] = [];
  #state: "idle" | UpgradeStep | "undoing" = "idle";
  /** True once the edge has been sent `handOver`. A rollback must then send it `resume`. */
  #isHandoverRequested = false;
  /** The failure that led to the `undoing` state. */
  #failed: Pick<UpgradeFailure, "step" | "cause"> = { step: "starting", cause: "tooLate" };
  #isStopping = false;
  #dueMs = Infinity;
  #limitScale = 1;

  constructor(config: UpgradeConfig) {
    this.#config = config;
  }

  handle(input: UpgradeInput, nowMs: number): void {
    switch (input.kind) {
      case "begin":
        return this.#begin(input, nowMs);
      case "loaded":
        if (this.#state !== "starting" || this.#isStopping) return;
        this.#isHandoverRequested = true;
        this.#outbox.push({ kind: "tellEdge", command: "handOver" });
        return this.#enter("handingOver", nowMs);
      case "handedOver":
        if (this.#state !== "handingOver" || this.#isStopping) return;
        this.#outbox.push({ kind: "tellCandidate", command: "takeOver" });
        return this.#enter("takingOver", nowMs);
      case "progressed":
        if (this.#isStopping || (this.#state !== "starting" && this.#state !== "takingOver"))
          return;
        return this.#enter(this.#state, nowMs);
      case "ready":
        return this.#onReady();
      case "candidateExited":
        return this.#onCandidateExited(input);
      case "edgeExited":
        return this.#onEdgeExited();
      case "stop":
        return this.#onStop(nowMs);
      case "tick":
        return this.#onTick(nowMs);
    }
  }

  drain(): UpgradeOutput[] {
    return this.#outbox.splice(0);
  }

  deadlineMs(): number {
    return this.#dueMs;
  }

  #begin(input: Extract<UpgradeInput, { kind: "begin" }>, nowMs: number): void {
    const reason = this.#refusal(input.isEdgeReady);
    if (reason !== null) return void this.#outbox.push({ kind: "refused", reason });
    this.#isHandoverRequested = false;
    this.#limitScale = input.limitScale ?? 1;
    this.#outbox.push({ kind: "spawn" });
    this.#enter("starting", nowMs);
  }

  #refusal(isEdgeReady: boolean): UpgradeRefusal | null {
    if (this.#isStopping) return "stopping";
    if (this.#state !== "idle") return "underWay";
    return isEdgeReady ? null : "edgeNotReady";
  }

  #onReady(): void {
    if (this.#state !== "takingOver" || this.#isStopping) return;
    this.#outbox.push({ kind: "promote", isReady: true });
    this.#reset();
  }

  #onCandidateExited(exit: { readonly code: number | null; readonly signal: string | null }): void {
    const { code, signal } = exit;
    switch (this.#state) {
      case "starting":
      case "handingOver":
      case "takingOver":
        return this.#rollBack({ step: this.#state, cause: "exited", code, signal });
      case "undoing":
        return this.#rollBack({ ...this.#failed, code, signal });
      case "idle":
        return;
    }
  }

  #rollBack(failure: UpgradeFailure): void {
    if (!this.#isStopping) {
      if (this.#isHandoverRequested) this.#outbox.push({ kind: "tellEdge", command: "resume" });
      this.#outbox.push({ kind: "rolledBack", failure });
    }
    this.#reset();
  }

  #onEdgeExited(): void {
    switch (this.#state) {
      case "starting":
      case "handingOver":
      case "takingOver":
        // The edge exited because of the shutdown, and the candidate has already been signalled.
        if (this.#isStopping) return;
        this.#outbox.push({ kind: "promote", isReady: false });
        if (this.#state !== "takingOver") {
          this.#outbox.push({ kind: "tellCandidate", command: "takeOver" });
        }
        return this.#reset();
      case "undoing":
        // A new edge is started as after any crash. It opens everything itself, so it needs no
        // `resume`.
        this.#isHandoverRequested = false;
        this.#failed = { ...this.#failed, cause: "edgeLost" };
        return;
      case "idle":
        return;
    }
  }

  #onStop(nowMs: number): void {
    const isSecond = this.#isStopping;
    this.#isStopping = true;
    switch (this.#state) {
      case "starting":
      case "handingOver":
      case "takingOver": {
        // A candidate that is taking over may have opened the database, so let it shut down
        // cleanly.
        const isOpen = this.#state === "takingOver" && !isSecond;
        const signal = isOpen ? "SIGTERM" : "SIGKILL";
        this.#outbox.push({ kind: "signal", to: "candidate", signal });
        this.#dueMs = isOpen ? nowMs + this.#config.drainLimitMs : Infinity;
        return;
      }
      case "idle":
      case "undoing":
        return;
    }
  }

  #onTick(nowMs: number): void {
    if (nowMs < this.#dueMs) return;
    this.#dueMs = Infinity;
    switch (this.#state) {
      case "starting":
      case "handingOver":
      case "takingOver":
        this.#failed = { step: this.#state, cause: "tooLate" };
        this.#state = "undoing";
        this.#outbox.push({ kind: "signal", to: "candidate", signal: "SIGKILL" });
        return;
      case "idle":
      case "undoing":
        return;
    }
  }

  #enter(state: UpgradeStep, nowMs: number): void {
    this.#state = state;
    this.#dueMs = nowMs + this.#config.stepLimitMs * this.#limitScale;
  }

  #reset(): void {
    this.#state = "idle";
    this.#isHandoverRequested = false;
    this.#dueMs = Infinity;
  }
}
