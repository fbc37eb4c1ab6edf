/** Defines long computations that can pause, so that a data-plane thread can serve other apps in between. */

/** A generator that yields after a fraction of a millisecond of work. */
export type Task<Result = void> = Generator<void, Result, void>;

/** Counts the characters that a task reads, so that it pauses equally often for long and short texts. */
export class Pacer {
  #length = 0;

  /** Returns whether the task should pause before it reads another `length` characters. */
  shouldPause(length: number): boolean {
    if ((this.#length += length) <= PAUSE_LENGTH) return false;
    this.#length = length;
    return true;
  }
}

/** The characters between two pauses. Few ordinary requests have as many. */
export const PAUSE_LENGTH = 6_000;

/** Runs a task without pauses. */
export function complete<Result>(task: Task<Result>): Result {
  for (;;) {
    const step = task.next();
    if (step.done === true) return step.value;
  }
}
