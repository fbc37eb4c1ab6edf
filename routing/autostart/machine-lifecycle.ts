/**
 * The state machine with which a worker host starts and stops one machine. See
 * docs/internals/decisions/0041-autostart.md for the rationale.
 *
 * ```
 *                 wake                    listening               all edges: idle
 *   stopped ──────────► autostarting ─────────────► started ─────────────────► autostopping
 *      ▲                  │      ▲                     ▲   wake, use, timeout    │ draining
 *      ├──────────────────┘      │                     └─────────────────────────┤ all edges: withdrawn
 *      │  failure                └───────── wake meanwhile, or failure ──────────┤ stop hook
 *      └─────────────────────────────────────────────────────────────────────────┘
 * ```
 *
 * A wake request for a machine that is already `started` means that an edge cannot use it. The host
 * then probes the machine and, if it has exited, returns to `autostarting`. A machine in a crash
 * loop goes to `stopped` until its backoff has expired.
 *
 * At most one task (a write, a hook or a probe) runs at a time, and the next step starts when it
 * finishes. The platform may write the machine's row at any time, so every write lists the states
 * that it is allowed to replace.
 */
import type { Prng } from "#base/prng.ts";
import type { ActorId } from "#replica/types.ts";
import type { AutostartMessage, Send, WakeAnswer } from "./autostart-message.ts";
import { isManaged, MANAGED_STATES, type ManagedState } from "./autostart-states.ts";
import { StartBackoff } from "./start-backoff.ts";
import type { TaskSlots } from "./task-slots.ts";
import { UsagePoll } from "./usage-poll.ts";

export interface MachineState {
  readonly appId: string;
  /** The machine's state, or an empty string if the machine does not belong to this host. */
  readonly state: string;
  readonly updatedAt: number;
}

/**
 * Work that the driver runs for a machine. `start` runs the start hook and waits until the machine
 * serves. `repeat-start` is for a machine that may still be booting, and waits even if the hook
 * fails. `probe` checks once whether the machine serves.
 */
export type Task = "start" | "repeat-start" | "stop" | "probe";

/** `partial` means that a probe found only some of the machine's services running. */
export type TaskResult = "ok" | "partial" | "failed";

export type HostOutput =
  | Send
  /**
   * A conditional write of the machine's state. The driver responds with `written`, even if the
   * row's state was not in `from`, the states that the write may replace.
   */
  | {
      readonly kind: "write";
      readonly machineId: string;
      readonly state: ManagedState;
      readonly from: readonly ManagedState[];
    }
  /** A task to run. The driver responds with `finished`. */
  | { readonly kind: "run"; readonly machineId: string; readonly task: Task }
  | {
      readonly kind: "exited";
      readonly machineId: string;
      readonly appId: string;
      readonly isCrashLoop: boolean;
    }
  | { readonly kind: "stopCancelled" }
  | { readonly kind: "silentEdges"; readonly edges: readonly ActorId[] };

/** Configuration and state shared by all machines on a worker host. */
export interface HostContext {
  readonly canStop: boolean;
  /** Timeout for each task. */
  readonly timeoutMs: number;
  readonly prng: Prng;
  readonly outbox: HostOutput[];
  /**
   * Concurrency limiter. A machine holds one slot whenever it is being started, stopped or probed.
   */
  readonly slots: TaskSlots;
  edges: readonly ActorId[];
}

type Phase =
  | "steady"
  /** Waiting because a hook started by the previous `patina agent` process may still be running. */
  | "recovering"
  | "starting"
  | "probing"
  /** Running the stop hook to clean up after a failed start. */
  | "cleaning"
  | "draining"
  | "stopping"
  /** Writing the final state after a start or stop. */
  | "settling";

export class MachineLifecycle {
  /** Time at which `tick` must be called next. */
  dueMs = Infinity;
  readonly #id: string;
  readonly #host: HostContext;
  #appId = "";
  /**
   * The app that this machine's concurrency slot was acquired for, while the machine is being
   * started, stopped or probed.
   */
  #slotAppId = "";
  #state = "";
  #phase: Phase = "steady";
  #changedMs = 0;
  #wantedMs = -Infinity;
  /** Edges that are waiting for the result of a wake request. */
  readonly #waiting = new Set<ActorId>();
  #poll: UsagePoll | null = null;
  /**
   * Whether the last usage poll of the edges showed that the app has auto-stop enabled. Most apps
   * do not, and polling one edge is enough to find that out.
   */
  #isStoppable = false;
  readonly #backoff = new StartBackoff();
  /** Whether the machine has been seen serving since the platform last changed its state. */
  #hasServed = false;
  #startTask: Task = "start";
  #probedMs = -Infinity;

  constructor(id: string, host: HostContext) {
    this.#id = id;
    this.#host = host;
  }

  get isGone(): boolean {
    return this.#state === "" && this.#phase === "steady";
  }

  /**
   * Handles a change to the machine's row. The row must not be older than the one passed to the
   * last `written`.
   */
  changed({ appId, state }: MachineState, nowMs: number): void {
    this.#appId = appId;
    if (state === this.#state) return;
    this.#hasServed = false;
    this.#setState(state, nowMs);
    if (!this.#hasTask) this.#settle(nowMs);
  }

  written({ appId, state, updatedAt }: MachineState, nowMs: number): void {
    const task = this.#startTask;
    this.#startTask = "start";
    this.#appId = appId;
    this.#setState(state, nowMs);
    if (this.#phase === "starting" && state === "autostarting") return this.#run(task);
    if (this.#phase !== "draining" || state !== "autostopping") return this.#settle(nowMs);
    if (this.#waiting.size > 0) this.#cancelStop();
    else this.#beginPoll(updatedAt, nowMs);
  }

  finished(result: TaskResult, nowMs: number): void {
    const isOk = result === "ok";
    if (this.#phase === "probing") this.#probeFinished(result, nowMs);
    else if (this.#phase === "starting") this.#startFinished(isOk, nowMs);
    // After a failed stop it is unknown whether the machine is running, so start it again.
    else if (this.#phase === "stopping" && (!isOk || this.#waiting.size > 0)) {
      this.#write("starting", "autostarting", MANAGED_STATES);
    } else this.#write("settling", "stopped", MANAGED_STATES);
  }

  wake(edge: ActorId, nowMs: number): void {
    if (!this.#isWorthWaiting(nowMs)) return this.#send(edge, "refused");
    this.#send(edge, "starting");
    this.#wantedMs = nowMs;
    if (this.#phase === "steady") {
      // It is safe to ignore this wake request, because edges repeat it for as long as client
      // requests are waiting.
      if (!this.#host.slots.canStart(this.#appId)) return;
      if (this.#canStart(nowMs)) this.#write("starting", "autostarting", ["stopped"]);
      else if (this.#canProbe(nowMs)) this.#run("probe", "probing");
      else return;
    } else if (this.#phase === "draining" && !this.#hasTask) this.#cancelStop();
    this.#waiting.add(edge);
  }

  usage(edge: ActorId, usage: Extract<AutostartMessage, { kind: "usage" }>, nowMs: number): void {
    const poll = this.#poll;
    poll?.add(edge, usage);
    if (poll?.isComplete(this.#host.edges) !== true) return;
    this.#isStoppable = poll.isEnabled;
    const isDraining = this.#phase === "draining";
    const sinceMs = isDraining ? -Infinity : Math.max(this.#changedMs, this.#wantedMs);
    const leftMs = poll.stopAfterMs - Math.min(poll.idleMs, nowMs - sinceMs);
    const mayStop = poll.isEnabled && !poll.isNeeded && leftMs <= 0;
    if (isDraining) return mayStop ? this.#run("stop", "stopping") : this.#cancelStop();
    if (!poll.isEnabled) return this.#pollIn(POLL_PERIOD_MAX_MS, nowMs);
    if (poll.options.sample !== undefined) return this.#beginPoll(null, nowMs);
    if (mayStop && this.#host.slots.canStop(this.#appId)) {
      return this.#write("draining", "autostopping", ["started"]);
    }
    this.#pollIn(Math.min(poll.stopAfterMs / 4, POLL_PERIOD_MAX_MS), nowMs);
  }

  tick(nowMs: number): void {
    const poll = this.#poll;
    if (this.#phase === "recovering") {
      return this.#write("starting", "autostarting", ["autostarting", "autostopping"]);
    }
    if (poll === null) return this.#beginPoll(null, nowMs);
    if (nowMs < poll.options.untilMs) return this.#sendPoll(poll, nowMs);
    this.#host.outbox.push({ kind: "silentEdges", edges: poll.missing(this.#host.edges) });
    if (this.#phase === "draining") this.#cancelStop();
    else this.#pollIn(AFTER_TIMEOUT_MS, nowMs);
  }

  get #hasTask(): boolean {
    return this.#phase !== "steady" && this.#phase !== "recovering" && this.#poll === null;
  }

  #canStart(nowMs: number): boolean {
    return this.#state === "stopped" && !this.#backoff.isActive(nowMs);
  }

  #canProbe(nowMs: number): boolean {
    return this.#state === "started" && nowMs >= this.#probedMs + PROBE_PAUSE_MS;
  }

  /**
   * Returns whether the machine changed state within the start timeout. A machine that is still not
   * listening or healthy after that is considered broken.
   */
  #isRecent(nowMs: number): boolean {
    return nowMs < this.#changedMs + this.#host.timeoutMs;
  }

  #isWorthWaiting(nowMs: number): boolean {
    if (!isManaged(this.#state) || this.#phase === "cleaning") return false;
    if (this.#backoff.shouldReject(nowMs) && this.#state !== "started") return false;
    if (this.#phase !== "steady" || this.#state === "stopped") return true;
    return this.#isRecent(nowMs) || this.#canProbe(nowMs);
  }

  #probeFinished(result: TaskResult, nowMs: number): void {
    this.#probedMs = nowMs;
    if (this.#state !== "started") return this.#settle(nowMs);
    this.#hasServed ||= result === "ok";
    const isBooting = !this.#hasServed && nowMs < this.#changedMs + BOOT_GRACE_MS;
    if (result === "failed" && !isBooting) return this.#exited(nowMs);
    // Responding `ready` would make edges retry an unreachable machine or wait for a failing health
    // check.
    if (!this.#isRecent(nowMs)) this.#respond("refused");
    else if (result !== "ok") this.#respond("starting");
    this.#settle(nowMs);
  }

  #exited(nowMs: number): void {
    this.#backoff.exited(nowMs);
    const isCrashLoop = this.#backoff.isActive(nowMs);
    this.#host.outbox.push({
      kind: "exited",
      machineId: this.#id,
      appId: this.#appId,
      isCrashLoop,
    });
    if (isCrashLoop) return this.#write("settling", "stopped", ["started"]);
    if (!this.#hasServed && this.#isRecent(nowMs)) this.#startTask = "repeat-start";
    this.#write("starting", "autostarting", ["started"]);
  }

  #startFinished(isOk: boolean, nowMs: number): void {
    this.#hasServed = isOk;
    if (isOk) {
      this.#backoff.started(nowMs);
      return this.#write("settling", "started", ["autostarting", "starting", "stopped"]);
    }
    this.#backoff.failed(nowMs);
    this.#respond("refused");
    // In any other state the platform has taken over, and edges may be routing to the machine.
    if (this.#host.canStop && this.#state === "autostarting") this.#run("stop", "cleaning");
    else this.#write("settling", "stopped", ["autostarting"]);
  }

  #cancelStop(): void {
    this.#host.outbox.push({ kind: "stopCancelled" });
    this.#write("settling", "started", ["autostopping"]);
  }

  /**
   * Determines the next step from the row's current state. Call it only when no task is running.
   */
  #settle(nowMs: number): void {
    const state = this.#state;
    if (state === "autostarting" || state === "autostopping") {
      this.#enter("recovering");
      this.dueMs = nowMs + (state === "autostopping" ? this.#host.timeoutMs : 0);
    } else if (this.#canStart(nowMs) && this.#waiting.size > 0) {
      this.#write("starting", "autostarting", ["stopped"]);
    } else {
      this.#enter("steady");
      this.#respond(state === "started" ? "ready" : "starting");
      if (state === "started" && this.#host.canStop) this.#pollIn(RESEND_MS, nowMs);
    }
  }

  /**
   * Schedules the next usage poll with jitter, so that two hosts that both cancelled a stop to keep
   * an app's `min_machines_running` do not collide again.
   */
  #pollIn(delayMs: number, nowMs: number): void {
    this.#poll = null;
    this.dueMs = nowMs + (delayMs * (1 + this.#host.prng.next())) / 2;
  }

  #beginPoll(withdrawnAt: number | null, nowMs: number): void {
    const { prng, edges } = this.#host;
    this.#poll = new UsagePoll({
      // The poll's ID is random, so that responses to a previous `patina agent` process are
      // ignored.
      round: prng.below(2 ** 32),
      untilMs: nowMs + POLL_TIMEOUT_MS,
      withdrawnAt,
      sample: this.#isStoppable ? undefined : prng.pick(edges),
    });
    this.#sendPoll(this.#poll, nowMs);
  }

  #sendPoll(poll: UsagePoll, nowMs: number): void {
    const { outbox, edges } = this.#host;
    const message = { kind: "poll", machineId: this.#id, round: poll.options.round } as const;
    for (const target of poll.missing(edges)) outbox.push({ kind: "send", target, message });
    this.dueMs = nowMs + RESEND_MS;
  }

  #setState(state: string, nowMs: number): void {
    if (state !== this.#state) this.#changedMs = nowMs;
    this.#state = state;
  }

  #enter(phase: Phase): void {
    if (this.#phase !== "steady") this.#host.slots.release(this.#slotAppId);
    this.#slotAppId = this.#appId;
    if (phase !== "steady") this.#host.slots.acquire(this.#slotAppId);
    this.#phase = phase;
    this.#poll = null;
    this.dueMs = Infinity;
  }

  #write(phase: Phase, state: ManagedState, from: readonly ManagedState[]): void {
    this.#enter(phase);
    this.#host.outbox.push({ kind: "write", machineId: this.#id, state, from });
  }

  #run(task: Task, phase = this.#phase): void {
    this.#enter(phase);
    this.#host.outbox.push({ kind: "run", machineId: this.#id, task });
  }

  #respond(answer: WakeAnswer): void {
    for (const edge of this.#waiting) this.#send(edge, answer);
    this.#waiting.clear();
  }

  #send(target: ActorId, kind: WakeAnswer): void {
    this.#host.outbox.push({ kind: "send", target, message: { kind, machineId: this.#id } });
  }
}

/**
 * Minimum interval between probes. Edges repeat wake requests much faster than this while they wait
 * for a health check.
 */
const PROBE_PAUSE_MS = 250;
/** Time that a machine gets to start listening after the platform has published it as `started`. */
const BOOT_GRACE_MS = 2_000;
/**
 * Interval for resending a usage poll to edges that have not responded, about one intercontinental
 * round trip.
 */
const RESEND_MS = 250;
/**
 * Timeout for asking the edges whether they use a machine. It also bounds how long a running
 * machine is out of rotation for a stop that is then cancelled.
 */
const POLL_TIMEOUT_MS = 3_000;
/**
 * Maximum interval between usage polls of the edges, which bounds how long a change to an app's
 * settings takes to apply.
 */
const POLL_PERIOD_MAX_MS = 30_000;
const AFTER_TIMEOUT_MS = 10_000;
