/**
 * Worker threads that parse large request bodies, so that no request can block the API thread.
 *
 * A worker starts when a large body arrives and handles further bodies while it runs. It is
 * terminated after a short idle period to release its memory, which can be several times the size
 * of a body.
 */
import { Worker } from "node:worker_threads";
import { CallChannel } from "#base/call-channel.ts";
import { errorText } from "#base/errors.ts";
import { recordToError } from "../../store/errors.ts";
import { HttpProblem } from "../server/http-problem.ts";
import type { BodyResponse, BodyRequest } from "./body-messages.ts";
import type { BodyByKind, BodyTask } from "./body-tasks.ts";

type BodyValue = BodyByKind[BodyTask["kind"]];

/** Pool of worker threads that parse large bodies. */
export class BodyThreads {
  readonly #threads = new Set<BodyThread>();

  /** Parses a body on the least busy worker. Rejects with `HttpProblem` or the task's error. */
  read(task: BodyTask, body: ArrayBuffer): Promise<BodyValue> {
    let thread: BodyThread | null = null;
    for (const one of this.#threads) {
      if (thread === null || one.waiting < thread.waiting) thread = one;
    }
    if (thread === null || (thread.waiting > 0 && this.#threads.size < THREADS_MAX)) {
      const started = new BodyThread(() => this.#threads.delete(started));
      this.#threads.add(started);
      thread = started;
    }
    return thread.read(task, body);
  }

  /** Terminates all workers and rejects their pending requests. */
  close(): void {
    for (const thread of this.#threads) thread.end();
  }
}

/** One worker thread, which parses one body at a time. */
class BodyThread {
  readonly #worker: Worker;
  readonly #onEnd: () => void;
  readonly #calls = new CallChannel<Omit<BodyRequest, "id">, BodyValue>({
    send: (id, { task, body }) =>
      this.#worker.postMessage({ id, task, body } satisfies BodyRequest, [body]),
  });
  #idle: NodeJS.Timeout | null = null;
  #isClosed = false;

  constructor(onEnd: () => void) {
    this.#onEnd = onEnd;
    this.#worker = new Worker(new URL("./body-worker.ts", import.meta.url), {
      name: "bodies",
      execArgv: [],
    });
    this.#worker.unref();
    this.#worker.on("message", (response: BodyResponse) => this.#onResponse(response));
    this.#worker.on("error", (thrown) => this.#lose(errorText(thrown)));
    this.#worker.on("exit", () => this.#lose("the worker thread exited"));
  }

  /** Number of bodies that the worker has not yet responded to. */
  get waiting(): number {
    return this.#calls.pendingCount;
  }

  read(task: BodyTask, body: ArrayBuffer): Promise<BodyValue> {
    if (this.#idle !== null) clearTimeout(this.#idle);
    return this.#calls.call({ task, body });
  }

  end(): void {
    this.#lose("the API is shutting down");
    // There is no need to wait for the thread to exit.
    void this.#worker.terminate();
  }

  #onResponse(response: BodyResponse): void {
    const { id } = response;
    if (response.kind === "read") this.#calls.resolve(id, response.value);
    else if (response.kind === "failed") this.#calls.reject(id, recordToError(response.error));
    else this.#calls.reject(id, new HttpProblem(response.status, response.reason));
    if (this.#calls.pendingCount === 0) {
      this.#idle = setTimeout(() => this.end(), IDLE_MS);
      this.#idle.unref();
    }
  }

  #lose(reason: string): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    if (this.#idle !== null) clearTimeout(this.#idle);
    this.#onEnd();
    const text = `the body could not be read: ${reason}`;
    this.#calls.close(() => new HttpProblem(503, text));
  }
}

/**
 * Maximum number of workers. With two, one very large body does not delay every other client's
 * body.
 */
const THREADS_MAX = 2;
/**
 * Idle time after which a worker is terminated. Starting a worker takes about 50 ms and its code is
 * not yet optimized, so a client that sends a body every few seconds should reuse it.
 */
const IDLE_MS = 10_000;
