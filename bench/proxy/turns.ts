/**
 * Interleaves load generators: one runs at a time while the others are stopped. The speed of a virtual
 * machine can change by half within a second, so only loads that alternate faster than that see the same
 * machine.
 *
 * Stopping a generator does not stop its proxy. With 1,000 requests in flight, the backlog takes about as
 * long as a whole turn. A turn therefore lasts until the proxy is idle. Otherwise the backlog would be served
 * on the next proxy's time, which inflates the request rate and shows a single core as more than 100% busy.
 */
import { AsyncLocalStorage } from "node:async_hooks";
import type { ChildProcess } from "node:child_process";
import { setTimeout as sleep } from "node:timers/promises";
import { threadsOf, isRunnable } from "./process-tree.ts";

/** A load that takes part in the rotation. */
export interface Load<Result> {
  /** Root processes of the servers under this load. */
  readonly serverPids: readonly number[];
  /** Runs the load. It starts one generator at a time, and passes each to `takeTurns`. */
  run(): Promise<Result>;
}

/** The result of a load, and the time that it was given. */
export interface TimedResult<Result> {
  readonly result: Result;
  /** Total length of its turns, including the time in which its servers finished their backlog. */
  readonly seconds: number;
  /** Total time outside its turns. CPU that a server's timers use then is not a cost of its requests. */
  readonly stoppedMs: number;
}

/** Runs all loads to completion. A load that fails does not affect the others. */
export async function byTurns<Result>(
  loads: readonly Load<Result>[],
  turnMs = TURN_MS,
): Promise<PromiseSettledResult<TimedResult<Result>>[]> {
  const turns = loads.map((load) => new Turn(load));
  const outcomes = Promise.allSettled(turns.map((turn) => turn.outcome));
  while (turns.some((turn) => !turn.isFinished)) {
    for (const turn of turns)
      if (!turn.isFinished) await turn.take(turns.length > 1 ? turnMs : null);
  }
  return await outcomes;
}

/** Restricts a generator to the turns of the load that started it. Does nothing outside `byTurns`. */
export function takeTurns(child: ChildProcess): void {
  CURRENT_TURN.getStore()?.adopt(child);
}

/** Rotates a list, so that a different rival goes first in each run. */
export function rotated<T>(list: readonly T[], by: number): T[] {
  const at = by % Math.max(list.length, 1);
  return [...list.slice(at), ...list.slice(0, at)];
}

class Turn<Result> {
  readonly outcome: Promise<TimedResult<Result>>;
  isFinished = false;
  readonly #serverThreads: readonly string[];
  #generator: ChildProcess | null = null;
  /** Start of the current turn, or null between turns. */
  #turnStartMs: number | null = null;
  #completedTurnsMs = 0;

  constructor(load: Load<Result>) {
    this.#serverThreads = load.serverPids.flatMap(threadsOf);
    this.outcome = CURRENT_TURN.run(this, () => this.#run(load));
  }

  adopt(generator: ChildProcess): void {
    this.#generator = generator;
    if (this.#turnStartMs === null) generator.kill("SIGSTOP");
  }

  /** Runs the load for `turnMs`, or to completion if that is null, and waits for its servers' backlog. */
  async take(turnMs: number | null): Promise<void> {
    const startMs = (this.#turnStartMs = performance.now());
    this.#generator?.kill("SIGCONT");
    const finished = Promise.allSettled([this.outcome]);
    await (turnMs === null ? finished : Promise.race([finished, sleep(turnMs)]));
    this.#generator?.kill("SIGSTOP");
    const idleSinceMs = await waitUntilIdle(this.#serverThreads);
    this.#completedTurnsMs += idleSinceMs - startMs;
    this.#turnStartMs = null;
    // A generator that was started while the backlog was being served is still running.
    this.#generator?.kill("SIGSTOP");
  }

  async #run(load: Load<Result>): Promise<TimedResult<Result>> {
    const startMs = performance.now();
    try {
      const result = await load.run();
      const nowMs = performance.now();
      const turnsMs = this.#completedTurnsMs + nowMs - (this.#turnStartMs ?? nowMs);
      return { result, seconds: turnsMs / 1_000, stoppedMs: nowMs - startMs - turnsMs };
    } finally {
      this.isFinished = true;
    }
  }
}

/**
 * Returns the time since which no thread of the servers has been runnable. One poll is not enough, because
 * a proxy also sleeps briefly while it waits for its upstream.
 */
export async function waitUntilIdle(threads: readonly string[]): Promise<number> {
  const deadlineMs = performance.now() + BACKLOG_MS_MAX;
  let idleSinceMs: number | null = null;
  for (let nowMs = performance.now(); nowMs < deadlineMs; nowMs = performance.now()) {
    if (threads.some(isRunnable)) idleSinceMs = null;
    else if (idleSinceMs === null) idleSinceMs = nowMs;
    else return idleSinceMs;
    await sleep(1);
  }
  return performance.now();
}

const CURRENT_TURN = new AsyncLocalStorage<Pick<Turn<unknown>, "adopt">>();
/** Long enough for about a thousand requests, so that cold caches cost each proxy only a few percent. */
const TURN_MS = 50;
/** A server that never becomes idle must not block the other loads. */
const BACKLOG_MS_MAX = 1_000;
