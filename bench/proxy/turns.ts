/**
 * Loads that take turns: one runs at a time, and the others are stopped. The speed of a virtual machine
 * changes by half within a second, so only loads that alternate faster than that meet the same machine.
 */
import { AsyncLocalStorage } from "node:async_hooks";
import type { ChildProcess } from "node:child_process";

/** What came of a load, and for how long its programs have run. */
export interface Turned<Result> {
  readonly result: Result;
  readonly seconds: number;
  /** For how long they were stopped. What a proxy's timers use meanwhile is no cost of its requests. */
  readonly stoppedMs: number;
}

/** Runs all loads to their ends. Each starts one program at a time, through `takeTurns`. */
export async function byTurns<Result>(
  loads: readonly (() => Promise<Result>)[],
): Promise<PromiseSettledResult<Turned<Result>>[]> {
  const turns = loads.map((_, at) => new Turn(at === 0));
  let current = 0;
  const timer = setInterval(() => {
    const next = (current + 1) % turns.length;
    if (next === current) return;
    turns[current]?.setRunning(false);
    turns[next]?.setRunning(true);
    current = next;
  }, TURN_MS);
  try {
    return await Promise.allSettled(
      turns.map(async (turn, at) => {
        const result = await TURN.run(turn, loads[at] as () => Promise<Result>);
        return { result, seconds: turn.ranMs / 1_000, stoppedMs: turn.stoppedMs };
      }),
    );
  } finally {
    clearInterval(timer);
  }
}

/** Has a program run in the turns of the load that has started it, if that has any. */
export function takeTurns(child: ChildProcess): void {
  TURN.getStore()?.take(child);
}

class Turn {
  ranMs = 0;
  stoppedMs = 0;
  #isRunning: boolean;
  #child: ChildProcess | null = null;
  #sinceMs = 0;

  constructor(isRunning: boolean) {
    this.#isRunning = isRunning;
  }

  take(child: ChildProcess): void {
    this.#count();
    this.#child = child;
    if (!this.#isRunning) child.kill("SIGSTOP");
    child.once("exit", () => {
      this.#count();
      if (this.#child === child) this.#child = null;
    });
  }

  setRunning(isRunning: boolean): void {
    this.#count();
    this.#isRunning = isRunning;
    this.#child?.kill(isRunning ? "SIGCONT" : "SIGSTOP");
  }

  #count(): void {
    const nowMs = performance.now();
    const passedMs = this.#child === null ? 0 : nowMs - this.#sinceMs;
    if (this.#isRunning) this.ranMs += passedMs;
    else this.stoppedMs += passedMs;
    this.#sinceMs = nowMs;
  }
}

const TURN = new AsyncLocalStorage<Turn>();
/** Some thousand requests: what a turn loses to cold caches is a few percent, and the same for all. */
const TURN_MS = 50;
