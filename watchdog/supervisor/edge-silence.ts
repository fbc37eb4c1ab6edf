/** Detects, by its keep-alives, that the active edge process is unresponsive. */
import { type StallFacts, StallDetector } from "../core/stall-detector.ts";
import { processTimes } from "../driver/proc-facts.ts";
import type { EdgeRun } from "./driver/edge-process.ts";
import type { SupervisorConfig } from "./supervisor-config.ts";

export class EdgeSilence {
  readonly limitMs: number;
  /** Interval at which the owner must call `poll`. */
  readonly pollPeriodMs: number;
  /** Interval at which an edge process must send keep-alives. */
  readonly keepAliveMs: number;
  readonly #detector: StallDetector;
  /** The count of the edge's keep-alives at the previous poll. */
  #lastBeats = 0;

  constructor({ silenceLimitMs = 10_000, bootSilenceLimitMs: boot = 30_000 }: SupervisorConfig) {
    const steady = (this.limitMs = silenceLimitMs);
    this.pollPeriodMs = Math.min(500, steady / 4);
    this.keepAliveMs = Math.min(KEEP_ALIVE_MS_MAX, steady / 10);
    const budgets = { boot, load: boot, apply: steady, steady, drain: steady };
    this.#detector = new StallDetector({
      loops: [{ action: "bounce", budgets }],
      pollPeriodMs: this.pollPeriodMs,
      nextJitterMs: () => 0,
    });
  }

  /** Time since the last keep-alive, including waits for a CPU. */
  get unresponsiveMs(): number {
    return this.#detector.unresponsiveMs(0);
  }

  /** Returns the stall if the process has just exceeded its limit, and otherwise null. */
  poll(run: EdgeRun | null): StallFacts | null {
    const isBooting = run !== null && run.beats === 0;
    // Include the PID, so that a new process also counts as a sign of life.
    const beats = run === null ? 0 : run.process.pid * 1e9 + run.beats;
    // Reading every thread's times is expensive, so it waits until a keep-alive is overdue.
    const isDue = this.unresponsiveMs + this.pollPeriodMs >= this.keepAliveMs;
    const isSilent = run !== null && (isBooting || (beats === this.#lastBeats && isDue));
    this.#lastBeats = beats;
    const reading = {
      isWatched: run !== null,
      beats,
      phase: run === null || isBooting ? "boot" : "steady",
      signs: null,
      thread: isSilent ? processTimes(run.process.pid) : null,
    } as const;
    const startup = { startupScale: run?.startupScale ?? 1, isStarting: run?.isReady === false };
    const input = { kind: "poll", wallMs: Date.now(), loops: [reading], ...startup } as const;
    this.#detector.handle(input, performance.now());
    for (const output of this.#detector.drain()) if (output.kind === "accuse") return output.stall;
    return null;
  }
}

/** Each keep-alive wakes the supervisor. The silence limit counts from the last one, so it is not delayed. */
const KEEP_ALIVE_MS_MAX = 800;
