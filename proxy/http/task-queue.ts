/**
 * Runs tasks between the iterations of the event loop. Each queue runs its tasks in order, and all queues of a
 * thread share one short slice of each iteration.
 */
import type { Task } from "#routing/rules/regex/task.ts";

export class TaskQueue {
  static readonly #busy = new Set<TaskQueue>();
  readonly #waiting: { readonly begin: () => Task; readonly resolve: () => void }[] = [];
  #running: Task | null = null;

  get length(): number {
    return this.#waiting.length;
  }

  /**
   * Returns a promise that is fulfilled when the task has finished. The task must not throw. The queue calls
   * `begin` only when the task can run, because V8 would promote a waiting task, and later its temporary data.
   */
  add(begin: () => Task): Promise<void> {
    if (TaskQueue.#busy.size === 0) setImmediate(TaskQueue.#runSlice, performance.now());
    TaskQueue.#busy.add(this);
    return new Promise((resolve) => void this.#waiting.push({ begin, resolve }));
  }

  #step(): void {
    const [first] = this.#waiting;
    if (first === undefined || (this.#running ??= first.begin()).next().done !== true) return;
    this.#running = null;
    this.#waiting.shift();
    first.resolve();
  }

  /** A slice grows with the rest of the iteration, so that tasks also finish on a busy thread. */
  static #runSlice(this: void, scheduledAtMs: number): void {
    const busy = TaskQueue.#busy;
    const startMs = performance.now();
    const endMs = startMs + Math.min(SLICE_MS_MIN + (startMs - scheduledAtMs) / 2, SLICE_MS_MAX);
    for (const queue of busy) {
      queue.#step();
      busy.delete(queue);
      if (queue.length > 0) busy.add(queue);
      if (performance.now() >= endMs) break;
    }
    if (busy.size > 0) setImmediate(TaskQueue.#runSlice, performance.now());
  }
}

/** An iteration of the event loop costs more than the shortest steps of a task. */
const SLICE_MS_MIN = 0.1;
const SLICE_MS_MAX = 5;
