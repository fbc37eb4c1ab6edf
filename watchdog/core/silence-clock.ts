/**
 * Measures how much of the time in which an event loop sends no liveness signal (beat) counts
 * against its stall budget, the time for which it may block.
 *
 * On an overloaded host, 50 ms of work can take many seconds, and a restart would only add more
 * work. So the clock follows what the kernel reports about the loop's thread:
 *
 * | State of the thread | Time that counts                                                               |
 * |---------------------|--------------------------------------------------------------------------------|
 * | runnable            | Its CPU time. A busy loop is caught once it has used a budget of CPU           |
 * | asleep              | Wall time, less the time that other threads waited for a CPU: one of them may  |
 * |                     | hold a lock that it needs, as the garbage collector's helper threads do        |
 * | waiting for a disk  | Its CPU time, because a restart cannot repair a disk                           |
 * | unknown             | Wall time                                                                      |
 *
 * A sleeping thread is excused for at most `EXCUSED_BUDGETS_MAX` budgets, so a deadlock is caught
 * on any host. `excuseCpuTime` has the same limit.
 */

/** Scheduler statistics of a thread. */
export interface ThreadTimes {
  /** CPU time since the thread started, in milliseconds. */
  readonly ranMs: number;
  /** Milliseconds spent waiting for a CPU. The kernel adds each wait when it has finished. */
  readonly starvedMs: number;
  /** `runnable` includes running. `asleep` means waiting for a lock, a timer or an event, or stopped. */
  readonly state: "runnable" | "disk" | "asleep";
}

/** One interval between two watchdog polls in which the event loop sent no liveness signal. */
export interface SilentInterval {
  readonly lengthMs: number;
  /** The loop's thread at the end of the interval; null if it was not read. */
  readonly thread: ThreadTimes | null;
  /** Longest wait for a CPU that any thread of the process finished in the interval. */
  readonly longestWaitMs: number;
  readonly budgetMs: number;
}

/**
 * Accumulates the time since a loop's last beat (liveness signal). Each beat replaces the instance.
 */
export class SilenceClock {
  /** Time that counts against the loop's blocking time limit. */
  countedMs = 0;
  /** Like `countedMs`, but a late poll does not reduce it. */
  totalMs = 0;
  /**
   * Wall time since the loop's last liveness signal, whatever the cause. A late poll adds one poll
   * period.
   */
  elapsedMs = 0;
  readonly #pollPeriodMs: number;
  #thread: ThreadTimes | null;
  /** The part of `countedMs` that was CPU time. */
  #ranMs = 0;
  #excusedMs = 0;

  constructor(pollPeriodMs: number, thread: ThreadTimes | null) {
    this.#pollPeriodMs = pollPeriodMs;
    this.#thread = thread;
  }

  /** Adds an interval whose poll was on time. */
  add(interval: SilentInterval): void {
    const { lengthMs, thread } = interval;
    const before = this.#thread;
    this.#thread = thread ?? before;
    this.elapsedMs += lengthMs;
    if (thread === null) return this.#count(lengthMs);
    // There is nothing to compare the first reading with.
    if (before === null) return this.#count(Math.min(lengthMs, this.#pollPeriodMs));
    const ranMs = this.#addCpuTime(thread.ranMs - before.ranMs, lengthMs + TICK_MS);
    if (thread.state === "runnable") return;
    // The wait is recognized only after a few polls, whose intervals have been counted as sleep.
    if (thread.state === "disk") return void (this.countedMs = this.totalMs = this.#ranMs);
    const starvedMs = Math.max(thread.starvedMs - before.starvedMs, 0);
    const sleptMs = Math.max(lengthMs - ranMs - starvedMs, 0);
    this.#count(sleptMs);
    this.#excuse(interval.longestWaitMs, interval.budgetMs);
  }

  /**
   * Adds an interval whose poll was late. The whole process may have been paused, so only CPU time keeps
   * counting against the budget. The limit keeps a paused virtual machine from being charged as CPU time.
   */
  addLate(thread: ThreadTimes | null, cpuLimitMs: number): void {
    const before = this.#thread;
    this.#thread = thread ?? before;
    this.elapsedMs += this.#pollPeriodMs;
    if (thread !== null && before !== null) {
      const ranMs = this.#addCpuTime(thread.ranMs - before.ranMs, cpuLimitMs);
      // Without this, a deadlock would never be found on a host where every poll is late.
      if (ranMs === 0 && thread.state === "asleep") this.totalMs += this.#pollPeriodMs;
    }
    this.countedMs = this.#ranMs;
  }

  /** Keeps the thread's CPU time since the last poll from counting. Call it before `add` or `addLate`. */
  excuseCpuTime(thread: ThreadTimes | null, budgetMs: number): void {
    const before = this.#thread;
    if (thread === null || before === null) return;
    const allowanceMs = budgetMs * EXCUSED_BUDGETS_MAX - this.#excusedMs;
    const excusedMs = Math.min(Math.max(thread.ranMs - before.ranMs, 0), allowanceMs);
    this.#excusedMs += excusedMs;
    this.#thread = { ...before, ranMs: before.ranMs + excusedMs };
  }

  #addCpuTime(reportedMs: number, limitMs: number): number {
    const ranMs = Math.min(Math.max(reportedMs, 0), limitMs);
    this.#ranMs += ranMs;
    this.#count(ranMs);
    return ranMs;
  }

  /** A wait is reported when it has finished, so it may cover sleep that earlier intervals have counted. */
  #excuse(waitMs: number, budgetMs: number): void {
    const allowanceMs = budgetMs * EXCUSED_BUDGETS_MAX - this.#excusedMs;
    const excusedMs = Math.min(waitMs, this.countedMs - this.#ranMs, allowanceMs);
    this.#excusedMs += excusedMs;
    this.#count(-excusedMs);
  }

  #count(ms: number): void {
    this.countedMs += ms;
    this.totalMs += ms;
  }
}

/**
 * Maximum time that is discounted between two liveness signals of a loop, as a multiple of
 * its blocking time limit.
 */
const EXCUSED_BUDGETS_MAX = 7;
/** The kernel updates a running thread's CPU time at its ticks, at least 100 times a second. */
const TICK_MS = 10;
