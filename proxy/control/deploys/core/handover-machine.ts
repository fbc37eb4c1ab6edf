/**
 * Decides each step of replacing old machines with new ones. `patina deploy`, `patina apply`, edits of files
 * and Consul all use this state machine, and differ only in their `HandoverRules`.
 *
 * ```
 * starting ─► publishing ─► draining ─► done
 *     │            │            ├─► restoring ─┐
 *     └────────────┴────────────┴──────────────┴─► failed
 * ```
 *
 * | State | Waits until |
 * |---|---|
 * | `starting` | The new machines are healthy. Each receives traffic once it has passed a probe |
 * | `publishing` | Every live edge can route to them. A cordon is urgent, and could otherwise arrive first |
 * | `draining` | No edge has a request in flight to the old machines, which are cordoned |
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
  /** Whether an old machine is running, and is in service or can return to it. It matters only if there is a problem. */
  readonly hasFallback: boolean;
}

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
  readonly #rules: HandoverRules;
  readonly #next: readonly Successor[];
  readonly #services: readonly string[];
  readonly #startedMs: number;
  /** The time since which a problem has been observed without interruption, or Infinity. */
  #failingMs = Infinity;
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
    if (this.state === "starting") return this.#start(facts, nowMs);
    if (this.state === "publishing" || this.state === "draining") return this.#switch(facts, nowMs);
    if (this.state === "restoring" && (facts.edges?.reason === null || nowMs >= this.deadlineMs))
      this.state = "failed";
    return [];
  }

  /** Fails the handover. During the drain, the new machines stay in service unless one is failing. */
  abort(failure: string, hasFallback: boolean, nowMs: number): HandoverAction[] {
    if (this.state === "done" || this.state === "failed" || this.state === "restoring") return [];
    const isDraining = this.state === "draining";
    this.failure = failure;
    this.state = "failed";
    if (!isDraining) return [{ kind: "withdraw" }];
    if (!this.isFailing || !hasFallback || !this.#rules.mayRollBack) return [];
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

  #start({ problems, hasFallback }: Observation, nowMs: number): HandoverAction[] {
    const { isUnattended, patienceMs } = this.#rules;
    const ready = this.#next.filter(({ id }) => this.admitted.has(id) && !problems.has(id));
    const isOldDown = this.#hasLasted(isUnattended && problems.size > 0 && !hasFallback, nowMs);
    const due = this.#next.filter(
      ({ id }) => !this.admitted.has(id) && (isOldDown || !problems.has(id)),
    );
    for (const { id } of due) this.admitted.add(id);
    if (due.length > 0) return due.map(({ id }) => ({ kind: "admit", id }));
    const isPatient = nowMs < this.#startedMs + patienceMs;
    const late = this.#next.find((one) => one.isNew && !ready.includes(one));
    const isCovered =
      ready.length >= Math.min(this.#next.length, 1) &&
      this.#services.every((name) => ready.some(({ services }) => services.includes(name)));
    if (!isCovered || (late && isPatient)) {
      this.reason = problems.get(late?.id ?? "") ?? problems.values().next().value ?? null;
      return nowMs >= this.deadlineMs ? this.#expire(hasFallback, nowMs) : [];
    }
    const added = ready.filter(({ isNew }) => isNew);
    this.watched = added.length > 0 ? added : ready;
    this.#enter("publishing");
    return this.#rules.isExclusive === true ? this.#cordon(nowMs) : [];
  }

  #switch({ edges, problems, hasFallback }: Observation, nowMs: number): HandoverAction[] {
    const { isUnattended, mayRollBack } = this.#rules;
    const [problem = null] = problems.values();
    const hasFailed = this.#hasLasted(problem !== null, nowMs);
    const isDraining = this.state === "draining";
    this.reason = problem ?? edges?.reason ?? null;
    this.streams = edges?.streams ?? 0;
    this.failure = hasFailed
      ? `the new machine failed${isDraining ? " during the drain" : ""}: ${problem}`
      : null;
    if (this.failure !== null && (!isUnattended || (mayRollBack && hasFallback)))
      return this.abort(this.failure, hasFallback, nowMs);
    if (hasFailed && !isDraining) {
      this.watched = this.#next;
      return this.#enter("starting");
    }
    // Neither a success nor a timeout is reported while it is unknown whether the new machine has failed.
    if (problem !== null && !hasFailed) return [];
    if (edges?.reason === null || (isDraining && this.#isReleased))
      return isDraining ? this.#finish() : this.#cordon(nowMs);
    if (nowMs < this.deadlineMs + (edges === null ? REPORT_MS : 0)) return [];
    return this.streams > 0 ? this.#finish() : this.#expire(hasFallback, nowMs);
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

  #expire(hasFallback: boolean, nowMs: number): HandoverAction[] {
    const { isUnattended, startMs, drainMs } = this.#rules;
    if (isUnattended) return this.#finish();
    const limitMs = this.state === "draining" ? drainMs : startMs;
    return this.abort(timeoutText(limitMs, this.reason), hasFallback, nowMs);
  }

  #enter(state: HandoverState): HandoverAction[] {
    this.state = state;
    this.reason = null;
    this.failure = null;
    this.#failingMs = Infinity;
    return [];
  }

  /** Returns whether a condition has held in several observations in a row. */
  #hasLasted(isTrue: boolean, nowMs: number): boolean {
    this.#failingMs = isTrue ? Math.min(this.#failingMs, nowMs) : Infinity;
    return nowMs - this.#failingMs >= FAILURE_MS;
  }
}

export function timeoutText(limitMs: number, reason: string | null): string {
  return `timed out after ${printDuration(limitMs)}: ${reason ?? "the edges have not responded"}`;
}

/** Covers three probes, which is the default `failure_threshold` of a check. */
const FAILURE_MS = 500;
/** Time after a limit in which the first reports can still arrive, so that the error has its reason. */
const REPORT_MS = 5_000;
/** Maximum delay of a failure's report while the old machines return. */
const RESTORE_MS = 5_000;
