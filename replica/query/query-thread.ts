/**
 * Runs read-only queries on dedicated threads, so that they never block the replica or the store.
 *
 * Normally one thread serves all queries, a page at a time. If it is unresponsive because SQLite is
 * slow to find a row, new queries go to another thread, up to `THREADS_MAX`. A query that exceeds
 * its timeout is interrupted. SQLite cannot interrupt a single long function call, such as `instr`
 * on long strings. The thread is then abandoned, and its other queries fail with `QUERY_LOST`.
 *
 * An abandoned thread exits only when SQLite returns. Until then it uses a CPU core, counts toward
 * `THREADS_MAX` and blocks `process.exit`. The process must therefore be able to kill itself.
 */
import { IdleTimeout } from "#base/idle-timeout.ts";
import { withinLimit } from "#base/time-limit.ts";
import type { Statement } from "../types.ts";
import type { MaybeSerialized } from "../driver/serialized-value.ts";
import { storeError } from "../store/errors.ts";
import { queryError } from "./errors.ts";
import { QueryWorkerHandle } from "./query-worker-handle.ts";
import { nextQueryId, type QueryPage } from "./query-messages.ts";
import { RunningQuery } from "./running-query.ts";

export interface QueryThreadOptions {
  /** Path of the store's database file, which must exist. */
  readonly databasePath: string;
  /**
   * Path of the cr-sqlite extension. It is loaded only for queries that use `crsql_changes` or
   * similar.
   */
  readonly extensionPath: string;
  /** Path of the SQLite extension that enforces SQL deadlines. */
  readonly deadlinePath: string;
  /** A query is aborted if its rows are not read for this long. Defaults to 30 s. */
  readonly idleMs?: number;
  /** Maximum query timeout, also used when the requested timeout is 0. Defaults to 10 minutes. */
  readonly timeoutMaxMs?: number;
  /** Time after a query's deadline at which its thread is abandoned. Defaults to 1 s. */
  readonly marginMs?: number;
  /** A thread that is unresponsive for this long gets no new queries. Defaults to 100 ms. */
  readonly silenceMs?: number;
  /** Decides when the last thread exits. */
  readonly threadTimeout?: IdleTimeout;
}

/** A query's column names and an iterator that fetches pages on demand. See `ApiBackend.query`. */
export interface QueryResult<Page = QueryPage> {
  readonly columns: readonly string[];
  readonly pages: AsyncIterableIterator<Page>;
}

interface QueryStats {
  readonly open: number;
  readonly threads: number;
  /** Abandoned threads that have not exited yet. */
  readonly stuckThreads: number;
  readonly started: number;
  /** Queries that timed out. */
  readonly timeouts: number;
  /** Threads abandoned since startup. */
  readonly abandoned: number;
}

export class QueryThread {
  readonly #options: Required<QueryThreadOptions>;
  readonly #workers = new Set<QueryWorkerHandle>();
  #idleTimer: NodeJS.Timeout | undefined;
  #stuck = 0;
  #open = 0;
  #started = 0;
  #timeouts = 0;
  #abandoned = 0;
  #lastId = 0;
  #isClosed = false;

  private constructor(options: QueryThreadOptions) {
    this.#options = {
      idleMs: IDLE_MS,
      timeoutMaxMs: TIMEOUT_MAX_MS,
      marginMs: MARGIN_MS,
      silenceMs: SILENCE_MS,
      threadTimeout: new IdleTimeout(),
      ...options,
    };
  }

  /**
   * Creates an instance that starts its first thread on the first query. That query waits for the
   * thread, and fails with `QUERY_LOST` if the database cannot be opened.
   */
  static create(options: QueryThreadOptions): QueryThread {
    return new QueryThread(options);
  }

  /**
   * Starts the first thread immediately. Rejects with a store error if the database cannot be
   * opened.
   */
  static async start(options: QueryThreadOptions): Promise<QueryThread> {
    const thread = new QueryThread(options);
    await thread.#startWorker().ready;
    return thread;
  }

  get stats(): QueryStats {
    return {
      open: this.#open,
      threads: this.#workers.size,
      stuckThreads: this.#stuck,
      started: this.#started,
      timeouts: this.#timeouts,
      abandoned: this.#abandoned,
    };
  }

  /**
   * Starts a query. `timeoutMs` covers the time until the last row, including time spent waiting
   * for the client. 0 selects the maximum.
   *
   * Rejects with `STORE_SQL`, `QUERY_PARAMETERS` or `QUERY_EMPTY` for an invalid statement, or with
   * `QUERY_BUSY`. Both starting and iterating can fail with `STORE_TIMEOUT`, `QUERY_SLOW_CLIENT` or
   * `QUERY_LOST`. Iterating fails with `STORE_SQL` if a row cannot be computed.
   */
  query(statement: MaybeSerialized<Statement>, timeoutMs: number): Promise<QueryResult> {
    return this.#start<QueryPage>(statement, { timeoutMs, isPrinted: false });
  }

  /** Like `query`, but the query thread serializes the rows as HTTP API lines. */
  queryLines(
    statement: MaybeSerialized<Statement>,
    timeoutMs: number,
  ): Promise<QueryResult<Uint8Array>> {
    return this.#start<Uint8Array>(statement, { timeoutMs, isPrinted: true });
  }

  /** Fails running queries and terminates the threads. Waits at most 2 s for them to exit. */
  async close(): Promise<void> {
    this.#isClosed = true;
    const workers = [...this.#workers];
    for (const worker of workers) this.#abandon(worker, "the store is closed");
    clearTimeout(this.#idleTimer);
    await withinLimit(Promise.all(workers.map((worker) => worker.exited)), CLOSE_LIMIT_MS, null);
  }

  async #start<Page extends QueryPage | Uint8Array>(
    statement: MaybeSerialized<Statement>,
    { timeoutMs, isPrinted }: { readonly timeoutMs: number; readonly isPrinted: boolean },
  ): Promise<QueryResult<Page>> {
    if (this.#isClosed) throw storeError("STORE_CLOSED", "the store is closed");
    if (this.#open >= OPEN_MAX)
      throw queryError(
        "QUERY_BUSY",
        `the limit of ${OPEN_MAX} concurrent queries has been reached`,
      );
    const worker = this.#pickWorker();
    const { timeoutMaxMs, marginMs } = this.#options;
    const limitMs = Math.min(timeoutMs === 0 ? timeoutMaxMs : timeoutMs, timeoutMaxMs);
    const id = (this.#lastId = nextQueryId(this.#lastId));
    this.#open += 1;
    this.#started += 1;
    const query = new RunningQuery<Page>({
      id,
      worker,
      timeoutMs: limitMs,
      marginMs,
      onStuck: () =>
        this.#abandon(
          worker,
          `the query thread was restarted because another query was stuck after ${limitMs} ms`,
        ),
      onEnd: (error) => {
        this.#open -= 1;
        if (error?.code === "STORE_TIMEOUT") this.#timeouts += 1;
        this.#retireIfIdle(worker);
      },
    });
    const started = query.started();
    worker.open({ kind: "open", id, statement, timeoutMs: limitMs, isPrinted }, query);
    return { columns: await started, pages: query };
  }

  #pickWorker(): QueryWorkerHandle {
    const nowMs = performance.now();
    const workers = [...this.#workers].filter((worker) => !worker.isClosed);
    const ready = workers.filter((worker) => worker.silenceMs(nowMs) < this.#options.silenceMs);
    const best = leastLoaded(ready);
    if (best !== null) return best;
    if (this.#workers.size + this.#stuck < THREADS_MAX) return this.#startWorker();
    const any = leastLoaded(workers);
    if (any !== null) return any;
    throw queryError("QUERY_BUSY", `all ${THREADS_MAX} query threads are stuck in other queries`);
  }

  #startWorker(): QueryWorkerHandle {
    const { databasePath, extensionPath, deadlinePath, idleMs } = this.#options;
    const worker = new QueryWorkerHandle({ databasePath, extensionPath, deadlinePath, idleMs });
    this.#options.threadTimeout.recordStart(performance.now());
    this.#workers.add(worker);
    void worker.exited.then(() => this.#workers.delete(worker));
    return worker;
  }

  #abandon(worker: QueryWorkerHandle, reason: string): void {
    if (!this.#workers.delete(worker)) return;
    this.#abandoned += 1;
    this.#stuck += 1;
    void worker.exited.then(() => (this.#stuck -= 1));
    worker.abandon(reason);
  }

  /** Terminates an idle thread. The only thread first waits for further queries. */
  #retireIfIdle(worker: QueryWorkerHandle): void {
    if (this.#workers.size > 1) this.#retire(worker);
    clearTimeout(this.#idleTimer);
    this.#idleTimer = setTimeout(() => {
      for (const one of this.#workers) this.#retire(one);
      if (this.#workers.size === 0) this.#options.threadTimeout.recordExpiry(performance.now());
    }, this.#options.threadTimeout.currentMs).unref();
  }

  #retire(worker: QueryWorkerHandle): void {
    if (worker.size > 0 || worker.steppingId !== 0 || worker.isClosed) return;
    this.#workers.delete(worker);
    worker.abandon("idle");
  }
}

function leastLoaded(workers: readonly QueryWorkerHandle[]): QueryWorkerHandle | null {
  let best: QueryWorkerHandle | null = null;
  for (const worker of workers) if (best === null || worker.size < best.size) best = worker;
  return best;
}

/** Maximum number of open queries. The API's own concurrency limit is lower. */
const OPEN_MAX = 256;
/** Maximum number of threads, including abandoned ones that have not exited. */
const THREADS_MAX = 4;
const IDLE_MS = 30_000;
/**
 * An open query prevents WAL truncation. At 1 MB/s of changes, this limit allows 600 MB of growth.
 */
const TIMEOUT_MAX_MS = 600_000;
const MARGIN_MS = 1_000;
/**
 * Default time after which an unresponsive thread gets no new queries. It is much longer than
 * reading a page (5 ms), but too short for a person to notice.
 */
const SILENCE_MS = 100;
const CLOSE_LIMIT_MS = 2_000;
