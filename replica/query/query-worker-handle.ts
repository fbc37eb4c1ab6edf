/**
 * The owner's handle to one query thread. It routes messages to queries and tracks the thread's
 * exit.
 */
import { Worker } from "node:worker_threads";
import type { PatinaError } from "#base/errors.ts";
import { errorText } from "#base/errors.ts";
import { buffersOf } from "../driver/serialized-value.ts";
import { recordToError } from "../store/errors.ts";
import { queryError } from "./errors.ts";
import type { QueryEvent, QueryRequest, QueryWorkerOptions } from "./query-messages.ts";

/** Receives the worker's events for one query. */
export interface QueryListener {
  columns(columns: readonly string[]): void;
  page(event: Extract<QueryEvent, { kind: "page" }>): void;
  /** Final event. The query failed and was closed, or the thread exited. */
  failed(error: PatinaError): void;
}

export class QueryWorkerHandle {
  readonly #worker: Worker;
  readonly #stepping = new Int32Array(new SharedArrayBuffer(4));
  readonly #listenerById = new Map<number, QueryListener>();
  /** IDs of the queries that are waiting for a response from the thread. */
  readonly #unanswered = new Set<number>();
  #lastResponseMs = performance.now();
  #hasStarted = false;
  #isClosed = false;
  /** Resolves when the database is open, and rejects if it cannot be opened. */
  readonly ready: Promise<void>;
  /** Resolves when the thread exits. A thread stuck in SQLite may exit late or never. */
  readonly exited: Promise<void>;

  constructor(options: Omit<QueryWorkerOptions, "stepping">) {
    const workerData: QueryWorkerOptions = { ...options, stepping: this.#stepping };
    this.#worker = new Worker(new URL("./query-worker.ts", import.meta.url), {
      name: "query",
      workerData,
    });
    this.#worker.unref();
    this.ready = new Promise((resolve, reject) => {
      this.#worker.once("message", (event: QueryEvent) =>
        event.kind === "broken" ? reject(recordToError(event.error)) : resolve(),
      );
      this.#worker.once("exit", () => reject(queryError("QUERY_LOST", "the query thread exited")));
    });
    // Avoid an unhandled rejection. The caller awaits `ready` or gets the error through a query.
    this.ready.catch(() => undefined);
    this.exited = new Promise((resolve) => this.#worker.once("exit", () => resolve()));
    this.#worker.on("message", (event: QueryEvent) => this.#onEvent(event));
    this.#worker.on("error", (thrown) =>
      this.#lose(`the query thread failed: ${errorText(thrown)}`),
    );
    this.#worker.on("exit", () => this.#lose("the query thread exited"));
  }

  /** Number of open queries on this thread. */
  get size(): number {
    return this.#listenerById.size;
  }

  /** Whether the thread has exited or been abandoned, and accepts no more queries. */
  get isClosed(): boolean {
    return this.#isClosed;
  }

  /** ID of the query that SQLite is currently executing, or 0 if there is none. */
  get steppingId(): number {
    return Atomics.load(this.#stepping, 0);
  }

  /** Returns how long the thread has been unresponsive with requests pending, or 0 if none are. */
  silenceMs(nowMs: number): number {
    // Another thread would not start any sooner.
    if (!this.#hasStarted) return 0;
    return this.#unanswered.size === 0 ? 0 : nowMs - this.#lastResponseMs;
  }

  /** Opens a query on the thread and registers its listener. Must precede its other requests. */
  open(request: Extract<QueryRequest, { kind: "open" }>, listener: QueryListener): void {
    this.#listenerById.set(request.id, listener);
    this.#ask(request);
  }

  requestPage(id: number): void {
    this.#ask({ kind: "page", id });
  }

  /** Closes a query and removes its listener. The thread first finishes the row it is computing. */
  close(id: number): void {
    if (this.#listenerById.delete(id)) this.#post({ kind: "close", id });
  }

  /** Abandons the thread and fails its queries with `reason`. It exits once SQLite returns. */
  abandon(reason: string): void {
    this.#lose(reason);
    // Callers wait for the exit through `exited`.
    void this.#worker.terminate();
  }

  #ask(request: QueryRequest): void {
    if (this.#unanswered.size === 0) this.#lastResponseMs = performance.now();
    this.#unanswered.add(request.id);
    this.#post(request);
  }

  #post(request: QueryRequest): void {
    if (this.#isClosed) return;
    this.#worker.postMessage(request, request.kind === "open" ? buffersOf(request.statement) : []);
  }

  #onEvent(event: QueryEvent): void {
    this.#lastResponseMs = performance.now();
    this.#hasStarted = true;
    if (event.kind === "ready") return;
    if (event.kind === "broken") return this.#lose(event.error.message);
    this.#unanswered.delete(event.id);
    const listener = this.#listenerById.get(event.id);
    if (event.kind === "columns") return listener?.columns(event.columns);
    if (event.kind === "failed" || event.isLast) this.#listenerById.delete(event.id);
    if (event.kind === "failed") listener?.failed(recordToError(event.error));
    else listener?.page(event);
  }

  #lose(reason: string): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    const listeners = [...this.#listenerById.values()];
    this.#listenerById.clear();
    for (const listener of listeners) listener.failed(queryError("QUERY_LOST", reason));
  }
}
