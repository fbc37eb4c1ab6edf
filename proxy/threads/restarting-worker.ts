/**
 * Runs an auxiliary thread that requests do not depend on. After a crash, the thread is restarted with
 * backoff, any number of times.
 */
import { Worker } from "node:worker_threads";
import { smallHeap } from "#watchdog/thread-heap.ts";
import type { RestartPolicy } from "./core/restart-state.ts";
import { SupervisedThread } from "./supervised-thread.ts";

interface RestartingWorkerOptions {
  readonly name: string;
  readonly entry: URL;
  readonly data: unknown;
  /** Called with each new worker, before it can send a message. */
  readonly onStarted?: (worker: Worker) => void;
  /** Called after a crash, with the time until the restart. */
  readonly onCrashed: (error: unknown, waitMs: number) => void;
}

interface RunningWorker {
  readonly worker: Worker;
  readonly ended: Promise<unknown>;
}

/** The constructor starts the thread. */
export class RestartingWorker {
  readonly #options: RestartingWorkerOptions;
  readonly #supervisor: SupervisedThread;
  #thread: RunningWorker;

  constructor(options: RestartingWorkerOptions) {
    this.#options = options;
    this.#supervisor = new SupervisedThread(RESTART_POLICY, {
      terminate: ({ error }, { waitMs }) => options.onCrashed(error, waitMs),
      start: () => void (this.#thread = this.#start()),
    });
    this.#supervisor.supervise();
    this.#thread = this.#start();
  }

  /** Ends the restarts, and returns the current thread for the caller to stop. */
  release(): RunningWorker {
    this.#supervisor.release();
    return this.#thread;
  }

  #start(): RunningWorker {
    const { name, entry, data, onStarted } = this.#options;
    const worker = new Worker(entry, {
      name,
      workerData: data,
      resourceLimits: smallHeap(YOUNG_GENERATION_MIB),
    });
    onStarted?.(worker);
    worker.on("error", (error) => this.#supervisor.fail({ loop: name, cause: "crash", error }));
    return { worker, ended: new Promise((resolve) => worker.once("exit", resolve)) };
  }
}

/** A small young generation is collected often, which also frees native objects such as OpenSSL's. */
const YOUNG_GENERATION_MIB = 3;
const RESTART_POLICY: RestartPolicy = {
  restartsMax: Infinity,
  windowMs: 600_000,
  backoff: { immediateRestarts: 1, firstMs: 1_000, maxMs: 30_000 },
  deadline: null,
  duringRestart: "ignore",
};
