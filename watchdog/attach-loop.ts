/**
 * Attaches the calling thread's event loop to the watchdog. A timer writes a beat (a counter
 * increment) and the loop's idle time to shared memory, so that an idle loop is seen to be
 * responsive. Heap usage and event-loop utilization are reported about once a second.
 *
 * A loop that has almost nothing to do rests, and beats only once a second. The watchdog then reads from
 * the kernel that the thread is waiting for events. If it is not, the watchdog ends the rest
 * (`driver/resting-loops.ts`), so a stall is detected as quickly as in a busy loop.
 */
import { performance } from "node:perf_hooks";
import { threadId } from "node:worker_threads";
import { getHeapStatistics } from "node:v8";
import { observeLazyImports } from "#base/lazy-import.ts";
import { type PeriodicTask, repeat } from "#base/periodic-task.ts";
import { BoundListeners } from "./bound-listeners.ts";
import { LoopBeat } from "./core/loop-beat.ts";
import { CELL, loopRegion, RESTING_BEAT_MS } from "./core/shared-layout.ts";
import type { LoopBeatPlan } from "./types.ts";
import { ownNativeThreadId, showsSystemCalls } from "./driver/proc-facts.ts";

export interface AttachedLoop {
  /** Records the loop's phase, current work (breadcrumbs) and progress. */
  readonly beat: LoopBeat;
  /** Stops monitoring the loop. Call this before the thread exits intentionally. */
  leave(): void;
}

/** Attaches the calling thread. The timer does not keep the thread alive. */
export function attachLoop(plan: LoopBeatPlan): AttachedLoop {
  const beat = LoopBeat.attach(plan, { threadId, nativeThreadId: ownNativeThreadId() });
  const timer = new BeatTimer(plan, beat);
  observeLazyImports(() => beat.startLoading());
  // Every thread that serves anything attaches first, so this covers all of the process's listeners.
  BoundListeners.ofProcess()?.watchThread();
  return {
    beat,
    leave: () => {
      timer.stop();
      beat.leave();
    },
  };
}

/** Stops watching a loop whose thread has exited, until another thread attaches. Any thread may call it. */
export function detachLoop({ buffer, loop }: LoopBeatPlan): void {
  Atomics.store(loopRegion(buffer, loop).cells, CELL.watched, 2);
}

class BeatTimer {
  readonly #beat: LoopBeat;
  readonly #cells: Int32Array;
  readonly #servesRequests: boolean;
  readonly #canRest = showsSystemCalls();
  /** Null once stopped. */
  #timer: PeriodicTask | null = repeat(BEAT_PERIOD_MS, () => this.#onBeat());
  #atLastBeat = performance.eventLoopUtilization();
  #atLastVitals = this.#atLastBeat;
  /** Omits the rests, whose idle time would otherwise postpone the detection of a livelock. */
  #idleMs = this.#atLastBeat.idle;
  #beats = 0;
  /** Number of consecutive beats before which the loop had almost nothing to do. */
  #quietBeats = 0;

  constructor({ buffer, loop, servesRequests = false }: LoopBeatPlan, beat: LoopBeat) {
    this.#beat = beat;
    this.#cells = loopRegion(buffer, loop).cells;
    this.#servesRequests = servesRequests;
    // Report immediately, so that the stall report has these figures even if the loop stalls before
    // its first beat.
    this.#reportVitals();
  }

  stop(): void {
    this.#timer?.stop();
    this.#timer = null;
  }

  #onBeat(): void {
    const now = performance.eventLoopUtilization();
    const { idle, utilization } = performance.eventLoopUtilization(now, this.#atLastBeat);
    this.#atLastBeat = now;
    this.#idleMs += idle;
    this.#beat.turn(this.#idleMs);
    if (this.#servesRequests) this.#beat.requestLoad(utilization);
    if (++this.#beats % VITALS_EVERY_BEATS === 0) this.#reportVitals();
    this.#quietBeats = utilization < QUIET_UTILIZATION ? this.#quietBeats + 1 : 0;
    if (this.#quietBeats >= QUIET_BEATS && this.#canRest) void this.#rest();
  }

  async #rest(): Promise<void> {
    this.#timer?.stop();
    this.#timer = repeat(RESTING_BEAT_MS, () => {
      this.#beat.beat();
      this.#reportVitals();
    });
    Atomics.store(this.#cells, CELL.resting, 1);
    await Atomics.waitAsync(this.#cells, CELL.resting, 1).value;
    if (this.#timer === null) return;
    this.#timer.stop();
    this.#timer = repeat(BEAT_PERIOD_MS, () => this.#onBeat());
    this.#beat.beat();
    this.#atLastBeat = performance.eventLoopUtilization();
    this.#quietBeats = 0;
  }

  #reportVitals(): void {
    const now = performance.eventLoopUtilization();
    const { used_heap_size, total_heap_size, external_memory } = getHeapStatistics();
    this.#beat.vitals({
      heapUsedBytes: used_heap_size,
      heapTotalBytes: total_heap_size,
      externalBytes: external_memory,
      utilisation: performance.eventLoopUtilization(now, this.#atLastVitals).utilization,
    });
    this.#atLastVitals = now;
  }
}

/**
 * Interval between a loop's liveness signals (beats). It is a tenth of the shortest time that a
 * loop may block by default, so a stall takes ten missed beats.
 */
const BEAT_PERIOD_MS = 100;
/**
 * Heap usage and utilization are reported only about once a second, because reading heap statistics
 * takes several microseconds.
 */
const VITALS_EVERY_BEATS = 10;
/** A loop that is busier than this would have its rest ended too often to save any wake-ups. */
const QUIET_UTILIZATION = 0.05;
const QUIET_BEATS = 2;
