/** Repeats a task only while it has work, so that an idle thread has no timer for it. */
import { every, type PeriodicTask } from "./periodic-task.ts";

interface TaskOnDemandOptions {
  readonly periodMs: number;
  readonly run: () => Promise<void> | void;
  /** Called after each run. If it returns false, the task pauses until the next `start`. */
  readonly hasWork: () => boolean;
  readonly logFailure: (error: unknown) => void;
}

export class TaskOnDemand implements PeriodicTask {
  readonly #options: TaskOnDemandOptions;
  #timer: PeriodicTask | null = null;
  #isStopped = false;

  constructor(options: TaskOnDemandOptions) {
    this.#options = options;
  }

  /** Schedules the first run one period from now, unless the task is already repeating. */
  start(): void {
    if (this.#timer !== null || this.#isStopped) return;
    const { periodMs, run, hasWork, logFailure } = this.#options;
    const runOnce = async (): Promise<void> => {
      await run();
      if (!hasWork()) this.#pause();
    };
    this.#timer = every(periodMs, runOnce, logFailure);
  }

  stop(): void {
    this.#isStopped = true;
    this.#pause();
  }

  [Symbol.dispose](): void {
    this.stop();
  }

  #pause(): void {
    this.#timer?.stop();
    this.#timer = null;
  }
}
