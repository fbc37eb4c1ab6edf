/**
 * The reader's side of the change stream (the database's feed of row changes): an async iterator
 * over the events on a port. It grants the store worker more flow control credit as batches of rows
 * are consumed.
 */
import type { MessagePort } from "node:worker_threads";
import type { ChangeStreamEvent } from "../../types.ts";
import { storeError } from "../errors.ts";

/**
 * Returns an iterator over the events that arrive on `port`. Only one `next` call may be pending at
 * a time.
 *
 * `subscribed` settles when the worker has handled the subscription, and a rejection fails the
 * iteration. `credit` is the maximum number of batches in flight, and must match the value passed
 * to `subscribe`.
 */
export function readChangeStream(
  port: MessagePort,
  subscribed: Promise<unknown>,
  credit: number,
): AsyncIterableIterator<ChangeStreamEvent> {
  const reader = new ChangeStreamReader(port, Math.ceil(credit / 2));
  subscribed.catch((error: unknown) => reader.fail(error));
  return reader;
}

interface Waiting {
  readonly resolve: (result: IteratorResult<ChangeStreamEvent>) => void;
  readonly reject: (error: unknown) => void;
}

class ChangeStreamReader implements AsyncIterableIterator<ChangeStreamEvent> {
  readonly #port: MessagePort;
  /**
   * Events not consumed yet. Bounded by the granted flow control credit plus the few events that
   * need no credit.
   */
  readonly #arrived: ChangeStreamEvent[] = [];
  #waiting: Waiting | null = null;
  #isDone = false;
  #error: unknown = null;
  /**
   * Number of batches to consume before granting flow control credit. Grants are batched because
   * each one wakes the store thread.
   */
  readonly #grantSize: number;
  /** Number of batches consumed since the last grant of flow control credit. */
  #taken = 0;

  constructor(port: MessagePort, grantSize: number) {
    this.#port = port;
    this.#grantSize = grantSize;
    port.on("message", (event: ChangeStreamEvent) => this.#onEvent(event));
    port.on("close", () =>
      this.fail(storeError("STORE_CLOSED", "the store closed the change stream")),
    );
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  next(): Promise<IteratorResult<ChangeStreamEvent>> {
    const event = this.#arrived.shift();
    if (event !== undefined) return Promise.resolve(this.#take(event));
    if (this.#error !== null) return Promise.reject(this.#error);
    if (this.#isDone) return Promise.resolve(DONE);
    return new Promise((resolve, reject) => {
      this.#waiting = { resolve, reject };
    });
  }

  return(): Promise<IteratorResult<ChangeStreamEvent>> {
    this.#isDone = true;
    this.#arrived.length = 0;
    this.#port.close();
    this.#waiting?.resolve(DONE);
    this.#waiting = null;
    return Promise.resolve(DONE);
  }

  /** Fails the iteration with an error once the buffered events have been consumed. */
  fail(error: unknown): void {
    if (this.#isDone || this.#error !== null) return;
    this.#error = error;
    this.#waiting?.reject(error);
    this.#waiting = null;
  }

  #onEvent(event: ChangeStreamEvent): void {
    const waiting = this.#waiting;
    this.#waiting = null;
    if (waiting === null) this.#arrived.push(event);
    else waiting.resolve(this.#take(event));
  }

  #take(event: ChangeStreamEvent): IteratorResult<ChangeStreamEvent> {
    if (event.kind === "rows" && !this.#isDone && ++this.#taken >= this.#grantSize) {
      this.#port.postMessage(this.#taken);
      this.#taken = 0;
    }
    return { done: false, value: event };
  }
}

const DONE: IteratorResult<ChangeStreamEvent> = { done: true, value: undefined };
