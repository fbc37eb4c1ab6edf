/**
 * Decides when an event loop has stalled, based on beats (increments of the loop's liveness
 * counter) that the watchdog thread polls.
 *
 * A poll that sees no new beat is a miss. When the time without a beat exceeds the budget (time
 * limit) of the loop's phase, the loop is `suspected`. After a random delay (jitter), which keeps a
 * fleet from restarting all at once, the stall is declared (`accused`). The driver then writes a
 * stall report and sends `captured`, and only then is the action taken. A beat at any earlier point
 * cancels the process.
 *
 *          budget exceeded         jitter elapsed           captured, or capture timeout
 *   calm ──────────────► suspected ─────────────► accused ──────────────────────────► acted
 *    ▲                       │                       │                                  │
 *    └───────────────────────┴──── a beat ───────────┴──────────────────────────────────┘
 *
 * The watchdog must not report a stall when it was paused itself (suspended host, stopped process,
 * CPU starvation, debugger). A poll is a miss only if it was on time by both the monotonic *and*
 * the wall clock, because Linux stops the monotonic clock during suspend. A late poll resets the
 * counted time, apart from the CPU time that the loop has used. A second total is not reset by late
 * polls and declares a stall at three budgets, so stalls are still detected on a host where polls
 * are often late.
 *
 * Livelocks are detected by the same rules, with signs of life (`liveness.ts`) instead of beats.
 * The livelock check runs only while the loop beats, so a blocked loop is reported once, as a
 * stall. After a garbage collection, V8 keeps an idle loop spinning until one of its helper threads
 * has swept the heap. That takes seconds on an overloaded host, so CPU time does not count towards a
 * livelock while a helper thread has work.
 *
 * A startup's budgets are multiplied by the poll's `startupScale`. When a loop stalls while it loads and
 * only its thread is replaced, that loop's factor doubles (`startup-scale.ts`).
 *
 * `silence-clock.ts` decides which time counts. Waiting for a CPU does not. This state machine does
 * no I/O.
 */
import type { StateMachine } from "#base/state-machine.ts";
import type { LoopPhase, StallAction, StallBudgets } from "../types.ts";
import { idleMsPerSign } from "./liveness.ts";
import { SilenceClock, type ThreadTimes } from "./silence-clock.ts";
import { StartupScale } from "./startup-scale.ts";

/** One poll's reading of one loop. */
export interface LoopReading {
  readonly isWatched: boolean;
  /** The loop's liveness counter. It wraps around, so compare it only for equality. */
  readonly beats: number;
  readonly phase: LoopPhase;
  /**
   * Number of signs of life (progress or idle time) so far, or null if the loop does not report
   * progress.
   */
  readonly signs: number | null;
  /** Scheduler statistics, or null if they were not read or are unavailable. */
  readonly thread: ThreadTimes | null;
}

/** Inputs of the detector. The driver sends `poll` every `pollPeriodMs`. */
type StallInput =
  | {
      readonly kind: "poll";
      readonly wallMs: number;
      readonly loops: readonly LoopReading[];
      /** The planned time since the previous poll. Default `pollPeriodMs`. */
      readonly periodMs?: number;
      /** See `SilentInterval`. Default 0. */
      readonly longestWaitMs?: number;
      /** Whether one of V8's helper threads is running or waiting for a CPU. Default false. */
      readonly isHelperBusy?: boolean;
      /** Factor for the budgets of the phases `boot` and `load`. Default 1. */
      readonly startupScale?: number;
      /** True until the process is first ready. The factor then applies to all phases. Default false. */
      readonly isStarting?: boolean;
    }
  /** The stall report has been written, or could not be captured. */
  | {
      readonly kind: "captured";
      readonly loop: number;
      readonly isLivelock: boolean;
      /** The beat count, or the number of signs of life for a livelock, read after the capture. */
      readonly beats: number;
    }
  /** Changes the action to take when this loop stalls. */
  | { readonly kind: "action"; readonly loop: number; readonly action: StallAction };

/** Details of a suspected or declared stall. */
export interface StallFacts {
  /** Index of the loop. */
  readonly loop: number;
  /** True if the loop kept running. `silentMs` is then the time without progress. */
  readonly isLivelock: boolean;
  readonly phase: LoopPhase;
  readonly budgetMs: number;
  readonly silentMs: number;
  readonly misses: number;
}

export type StallOutput =
  /**
   * The poll was late or the wall clock was changed, so the time without a beat is reset for all
   * loops.
   */
  | { readonly kind: "overslept"; readonly monotonicMs: number; readonly wallMs: number }
  | { readonly kind: "suspect"; readonly stall: StallFacts; readonly jitterMs: number }
  /** Capture a stall report within `captureLimitMs`, then send `captured`. */
  | { readonly kind: "accuse"; readonly stall: StallFacts }
  | { readonly kind: "bounce" | "report"; readonly stall: StallFacts }
  /** The loop has resumed. `from` is the stage that it had reached. */
  | {
      readonly kind: "recovered";
      readonly loop: number;
      readonly from: "suspected" | "accused" | "acted";
    }
  /**
   * The loop has exited or was detached from its thread, so its stall is not tracked any further.
   */
  | { readonly kind: "left"; readonly loop: number };

interface LoopRules {
  readonly action: StallAction;
  readonly budgets: StallBudgets;
}

/** Detector settings. All times are in milliseconds. */
interface StallDetectorConfig {
  readonly loops: readonly LoopRules[];
  /** Time between polls. The default is 50. */
  readonly pollPeriodMs?: number;
  /** Timeout for capturing a stall report. The default is 400. */
  readonly captureLimitMs?: number;
  /** Returns the random delay between suspecting and declaring a stall. */
  readonly nextJitterMs: () => number;
}

/**
 * Default stall budget (time for which a loop may block) of each phase: the longest legitimate
 * event-loop iteration observed, plus headroom.
 */
export const STALL_BUDGETS: StallBudgets = {
  boot: 15_000,
  load: 15_000,
  apply: 2_000,
  steady: 1_000,
  drain: 5_000,
};

interface Interval {
  readonly nowMs: number;
  readonly monotonicMs: number;
  readonly isOverslept: boolean;
  readonly longestWaitMs: number;
}

/** Stage of stall detection for one loop. See the diagram in the file header. */
type Stage = "calm" | "suspected" | "accused" | "acted";

interface LoopTracker {
  readonly loop: number;
  readonly isLivelock: boolean;
  rules: LoopRules;
  stage: Stage;
  /** The beat count, or the number of signs of life for a livelock check. */
  beats: number;
  phase: LoopPhase;
  isWatched: boolean;
  clock: SilenceClock;
  misses: number;
  jitterMs: number;
  accusedAtMs: number;
}

export class StallDetector implements StateMachine<StallInput, StallOutput> {
  /** Indexed by loop. */
  readonly #silences: readonly LoopTracker[];
  readonly #livelocks: readonly LoopTracker[];
  readonly #pollPeriodMs: number;
  readonly #captureLimitMs: number;
  readonly #nextJitterMs: () => number;
  readonly #outbox: StallOutput[] = [];
  /** Indexed by loop. */
  readonly #loopScales: readonly StartupScale[];
  #startup = { scale: 1, isStarting: false };
  /** Time of the last poll by both clocks; null before the first. */
  #last: { readonly nowMs: number; readonly wallMs: number } | null = null;

  constructor(config: StallDetectorConfig) {
    this.#pollPeriodMs = config.pollPeriodMs ?? 50;
    const casesOf = (isLivelock: boolean): LoopTracker[] =>
      config.loops.map((rules, loop) => this.#newTracker({ rules, loop, isLivelock }, UNWATCHED));
    this.#silences = casesOf(false);
    this.#livelocks = casesOf(true);
    this.#loopScales = config.loops.map(() => new StartupScale());
    this.#captureLimitMs = config.captureLimitMs ?? 400;
    this.#nextJitterMs = config.nextJitterMs;
  }

  handle(input: StallInput, nowMs: number): void {
    if (input.kind === "captured") return this.#onCaptured(input);
    if (input.kind === "action") return this.#setAction(input.loop, input.action);
    return this.#onPoll(input, nowMs);
  }

  drain(): StallOutput[] {
    return this.#outbox.splice(0);
  }

  deadlineMs(): number {
    return this.#last === null ? 0 : this.#last.nowMs + this.#pollPeriodMs;
  }

  /**
   * Returns the time since the loop's last liveness signal that counts against its blocking time
   * limit.
   */
  silentMs(loop: number): number {
    return this.#silences[loop]?.clock.countedMs ?? 0;
  }

  /** Returns the time for which the loop may block in this phase. */
  budgetMs(loop: number, phase: LoopPhase): number {
    return (this.#silences[loop]?.rules.budgets[phase] ?? Infinity) * this.#scaleOf(loop, phase);
  }

  /** Returns true if the budget of this phase is a startup limit, which grows after a timeout. */
  isStartupLimit(phase: LoopPhase): boolean {
    return this.#startup.isStarting || isLoading(phase);
  }

  /** Wall time since loop `loop` was last seen to beat or to make progress, waits for a CPU included. */
  unresponsiveMs(loop: number): number {
    const cases = [this.#silences[loop], this.#livelocks[loop]];
    return Math.max(...cases.map((one) => one?.clock.elapsedMs ?? 0));
  }

  /**
   * Returns true if the loop has not resumed since its stall was declared. `beats` is as in the
   * `captured` input.
   */
  isStillStalled({ loop, isLivelock }: StallFacts, beats: number): boolean {
    const one = (isLivelock ? this.#livelocks : this.#silences)[loop];
    return one !== undefined && isStallDeclared(one) && one.beats === beats;
  }

  /**
   * Returns the number of consecutive polls that saw no liveness signal from the loop, whatever the
   * cause.
   */
  misses(loop: number): number {
    return this.#silences[loop]?.misses ?? 0;
  }

  /**
   * Returns the time since the loop's last progress or idle period that counts against its time
   * limit.
   */
  noProgressMs(loop: number): number {
    return this.#livelocks[loop]?.clock.countedMs ?? 0;
  }

  /** Returns how much later the loop's beat or sign of life is than an idle loop's could be. */
  overdueMs(loop: number): number {
    const livelock = this.#livelocks[loop];
    if (livelock === undefined) return 0;
    return Math.max(
      this.#silences[loop]?.clock.elapsedMs ?? 0,
      livelock.clock.elapsedMs - idleMsPerSign(this.#budgetMs(livelock)),
    );
  }

  #onPoll(poll: Extract<StallInput, { kind: "poll" }>, nowMs: number): void {
    const { loops: readings, longestWaitMs = 0 } = poll;
    const time = { nowMs, wallMs: poll.wallMs };
    const last = this.#last ?? time;
    this.#last = time;
    this.#startup = { scale: poll.startupScale ?? 1, isStarting: poll.isStarting ?? false };
    const monotonicMs = time.nowMs - last.nowMs;
    const wallMs = time.wallMs - last.wallMs;
    const latest = (poll.periodMs ?? this.#pollPeriodMs) + LATE_LIMIT_MS;
    const isOverslept = monotonicMs > latest || wallMs > latest || wallMs < -LATE_LIMIT_MS;
    if (isOverslept) this.#outbox.push({ kind: "overslept", monotonicMs, wallMs });
    for (const [loop, silence] of this.#silences.entries()) {
      const reading = readings[loop];
      const livelock = this.#livelocks[loop];
      if (reading === undefined || livelock === undefined) continue;
      const interval = { nowMs, monotonicMs, isOverslept, longestWaitMs };
      const { signs } = reading;
      if (poll.isHelperBusy === true)
        livelock.clock.excuseCpuTime(reading.thread, this.#budgetMs(livelock));
      if (!isStallDeclared(livelock)) this.#observe(silence, reading, interval);
      if (
        isStallDeclared(silence) ||
        (silence.clock.countedMs >= TURNING_MS && !isStallDeclared(livelock))
      ) {
        if (isOverslept) this.#onOverslept(livelock, reading);
        continue;
      }
      const isWatched = reading.isWatched && signs !== null;
      this.#observe(livelock, { ...reading, isWatched, beats: signs ?? 0 }, interval);
    }
  }

  #observe(one: LoopTracker, reading: LoopReading, interval: Interval): void {
    if (isAlive(one, reading)) this.#onAlive(one, reading);
    else if (interval.isOverslept) this.#onOverslept(one, reading);
    else this.#onMiss(one, reading, interval);
    this.#evaluate(one, interval.nowMs);
  }

  #onAlive(one: LoopTracker, reading: LoopReading): void {
    const { loop } = one;
    if (one.stage !== "calm") {
      const output = reading.isWatched ? ({ kind: "recovered", from: one.stage } as const) : LEFT;
      this.#outbox.push({ ...output, loop });
    }
    Object.assign(one, this.#newTracker(one, reading));
  }

  #newTracker(
    { rules, loop, isLivelock }: Pick<LoopTracker, "rules" | "loop" | "isLivelock">,
    { beats, phase, isWatched, thread }: LoopReading,
  ): LoopTracker {
    const clock = new SilenceClock(this.#pollPeriodMs, thread);
    const calm = { stage: "calm", misses: 0, jitterMs: 0, accusedAtMs: 0 } as const;
    return { rules, loop, isLivelock, beats, phase, isWatched, clock, ...calm };
  }

  #onOverslept(one: LoopTracker, reading: LoopReading): void {
    // The stall report is already being captured, or the action has been taken.
    if (isStallDeclared(one)) return;
    one.clock.addLate(reading.thread, this.#pollPeriodMs + LATE_LIMIT_MS);
    one.misses += 1;
    if (!this.#isOverBudget(one, 0)) one.stage = "calm";
  }

  #onMiss(one: LoopTracker, { thread }: LoopReading, interval: Interval): void {
    one.misses += 1;
    one.clock.add({
      lengthMs: interval.monotonicMs,
      thread,
      longestWaitMs: interval.longestWaitMs,
      budgetMs: this.#budgetMs(one),
    });
  }

  #evaluate(one: LoopTracker, nowMs: number): void {
    if (!one.isWatched) return;
    if (one.stage === "calm" && this.#isOverBudget(one, 0)) {
      one.stage = "suspected";
      one.jitterMs = Math.max(this.#nextJitterMs(), 0);
      const { jitterMs } = one;
      this.#outbox.push({ kind: "suspect", stall: this.#facts(one), jitterMs });
    }
    if (one.stage === "suspected" && this.#isOverBudget(one, one.jitterMs)) {
      one.stage = "accused";
      one.accusedAtMs = nowMs;
      this.#outbox.push({ kind: "accuse", stall: this.#facts(one) });
    } else if (one.stage === "accused" && nowMs - one.accusedAtMs >= this.#captureLimitMs) {
      this.#act(one);
    }
  }

  #onCaptured({ loop, isLivelock, beats }: Extract<StallInput, { kind: "captured" }>): void {
    const one = (isLivelock ? this.#livelocks : this.#silences)[loop];
    // A beat that no poll has seen yet also cancels the action. The next poll emits `recovered`.
    if (one === undefined || one.stage !== "accused" || beats !== one.beats) return;
    this.#act(one);
  }

  #setAction(loop: number, action: StallAction): void {
    for (const one of [this.#silences[loop], this.#livelocks[loop]]) {
      if (one !== undefined) one.rules = { ...one.rules, action };
    }
  }

  #act(one: LoopTracker): void {
    one.stage = "acted";
    this.#outbox.push({ kind: one.rules.action, stall: this.#facts(one) });
    if (one.rules.action !== "report" || !isLoading(one.phase)) return;
    const usedFactor = this.#scaleOf(one.loop, one.phase);
    this.#loopScales[one.loop]?.recordTimeout(usedFactor, this.#last?.nowMs ?? 0);
  }

  #isOverBudget(one: LoopTracker, extraMs: number): boolean {
    const budgetMs = this.#budgetMs(one);
    const { countedMs, totalMs } = one.clock;
    const isSilent =
      countedMs >= budgetMs + extraMs || totalMs >= budgetMs * OVERSLEPT_BUDGETS + extraMs;
    return one.misses >= MISSES_MIN && isSilent;
  }

  #budgetMs(one: LoopTracker): number {
    return this.budgetMs(one.loop, one.phase);
  }

  #scaleOf(loop: number, phase: LoopPhase): number {
    const { scale, isStarting } = this.#startup;
    if (!isLoading(phase)) return isStarting ? scale : 1;
    return Math.max(scale, this.#loopScales[loop]?.factorAt(this.#last?.nowMs ?? 0) ?? 1);
  }

  #facts(one: LoopTracker): StallFacts {
    const { loop, isLivelock, phase, misses } = one;
    const silentMs = one.clock.countedMs;
    return { loop, isLivelock, phase, budgetMs: this.#budgetMs(one), silentMs, misses };
  }
}

/**
 * Returns true if the loop has beaten or changed phase. An unwatched loop always counts as alive.
 */
function isAlive(one: LoopTracker, reading: LoopReading): boolean {
  if (!reading.isWatched || !one.isWatched) return true;
  return reading.beats !== one.beats || reading.phase !== one.phase;
}

function isLoading(phase: LoopPhase): boolean {
  return phase === "boot" || phase === "load";
}

const UNWATCHED: LoopReading = {
  isWatched: false,
  beats: 0,
  phase: "boot",
  signs: null,
  thread: null,
};
const LEFT = { kind: "left" } as const;

/** Returns true once the stall has been declared. */
function isStallDeclared({ stage }: LoopTracker): boolean {
  return stage === "accused" || stage === "acted";
}

/**
 * Minimum number of consecutive polls without a liveness signal for a stall, so that one unlucky
 * poll cannot trigger it on a short time limit.
 */
const MISSES_MIN = 3;
/**
 * Total time without a liveness signal, as a multiple of the loop's time limit, at which a stall is
 * declared despite late polls in between.
 */
const OVERSLEPT_BUDGETS = 3;
/**
 * Loops signal liveness (beat) every 100 ms. After this long without a beat, a loop is considered
 * blocked rather than livelocked.
 */
const TURNING_MS = 250;
/** Tolerance for late polls and for wall clock changes in one interval. */
const LATE_LIMIT_MS = 250;
