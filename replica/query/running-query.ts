/**
 * The owner's side of a running query: its columns, then pages on demand until the timeout.
 *
 * The query thread enforces the deadline. A backup timer here fires slightly later, in case the
 * thread is stuck in SQLite.
 */
import type { PatinaError } from "#base/errors.ts";
import { queryTimeout } from "./errors.ts";
import type { QueryEvent, QueryPage } from "./query-messages.ts";
import type { QueryListener, QueryWorkerHandle } from "./query-worker-handle.ts";

interface RunningQueryOptions {
  readonly id: number;
  readonly worker: QueryWorkerHandle;
  readonly timeoutMs: number;
  /** How long after the deadline the thread may still respond before it is abandoned. */
  readonly marginMs: number;
  /**
   * Called if SQLite is still executing this query after the deadline and the margin have passed.
   */
  readonly onStuck: () => void;
  /** Called once when the query finishes, with its error or null. */
  readonly onEnd: (error: PatinaError | null) => void;
}

interface Waiter<Value> {
  readonly resolve: (value: Value) => void;
  readonly reject: (error: PatinaError) => void;
}

/**
 * A running query. Iterate it at most once, and call `return` to stop early. Pages hold rows, or
 * lines if the query was opened with `isPrinted`.
 */
export class RunningQuery<Page extends QueryPage | Uint8Array>
  implements QueryListener, AsyncIterableIterator<Page>
{
  readonly #options: RunningQueryOptions;
  readonly #deadline: NodeJS.Timeout;
  #columns: Waiter<readonly string[]> | null = null;
  #waiter: Waiter<IteratorResult<Page, undefined>> | null = null;
  #failure: PatinaError | null = null;
  #isClosed = false;

  constructor(options: RunningQueryOptions) {
    this.#options = options;
    this.#deadline = setTimeout(() => {
      // Handle pending messages before blaming the query thread, because this thread's own event
      // loop may have caused the delay.
      setImmediate(() => this.#onLate());
    }, options.timeoutMs + options.marginMs);
    this.#deadline.unref();
  }

  /** Resolves with the columns, or rejects for an invalid statement. Call it once, right away. */
  started(): Promise<readonly string[]> {
    return new Promise((resolve, reject) => {
      this.#columns = { resolve, reject };
    });
  }

  /** Returns the next page. Calls must not overlap. */
  next(): Promise<IteratorResult<Page, undefined>> {
    if (this.#failure !== null) {
      const failure = this.#failure;
      this.#failure = null;
      return Promise.reject(failure);
    }
    if (this.#isClosed) return Promise.resolve(DONE);
    return new Promise((resolve, reject) => {
      this.#waiter = { resolve, reject };
      this.#options.worker.requestPage(this.#options.id);
    });
  }

  /** Closes the query. A pending `next` resolves as done. */
  return(): Promise<IteratorResult<Page, undefined>> {
    this.#failure = null;
    if (!this.#isClosed) {
      const { worker, id } = this.#options;
      worker.close(id);
      // Keep the backup timer while SQLite is executing this query. Nothing else would detect a
      // hang.
      this.#finish(null, { keepDeadline: worker.steppingId === id });
    }
    this.#settle((waiter) => waiter.resolve(DONE));
    return Promise.resolve(DONE);
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  columns(columns: readonly string[]): void {
    this.#columns?.resolve(columns);
    this.#columns = null;
  }

  page({ page, isLast }: Extract<QueryEvent, { kind: "page" }>): void {
    if (isLast) this.#finish(null, { keepDeadline: false });
    const isEmptyEnd = isLast && page.length === 0;
    // The thread sends pages in the format that was requested.
    const value = page as Page;
    this.#settle((waiter) => waiter.resolve(isEmptyEnd ? DONE : { done: false, value }));
  }

  failed(error: PatinaError): void {
    if (this.#isClosed) return;
    this.#finish(error, { keepDeadline: false });
    const waiter = this.#columns ?? this.#waiter;
    this.#columns = null;
    this.#waiter = null;
    if (waiter === null) this.#failure = error;
    else waiter.reject(error);
  }

  #onLate(): void {
    const { worker, id, timeoutMs } = this.#options;
    const isStuck = worker.steppingId === id;
    if (!this.#isClosed) {
      worker.close(id);
      this.failed(queryTimeout(timeoutMs));
    }
    if (isStuck) this.#options.onStuck();
  }

  #settle(how: (waiter: Waiter<IteratorResult<Page, undefined>>) => void): void {
    const waiter = this.#waiter;
    this.#waiter = null;
    if (waiter !== null) how(waiter);
  }

  #finish(error: PatinaError | null, { keepDeadline }: { keepDeadline: boolean }): void {
    this.#isClosed = true;
    if (!keepDeadline) clearTimeout(this.#deadline);
    this.#options.onEnd(error);
  }
}

const DONE: IteratorReturnResult<undefined> = { done: true, value: undefined };
