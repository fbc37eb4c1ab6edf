/**
 * Entry point of a query thread. It reads the store's database on its own connections, so queries
 * never delay writes or the replica.
 *
 * Each request reads one page, so queries are interleaved. A client that stops reading holds only a
 * snapshot, until its timeout. SQLite is interrupted at the deadline. If it cannot be interrupted
 * because of one long function call, the owner reads `stepping` to identify the query and replaces
 * the thread.
 */
import { parentPort, workerData } from "node:worker_threads";
import { assert } from "#base/errors.ts";
import { failure, success, type Result } from "#base/result.ts";
import type { SqlValue, Statement } from "../types.ts";
import { printCells } from "../api/body/api-json.ts";
import { deserializeValue } from "../driver/serialized-value.ts";
import { errorToRecord, toStoreError } from "../store/errors.ts";
import { isInterrupt } from "../store/sql/sql-deadline.ts";
import { tokenize } from "../store/sql/sql-text.ts";
import { queryError, queryTimeout } from "./errors.ts";
import { bindArguments, bindParameters } from "./parameters.ts";
import type { QueryEvent, QueryRequest, QueryWorkerOptions } from "./query-messages.ts";
import { needsExtension, prepareRead, ReadConnections } from "./read-connections.ts";
import type { ReadConnection } from "./read-connections.ts";

interface OpenQuery {
  readonly connection: ReadConnection;
  rows: Iterator<SqlValue[]>;
  /** Number of rows sent as lines so far, or null if rows are sent as values. */
  printed: number | null;
  readonly timeoutMs: number;
  /** The deadline on this thread's monotonic clock. */
  readonly deadlineMs: number;
  /** Aborts the query if no page is requested in time. */
  timer: NodeJS.Timeout;
}

/** Sends an event and transfers the given buffers. */
type SendEvent = (event: QueryEvent, buffers?: ArrayBuffer[]) => void;

class OpenQueries {
  readonly #options: QueryWorkerOptions;
  readonly #connections: ReadConnections;
  readonly #queryById = new Map<number, OpenQuery>();
  readonly #send: SendEvent;

  constructor(options: QueryWorkerOptions, send: SendEvent) {
    this.#options = options;
    this.#send = send;
    this.#connections = new ReadConnections(options.databasePath, options);
    this.#connections.release(this.#connections.take(false));
  }

  handle(request: QueryRequest): void {
    switch (request.kind) {
      case "open":
        return this.#open(request);
      case "page":
        return this.#sendPage(request.id);
      case "close":
        return this.#close(request.id);
    }
  }

  #open(request: Extract<QueryRequest, { kind: "open" }>): void {
    const { id, timeoutMs } = request;
    const statement = deserializeValue<Statement>(request.statement);
    const bound = bindParameters(statement);
    const tokens = tokenize(statement.sql);
    let connection: ReadConnection | null = null;
    try {
      if (tokens.every((token) => token.kind === "semicolon")) {
        throw queryError("QUERY_EMPTY", "the SQL contains no statement");
      }
      connection = this.#connections.take(needsExtension(tokens));
      const prepared = prepareRead(connection, statement.sql, tokens);
      if (!bound.ok) throw queryError("QUERY_PARAMETERS", bound.error);
      const columns = prepared.columns().map((column) => column.name);
      const rows = prepared.raw().iterate(...bindArguments(bound.value)) as Iterator<SqlValue[]>;
      connection.deadline.start(timeoutMs);
      const deadlineMs = performance.now() + timeoutMs;
      const timer = this.#startTimer(id, { timeoutMs, deadlineMs });
      const printed = request.isPrinted ? 0 : null;
      this.#queryById.set(id, { connection, rows, printed, timeoutMs, deadlineMs, timer });
      this.#send({ kind: "columns", id, columns });
    } catch (thrown) {
      if (connection !== null) this.#connections.release(connection);
      this.#send({ kind: "failed", id, error: errorToRecord(bindingError(thrown)) });
    }
  }

  #sendPage(id: number): void {
    const query = this.#queryById.get(id);
    // The query was aborted while this request was in transit, and the failure was already sent.
    if (query === undefined) return;
    clearTimeout(query.timer);
    const page = this.#read(id, query);
    if (!page.ok) return this.#fail(id, page.error);
    const { rows, isLast } = page.value;
    if (isLast) {
      this.#close(id);
    } else {
      query.timer = this.#startTimer(id, query);
    }
    if (query.printed === null) return this.#send({ kind: "page", id, page: rows, isLast });
    let lines = "";
    for (const row of rows) lines += `{"row":[${++query.printed},${printCells(row)}]}\n`;
    const bytes = new TextEncoder().encode(lines);
    this.#send({ kind: "page", id, page: bytes, isLast }, [bytes.buffer]);
  }

  #read(id: number, query: OpenQuery): Result<{ rows: SqlValue[][]; isLast: boolean }, unknown> {
    const rows: SqlValue[][] = [];
    const untilMs = performance.now() + PAGE_MS;
    Atomics.store(this.#options.stepping, 0, id);
    try {
      for (let bytes = 0; bytes < PAGE_BYTES && rows.length < PAGE_ROWS;) {
        const next = query.rows.next();
        if (next.done === true) return success({ rows, isLast: true });
        bytes += sizeOf(next.value);
        rows.push(next.value);
        const nowMs = performance.now();
        if (nowMs >= query.deadlineMs) return failure(queryTimeout(query.timeoutMs));
        if (nowMs >= untilMs) break;
      }
      return success({ rows, isLast: false });
    } catch (thrown) {
      // Also check the clock, because cr-sqlite's virtual table reports interrupts as another
      // error.
      const isLate = isInterrupt(thrown) || performance.now() >= query.deadlineMs;
      const reason = isLate ? queryTimeout(query.timeoutMs) : thrown;
      // Send the rows that precede the error, and report the error with the next page.
      if (rows.length === 0) return failure(reason);
      query.rows = failing(reason);
      return success({ rows, isLast: false });
    } finally {
      Atomics.store(this.#options.stepping, 0, 0);
    }
  }

  /**
   * Starts a timer that aborts the query at its deadline or the idle timeout, whichever is first.
   */
  #startTimer(id: number, query: Pick<OpenQuery, "timeoutMs" | "deadlineMs">): NodeJS.Timeout {
    const { idleMs } = this.#options;
    const leftMs = Math.max(1, query.deadlineMs - performance.now());
    const reason = () =>
      leftMs <= idleMs
        ? queryTimeout(query.timeoutMs)
        : queryError("QUERY_SLOW_CLIENT", `the client read no rows for ${idleMs} ms`);
    return setTimeout(() => this.#fail(id, reason()), Math.min(idleMs, leftMs));
  }

  #fail(id: number, thrown: unknown): void {
    this.#close(id);
    this.#send({ kind: "failed", id, error: errorToRecord(toStoreError(thrown, "STORE_SQL")) });
  }

  #close(id: number): void {
    const query = this.#queryById.get(id);
    if (query === undefined) return;
    this.#queryById.delete(id);
    clearTimeout(query.timer);
    // Finish the statement, because an open one prevents WAL truncation.
    query.rows.return?.();
    query.connection.deadline.lift();
    this.#connections.release(query.connection);
  }
}

/** Maps better-sqlite3's binding errors to `QUERY_PARAMETERS`. Our own checks catch most first. */
function bindingError(thrown: unknown): unknown {
  return thrown instanceof RangeError || thrown instanceof TypeError
    ? queryError("QUERY_PARAMETERS", thrown.message)
    : thrown;
}

function failing(thrown: unknown): Iterator<SqlValue[]> {
  return {
    next: () => {
      throw thrown;
    },
  };
}

/** Estimates a row's size in bytes: its strings and blobs plus a fixed overhead per value. */
function sizeOf(row: readonly SqlValue[]): number {
  let bytes = 0;
  for (const value of row) {
    const isLong = typeof value === "string" || value instanceof Uint8Array;
    bytes += isLong ? value.length + CELL_BYTES : CELL_BYTES;
  }
  return bytes;
}

function start(): void {
  assert(parentPort !== null, "query-worker.ts must run in a worker thread");
  const port = parentPort;
  const send: SendEvent = (event, buffers = []) => port.postMessage(event, buffers);
  try {
    const queries = new OpenQueries(workerData as QueryWorkerOptions, send);
    port.on("message", (request: QueryRequest) => queries.handle(request));
    send({ kind: "ready" });
  } catch (thrown) {
    send({ kind: "broken", error: errorToRecord(toStoreError(thrown, "STORE_CORRUPT")) });
  }
}

/**
 * Page limits. A page is large enough to justify a message and small enough not to delay other
 * queries.
 */
const PAGE_ROWS = 512;
const PAGE_BYTES = 256 * 1024;
const PAGE_MS = 5;
const CELL_BYTES = 16;

start();
