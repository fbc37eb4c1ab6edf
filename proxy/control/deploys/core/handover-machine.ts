/**
 * Decides each step of replacing old machines with new ones. `patina deploy`, `patina apply`, edits of files
 * and Consul all use this state machine, and differ only in their `HandoverRules`.
 *
 * ```
 * starting ─► publishing ─► draining ─► done
 *     └────────────┴────────────┴─► restoring (if the old machines are cordoned) ─► failed
 * ```
 *
 * | State | Waits until |
 * |---|---|
 * | `starting` | The new machines are healthy. Each receives traffic once it has passed a probe |
 * | `publishing` | Every live edge can route to them. A cordon is urgent, and could otherwise arrive first |
 * | `draining` | No edge has a request in flight to the old machines, which are cordoned, and the new ones then pass their checks |
 * | `restoring` | The edges route to the old machines again, after a new one has failed |
 */
import { printDuration } from "#base/text/duration.ts";

export type HandoverState =
  | "starting"
  | "publishing"
  | "draining"
  | "restoring"
  | "done"
  | "failed";

export interface HandoverRules {
  /** Limit for `starting` and `publishing` together. */
  readonly startMs: number;
  readonly drainMs: number;
  /** Time for which all new machines are awaited. Afterwards, one machine for each service is enough. */
  readonly patienceMs: number;
  /** True if no client waits for the result. The old machines are then removed at a limit, instead of staying. */
  readonly isUnattended: boolean;
  /** Whether the old machines may replace a new one that has failed. */
  readonly mayRollBack: boolean;
  /** True if the old and the new machines must not serve together, so that `publishing` does not wait. */
  readonly isExclusive?: boolean;
}

export interface Successor {
  readonly id: string;
  readonly services: readonly string[];
  /** False for a machine that was in service before the change. */
  readonly isNew: boolean;
  /** False while the machine is published in a form that receives no traffic. */
  readonly isAdmitted: boolean;
  /** True if an earlier, unfinished handover has already cordoned the old machines for it. */
  readonly isResumed?: boolean;
}

/** The combined reports of the edges for the current state. */
export interface EdgeFacts {
  /** Why the edges have not confirmed, or null if they have. */
  readonly reason: string | null;
  /** Number of open WebSockets and event streams if nothing else is in flight, and otherwise 0. */
  readonly streams: number;
}

export interface Observation {
  /** Null until the edges have reported. The driver reads it before it probes the machines. */
  readonly edges: EdgeFacts | null;
  /** Why each of the `watched` machines cannot serve, by ID. */
  readonly problems: ReadonlyMap<string, string>;
  /** True if each problem is a failed check of a server that is still running. */
  readonly isRunning: boolean;
  /** It matters only if there is a problem. */
  readonly fallback: Fallback;
}

/** Whether an old machine is running and in service, is running and can be uncordoned, or neither. */
export type Fallback = "serving" | "cordoned" | "none";

/** `restore` uncordons the old machines, and `withdraw` takes the new ones out of service. */
export type HandoverAction =
  | { readonly kind: "admit"; readonly id: string }
  | { readonly kind: "cordon" | "remove" | "restore" | "withdraw" };

export class HandoverMachine {
  state: HandoverState = "starting";
  /** Why the handover is waiting, or why its drain was incomplete. */
  reason: string | null = null;
  /** Why the handover has failed, or why a new machine is failing while the handover has to continue. */
  failure: string | null = null;
  /** Number of streams that are all that remains of the drain. */
  streams = 0;
  /** The machines to probe. After `starting`, these are the ones that have taken over. */
  watched: readonly Successor[];
  readonly admitted: Set<string>;
  /** The time at which the current state's limit expires. */
  deadlineMs: number;
  /** Whether the next observation must run the machines' checks, in addition to detecting an exit. */
  isCheckDue = true;
  readonly #rules: HandoverRules;
  readonly #next: readonly Successor[];
  readonly #services: readonly string[];
  readonly #startedMs: number;
  /** The time since which a problem has been observed without interruption, or Infinity. */
  #failingMs = Infinity;
  #checkedMs = -Infinity;
  #isReleased = false;

  /** Each of the `services` needs a healthy machine among `next`. */
  constructor(
    { next, services }: { next: readonly Successor[]; services: readonly string[] },
    rules: HandoverRules,
    nowMs: number,
  ) {
    this.#rules = rules;
    this.#next = next;
    this.#services = services;
    this.#startedMs = nowMs;
    this.watched = next;
    this.admitted = new Set(next.flatMap(({ id, isAdmitted }) => (isAdmitted ? id : [])));
    this.deadlineMs = nowMs + rules.startMs;
  }

  /** Returns the writes to perform, in order, before the next observation. */
  observe(facts: Observation, nowMs: number): HandoverAction[] {
    if (this.isCheckDue) this.#checkedMs = nowMs;
    if (this.state === "starting") return this.#start(facts, nowMs);
    if (this.state === "publishing" || this.state === "draining") return this.#switch(facts, nowMs);
    if (this.state === "restoring" && (facts.edges?.reason === null || nowMs >= this.deadlineMs))
      this.state = "failed";
    return [];
  }

  /** Fails the handover. During the drain, the new machines stay in service unless one is failing. */
  abort(failure: string, fallback: Fallback, nowMs: number): HandoverAction[] {
    if (this.state === "done" || this.state === "failed" || this.state === "restoring") return [];
    const isDraining = this.state === "draining";
    this.failure = failure;
    this.state = "failed";
    const canRestore = isDraining ? fallback !== "none" : fallback === "cordoned";
    if (!this.isFailing || !canRestore || !this.#rules.mayRollBack)
      return isDraining ? [] : [{ kind: "withdraw" }];
    this.state = "restoring";
    this.watched = [];
    this.deadlineMs = nowMs + RESTORE_MS;
    return [{ kind: "restore" }, { kind: "withdraw" }];
  }

  /** Ends the drain with the next observation in which the new machines are healthy. */
  release(): void {
    this.#isReleased = true;
  }

  get isFailing(): boolean {
    return this.#failingMs < Infinity;
  }

  #start({ problems, isRunning, fallback }: Observation, nowMs: number): HandoverAction[] {
    const { isUnattended, mayRollBack, patienceMs } = this.#rules;
    const ready = this.#next.filter(({ id }) => this.admitted.has(id) && !problems.has(id));
    const isCovered =
      ready.length >= Math.min(this.#next.length, 1) &&
      this.#services.every((name) => ready.some(({ services }) => services.includes(name)));
    const failing = this.#next.find(({ id, isResumed }) => isResumed && problems.has(id));
    const canRestore = mayRollBack && fallback === "cordoned" && (!isCovered || !!failing);
    const isOldDown = this.#hasLasted(
      problems.size > 0 && fallback !== "serving",
      nowMs,
      canRestore && !!failing && isRunning,
    );
    if (isOldDown && canRestore)
      return failing
        ? this.abort(`the new machine failed: ${problems.get(failing.id)}`, fallback, nowMs)
        : [{ kind: "restore" }];
    const due = this.#next.filter(
      ({ id }) => !this.admitted.has(id) && ((isOldDown && isUnattended) || !problems.has(id)),
    );
    for (const { id } of due) this.admitted.add(id);
    if (due.length > 0) return due.map(({ id }) => ({ kind: "admit", id }));
    const isPatient = nowMs < this.#startedMs + patienceMs;
    const late = this.#next.find((one) => one.isNew && !ready.includes(one));
    if (!isCovered || (late && isPatient)) {
      this.reason = problems.get(late?.id ?? "") ?? problems.values().next().value ?? null;
      return nowMs >= this.deadlineMs ? this.#expire(fallback, nowMs) : [];
    }
    const added = ready.filter(({ isNew }) => isNew);
    this.watched = added.length > 0 ? added : ready;
    this.#enter("publishing");
    return this.#rules.isExclusive === true ? this.#cordon(nowMs) : [];
  }

  #switch({ edges, problems, isRunning, fallback }: Observation, nowMs: number): HandoverAction[] {
    const { isUnattended, mayRollBack } = this.#rules;
    const [problem = null] = problems.values();
    const hasFailed = this.#hasLasted(problem !== null, nowMs, isRunning);
    const isDraining = this.state === "draining";
    const isConfirmed = edges?.reason === null || (isDraining && this.#isReleased);
    const isOver = isConfirmed || nowMs >= this.deadlineMs + (edges === null ? REPORT_MS : 0);
    const wasChecked = this.isCheckDue;
    this.isCheckDue = isOver || this.isFailing || nowMs >= this.#checkedMs + CHECK_MS;
    this.reason = problem ?? edges?.reason ?? null;
    this.streams = edges?.streams ?? 0;
    this.failure = hasFailed
      ? `the new machine failed${isDraining ? " during the drain" : ""}: ${problem}`
      : null;
    if (this.failure !== null && (!isUnattended || (mayRollBack && fallback !== "none")))
      return this.abort(this.failure, fallback, nowMs);
    if (hasFailed && !isDraining) {
      this.watched = this.#next;
      return this.#enter("starting");
    }
    // Neither a success nor a timeout is reported while it is unknown whether the new machine has failed.
    if (!isOver || (problem !== null && !hasFailed) || (isDraining && !wasChecked)) return [];
    if (isConfirmed) return isDraining ? this.#finish() : this.#cordon(nowMs);
    return this.streams > 0 ? this.#finish() : this.#expire(fallback, nowMs);
  }

  #cordon(nowMs: number): HandoverAction[] {
    this.#enter("draining");
    this.deadlineMs = nowMs + this.#rules.drainMs;
    return [{ kind: "cordon" }];
  }

  #finish(): HandoverAction[] {
    this.state = "done";
    return [{ kind: "remove" }];
  }

  #expire(fallback: Fallback, nowMs: number): HandoverAction[] {
    const { isUnattended, startMs, drainMs } = this.#rules;
    if (isUnattended) return this.#finish();
    const limitMs = this.state === "draining" ? drainMs : startMs;
    return this.abort(timeoutText(limitMs, this.reason), fallback, nowMs);
  }

  #enter(state: HandoverState): HandoverAction[] {
    this.state = state;
    this.reason = null;
    this.failure = null;
    this.isCheckDue = state === "starting";
    this.#failingMs = Infinity;
    return [];
  }

  /** Returns whether a condition has held in several observations in a row. */
  #hasLasted(isTrue: boolean, nowMs: number, mayBeBusy: boolean): boolean {
    this.#failingMs = isTrue ? Math.min(this.#failingMs, nowMs) : Infinity;
    return nowMs - this.#failingMs >= (mayBeBusy ? BUSY_MS : FAILURE_MS);
  }
}

export function timeoutText(limitMs: number, reason: string | null): string {
  return `timed out after ${printDuration(limitMs)}: ${reason ?? "the edges have not responded"}`;
}

/** Covers three probes, which is the default `failure_threshold` of a check. */
const FAILURE_MS = 500;
/** Time for which a running server may fail its checks, because all its workers can be busy. */
const BUSY_MS = 15_000;
/** Interval of the checks of a machine that has passed them. */
const CHECK_MS = 5_000;
/** Time after a limit in which the first reports can still arrive, so that the error has its reason. */
const REPORT_MS = 5_000;
/** Maximum delay of a failure's report while the old machines return. */
const RESTORE_MS = 5_000;
