/**
 * Detects a replica that receives changes but has stopped applying them, because batches are stuck
 * in the store or keep failing.
 *
 * It raises one alert that names the oldest waiting change, and logs again on recovery. Nothing is
 * restarted, and the proxy keeps serving its current routes. Detecting a stalled store event loop
 * is the watchdog's job.
 */
import { clearCondition, raiseCondition } from "#model/conditions/conditions.ts";
import type { Logger } from "#base/logger.ts";
import { type PeriodicTask, repeat } from "#base/periodic-task.ts";
import type { Changeset } from "../../types.ts";

interface ApplyWatchOptions {
  readonly log: Logger;
  /** How long changes may wait without the store processing any. */
  readonly limitMs: number;
}

/** Monitors one replica's apply batches, using a monotonic clock. Call `close` when done. */
export class ApplyWatch {
  readonly #options: ApplyWatchOptions;
  /** The first changeset of each batch that is pending in the store, oldest first. */
  readonly #waiting = new Map<number, Changeset | undefined>();
  #nextId = 1;
  /** The time since which there has been work but no progress. Null if nothing is waiting. */
  #sinceMs: number | null = null;
  /** The first changeset of the last batch that failed. */
  #undone: Changeset | undefined;
  #lastBegunMs = 0;
  #isLogged = false;
  readonly #timer: PeriodicTask;

  constructor(options: ApplyWatchOptions) {
    this.#options = options;
    this.#timer = repeat(CHECK_PERIOD_MS, () => this.check(performance.now()));
  }

  /** Tracks a batch until the store responds, and returns the store's outcomes. */
  async watch<Outcome>(
    changesets: readonly Changeset[],
    answer: Promise<readonly Outcome[]>,
  ): Promise<readonly Outcome[]> {
    const id = this.begun(changesets, performance.now());
    const outcomes = await answer;
    this.ended(id, outcomes.length, performance.now());
    return outcomes;
  }

  close(): void {
    this.#timer.stop();
  }

  /** Records that a batch was sent to the store. Returns the ID to pass to `ended`. */
  begun(changesets: readonly Changeset[], nowMs: number): number {
    const id = this.#nextId++;
    this.#waiting.set(id, changesets[0]);
    this.#sinceMs ??= nowMs;
    this.#lastBegunMs = nowMs;
    return id;
  }

  /** Records that a batch finished with `outcomes` results. Zero means that the store failed. */
  ended(id: number, outcomes: number, nowMs: number): void {
    const first = this.#waiting.get(id);
    this.#waiting.delete(id);
    if (outcomes === 0) {
      this.#undone = first;
      return;
    }
    if (this.#isLogged) {
      clearCondition(this.#options.log, "replica-stuck");
      const afterMs = Math.round(nowMs - (this.#sinceMs ?? nowMs));
      this.#options.log.info?.("replica-applies-again", "the replica is applying changes again", {
        afterMs,
      });
    }
    this.#isLogged = false;
    this.#undone = undefined;
    this.#sinceMs = this.#waiting.size > 0 ? nowMs : null;
  }

  /** Logs an error if there has been no progress for `limitMs`. Called periodically. */
  check(nowMs: number): void {
    const { limitMs, log } = this.#options;
    if (this.#isLogged || this.#sinceMs === null || nowMs - this.#sinceMs < limitMs) return;
    // A failed batch that has not been retried within the limit is no longer waiting.
    if (this.#waiting.size === 0 && nowMs - this.#lastBegunMs >= limitMs) return;
    this.#isLogged = true;
    const [oldest = this.#undone] = this.#waiting.values();
    const forMs = Math.round(nowMs - this.#sinceMs);
    const change = oldest === undefined ? {} : nameOf(oldest);
    const fields = { forMs, batches: this.#waiting.size, ...change };
    raiseCondition(
      log,
      "replica-stuck",
      "the replica receives changes but is not applying any; it keeps serving its current data",
      fields,
    );
  }
}

function nameOf(changeset: Changeset): Readonly<Record<string, unknown>> {
  const { actorId } = changeset;
  if (changeset.kind !== "full") return { actorId, version: changeset.versions.start };
  const table = changeset.changes[0]?.table;
  return { actorId, version: changeset.version, ...(table === undefined ? {} : { table }) };
}

const CHECK_PERIOD_MS = 1_000;
