/**
 * Schedules the health checks of this host's machines, tracks their status, and decides when to
 * write it.
 *
 * A passing check becomes critical after `failures` consecutive failures outside the grace period,
 * or when its machine stops. A critical check becomes passing after `successes` consecutive
 * successes.
 *
 * The status in the `checks` table is authoritative, because the platform or a previous replica
 * process may have written it. An unchanged status is therefore never rewritten, even after a
 * restart.
 *
 * Each check runs at a fixed phase within its interval. A batch of checks shares a phase, and successive
 * batches are spread evenly. `check-slots.ts` limits how many checks run concurrently.
 */
import { DelayQueue } from "#base/delay-queue.ts";
import type { StateMachine } from "#base/state-machine.ts";
import type { CheckDefinition } from "#replica/store/write/check-definition.ts";
import { CheckSlots, type SlotLimits } from "./check-slots.ts";

/** A check as it is stored in the database. */
export interface KnownCheck {
  readonly id: string;
  readonly appId: string;
  readonly definition: Pick<CheckDefinition, "intervalMs" | "graceMs" | "successes" | "failures">;
  /**
   * A string that changes whenever the definition or address does. A change resets the count of
   * consecutive results.
   */
  readonly revision: string;
  /** The probed address. A check that is critical at a new address is treated like that of a new machine. */
  readonly address?: string | null;
  /** Whether the machine is running. Only running machines are probed. */
  readonly isStarted: boolean;
  /** Time at which the machine was started, in monotonic milliseconds. It may be negative. */
  readonly startedMs: number;
  readonly status: string;
}

export type CheckInput =
  /**
   * Replaces the checks whose IDs are in `replacedIds`, by default all. Those that `checks` does not
   * list are removed.
   */
  | {
      readonly kind: "known";
      readonly checks: readonly KnownCheck[];
      readonly replacedIds?: readonly string[];
    }
  /** The result of a probe. It is sent once for each `probe`, including one that was cancelled. */
  | { readonly kind: "probed"; readonly probe: Probe; readonly isPassing: boolean }
  /**
   * Confirms a `write`. It is not sent for a write that a later one for the same check has
   * superseded.
   */
  | { readonly kind: "written"; readonly id: string; readonly status: CheckStatus }
  | { readonly kind: "tick" };

export type CheckOutput =
  | Probe
  /**
   * Cancels a probe whose result is no longer needed, so that it does not occupy a slot until it
   * times out.
   */
  | { readonly kind: "cancel"; readonly id: string; readonly number: number }
  | { readonly kind: "write"; readonly id: string; readonly status: CheckStatus }
  /**
   * The check has reached its failure threshold, even if it was already critical. This is reported
   * once per run of failures.
   */
  | { readonly kind: "failing"; readonly id: string };

export type CheckStatus = "passing" | "critical";

export interface Probe {
  readonly kind: "probe";
  readonly id: string;
  /** The app whose concurrency slot the probe occupies. */
  readonly appId: string;
  readonly number: number;
}

interface Check {
  known: KnownCheck;
  /** The status that is stored in the database or is being written to it. */
  status: string;
  isBeingWritten: boolean;
  /**
   * Time at which the machine started. `NaN` until its state is first read, and `Infinity` while it
   * is stopped.
   */
  startedMs: number;
  /** The check's phase within its interval, from 0 to 1. */
  readonly phase: number;
  /** Number of consecutive identical results: positive for successes, negative for failures. */
  streak: number;
  /**
   * Time of the next probe. `Infinity` while a probe is running or queued, and while the machine is
   * stopped.
   */
  dueMs: number;
  /** Sequence number of the probe whose result is awaited, or 0 if there is none. */
  probeNumber: number;
  probedMs: number;
}

export class CheckSchedule implements StateMachine<CheckInput, CheckOutput> {
  readonly #slots: CheckSlots<Check>;
  readonly #checks = new Map<string, Check>();
  /** Scheduled probes. An entry is stale if its `dueMs` no longer matches the check's. */
  readonly #due = new DelayQueue<{ readonly check: Check; readonly dueMs: number }>();
  readonly #outbox: CheckOutput[] = [];
  #added = 0;
  #probes = 0;

  constructor(limits = SLOT_LIMITS) {
    this.#slots = new CheckSlots(limits);
  }

  handle(input: CheckInput, nowMs: number): void {
    switch (input.kind) {
      case "known":
        this.#replaceChecks(input.replacedIds ?? this.#checks.keys(), input.checks, nowMs);
        break;
      case "probed": {
        this.#count(input.probe, input.isPassing, nowMs);
        const next = this.#slots.release(input.probe.appId);
        if (next !== undefined) this.#startProbe(next, nowMs);
        break;
      }
      case "written": {
        const check = this.#checks.get(input.id);
        if (check?.status === input.status) check.isBeingWritten = false;
        break;
      }
      case "tick":
        break;
    }
    this.#startDueProbes(nowMs);
  }

  drain(): CheckOutput[] {
    return this.#outbox.splice(0);
  }

  deadlineMs(): number {
    return this.#due.dueMs;
  }

  /** The number of checks, and how many of them are critical. O(checks). */
  get figures(): { readonly checks: number; readonly critical: number } {
    let critical = 0;
    for (const { status } of this.#checks.values()) if (status === "critical") critical += 1;
    return { checks: this.#checks.size, critical };
  }

  #replaceChecks(replacedIds: Iterable<string>, all: readonly KnownCheck[], nowMs: number): void {
    const listed = new Set(all.map(({ id }) => id));
    for (const id of replacedIds) {
      const check = this.#checks.get(id);
      if (check === undefined || listed.has(id)) continue;
      this.#checks.delete(id);
      this.#restart(check, Number.POSITIVE_INFINITY);
    }
    for (const known of all) {
      const check = this.#checks.get(known.id) ?? this.#add(known);
      this.#checks.set(known.id, check);
      this.#update(check, known, nowMs);
    }
  }

  #add(known: KnownCheck): Check {
    const batch = Math.floor(this.#added / BATCH_CHECKS) + 1;
    this.#added += 1;
    return {
      known: { ...known, isStarted: false },
      status: known.status,
      isBeingWritten: false,
      startedMs: Number.NaN,
      phase: (((batch * PHASE_STEP) % PHASES) + 0.5) / PHASES,
      streak: 0,
      dueMs: Number.POSITIVE_INFINITY,
      probeNumber: 0,
      probedMs: 0,
    };
  }

  #update(check: Check, known: KnownCheck, nowMs: number): void {
    const before = check.known;
    const isSame = before.revision === known.revision && before.appId === known.appId;
    // If the check is queued, it is queued under its previous app.
    if (!isSame) this.#slots.withdraw(before.appId, check);
    check.known = known;
    const hasMoved = before.address !== known.address;
    if (hasMoved) check.isBeingWritten = false;
    if (!check.isBeingWritten) check.status = known.status;
    if (!known.isStarted) {
      check.startedMs = Number.POSITIVE_INFINITY;
      this.#restart(check, Number.POSITIVE_INFINITY);
      // Mark the check critical now, so that the restarted machine gets no requests until it has
      // passed.
      this.#write(check, "critical");
      return;
    }
    // If the machine was already running when first seen, take its start time from the database.
    if (!before.isStarted)
      check.startedMs = Number.isNaN(check.startedMs) ? known.startedMs : nowMs;
    else if (hasMoved && check.status !== "passing") check.startedMs = nowMs;
    if (before.isStarted && isSame && !hasMoved) return;
    // A passing check can wait for its phase. Probe any other immediately, because its machine
    // receives no requests until it passes.
    this.#restart(check, check.status === "passing" ? nextPhaseAfter(check, nowMs) : nowMs);
  }

  /** Cancels any pending probe, resets the streak, and schedules the next probe at `dueMs`. */
  #restart(check: Check, dueMs: number): void {
    const { id, appId } = check.known;
    if (check.probeNumber !== 0)
      this.#outbox.push({ kind: "cancel", id, number: check.probeNumber });
    this.#slots.withdraw(appId, check);
    check.streak = 0;
    check.probeNumber = 0;
    this.#schedule(check, dueMs);
  }

  #schedule(check: Check, dueMs: number): void {
    check.dueMs = dueMs;
    if (dueMs !== Number.POSITIVE_INFINITY) this.#due.push(dueMs, { check, dueMs });
  }

  #count({ id, number }: Probe, isPassing: boolean, nowMs: number): void {
    const check = this.#checks.get(id);
    if (check?.probeNumber !== number) return;
    check.probeNumber = 0;
    const { successes, failures, graceMs } = check.known.definition;
    if (isPassing) {
      check.streak = Math.max(check.streak, 0) + 1;
      if (check.streak >= successes) this.#write(check, "passing");
    } else if (nowMs < check.startedMs + graceMs) {
      check.streak = 0;
    } else {
      check.streak = Math.min(check.streak, 0) - 1;
      if (check.streak <= -failures) this.#write(check, "critical");
      if (check.streak === -failures) this.#outbox.push({ kind: "failing", id });
    }
    this.#schedule(check, nextAfter(check, nowMs));
  }

  #write(check: Check, status: CheckStatus): void {
    if (check.status === status) return;
    check.status = status;
    check.isBeingWritten = true;
    this.#outbox.push({ kind: "write", id: check.known.id, status });
  }

  #startDueProbes(nowMs: number): void {
    for (let due = this.#due.take(nowMs); due !== undefined; due = this.#due.take(nowMs)) {
      const { check, dueMs } = due;
      if (check.dueMs !== dueMs) continue;
      check.dueMs = Number.POSITIVE_INFINITY;
      if (this.#slots.acquire(check.known.appId, check)) this.#startProbe(check, nowMs);
    }
  }

  #startProbe(check: Check, nowMs: number): void {
    const { id, appId } = check.known;
    check.probeNumber = ++this.#probes;
    check.probedMs = nowMs;
    this.#outbox.push({ kind: "probe", id, appId, number: check.probeNumber });
  }
}

/**
 * Returns the time of a check's next probe. A machine that has just started is probed more often
 * until it passes, because requests are waiting for it.
 */
function nextAfter(check: Check, nowMs: number): number {
  const { intervalMs, graceMs } = check.known.definition;
  const isStarting = nowMs < check.startedMs + Math.max(graceMs, STARTING_MS);
  // Wait at least half an interval, so that a probe that ran out of phase is not immediately
  // followed by another.
  if (check.status === "passing" || !isStarting) {
    return nextPhaseAfter(check, check.probedMs + intervalMs / 2);
  }
  return nowMs + Math.min(intervalMs, STARTING_INTERVAL_MS);
}

/**
 * Returns the first time after `fromMs` that matches the check's phase, at most one interval later.
 */
function nextPhaseAfter({ known, phase }: Check, fromMs: number): number {
  const { intervalMs } = known.definition;
  const passed = (fromMs - phase * intervalMs) % intervalMs;
  return fromMs + intervalMs - (passed < 0 ? passed + intervalMs : passed);
}

/** Number of checks that run together, because waking the thread costs about as much CPU time as a probe. */
const BATCH_CHECKS = 10;
const PHASES = 100;
/** Divides `PHASES` in the golden ratio and is coprime to it, so its multiples use all phases evenly. */
const PHASE_STEP = 61;
/**
 * With the default timeout and interval, an app's own concurrency slots suffice for 80 hanging
 * checks, and the shared ones for 1,280 more.
 */
const SLOT_LIMITS: SlotLimits = { perApp: 16, shared: 256 };
/**
 * Time after a machine's start during which it is probed more often. Most machines start within it,
 * and a machine that never passes then falls back to its normal interval.
 */
const STARTING_MS = 60_000;
const STARTING_INTERVAL_MS = 1_000;
