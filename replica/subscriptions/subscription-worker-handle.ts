/**
 * The owner's handle to one subscription thread. It feeds the thread's output to streams and tracks
 * the thread's exit.
 */
import { Worker } from "node:worker_threads";
import { CallChannel } from "#base/call-channel.ts";
import { errorText } from "#base/errors.ts";
import type { PatinaError } from "#base/errors.ts";
import { withinLimit } from "#base/time-limit.ts";
import { buffersOf } from "../driver/serialized-value.ts";
import { recordToError } from "../store/errors.ts";
import { subscriptionError } from "./errors.ts";
import { ReaderStream } from "./reader-stream.ts";
import {
  type QueryTarget,
  type SubscriptionEvent,
  type SubscriptionFilter,
  type SubscriptionRequest,
  type SubscriptionView,
  type SubscriptionWorkerOptions,
} from "./subscription-messages.ts";

interface SubscriptionWorkerHandleOptions extends SubscriptionWorkerOptions {
  /** Receives messages for the operator's log. */
  readonly onNotice: (text: string) => void;
  /** Called with the SQL of each subscription that an earlier run stored. */
  readonly onKept: (sql: string) => void;
}

/**
 * A stream of lines with backpressure. `texts` yields chunks of complete lines with their line
 * feeds, as UTF-8 bytes if they are long. To stop early, call `return`, as leaving a `for await`
 * loop does. Iterating can throw `SUBSCRIPTION_LOST`.
 */
export interface LineStream {
  readonly queryId: string;
  /** Hash of the query's SQL, or null for an update stream. */
  readonly queryHash: string | null;
  readonly texts: AsyncIterableIterator<string | Uint8Array>;
}

export class SubscriptionWorkerHandle {
  readonly #worker: Worker;
  readonly #streamById = new Map<number, ReaderStream>();
  /** Requests to open a stream. The ID of the call becomes the ID of the stream's reader. */
  readonly #openCalls = new CallChannel<QueryTarget, LineStream>({
    send: (readerId, target) => {
      const buffers = target.kind === "query" ? buffersOf(target.sql) : [];
      this.#post({ kind: "open", readerId, target }, buffers);
    },
  });
  readonly #viewCalls = new CallChannel<SubscriptionFilter, readonly SubscriptionView[]>({
    send: (callId, filter) => this.#post({ kind: "view", callId, filter }),
  });
  readonly #exited: Promise<void>;
  readonly #onNotice: (text: string) => void;
  readonly #credit: number;
  #isClosing = false;
  #isClosed = false;

  private constructor(
    worker: Worker,
    { onNotice, limits }: Pick<SubscriptionWorkerHandleOptions, "onNotice" | "limits">,
  ) {
    this.#worker = worker;
    this.#onNotice = onNotice;
    this.#credit = limits.creditMax;
    this.#exited = new Promise((resolve) => worker.once("exit", () => resolve()));
    worker.on("message", (event: SubscriptionEvent) => this.#onEvent(event));
    worker.on("error", (thrown) => {
      onNotice(`the subscription thread failed: ${errorText(thrown)}`);
      this.#lose();
    });
    worker.on("exit", () => this.#lose());
  }

  /** Starts the thread. Rejects with a store error if the database cannot be read. */
  static async start(options: SubscriptionWorkerHandleOptions): Promise<SubscriptionWorkerHandle> {
    const { onNotice, onKept, ...workerData } = options;
    const { commits, limits } = workerData;
    const worker = new Worker(new URL("./subscription-worker.ts", import.meta.url), {
      name: "subscriptions",
      workerData,
      transferList: [commits.port],
      execArgv: [],
    });
    worker.unref();
    const thread = new SubscriptionWorkerHandle(worker, { onNotice, limits });
    await new Promise<void>((resolve, reject) => {
      worker.once("error", reject);
      worker.once("exit", () => reject(lost()));
      worker.on("message", (event: SubscriptionEvent) => {
        if (event.kind === "broken") reject(recordToError(event.error));
        if (event.kind !== "ready") return;
        for (const sql of event.kept) onKept(sql);
        resolve();
      });
    });
    return thread;
  }

  /** Whether the thread has exited or been closed, and accepts no more streams. */
  get isClosed(): boolean {
    return this.#isClosed;
  }

  /** Number of streams that are open or being opened. */
  get streamCount(): number {
    return this.#streamById.size + this.#openCalls.pendingCount;
  }

  /**
   * Opens a stream. Rejects with `SUBSCRIPTION_QUERY`, `SUBSCRIPTION_FROM`, `SUBSCRIPTION_UNKNOWN`,
   * `SUBSCRIPTION_BUSY`, `SUBSCRIPTION_LOST`, `STORE_SQL` or `STORE_TIMEOUT`.
   */
  open(target: QueryTarget): Promise<LineStream> {
    return this.#openCalls.call(target);
  }

  /** Returns subscription details, like `Subscriptions.views`. Rejects with `SUBSCRIPTION_LOST`. */
  views(filter: SubscriptionFilter): Promise<readonly SubscriptionView[]> {
    return this.#viewCalls.call(filter);
  }

  /** Fails every stream with `SUBSCRIPTION_LOST`, saves the subscriptions, and stops the thread. */
  async close(): Promise<void> {
    this.#isClosing = true;
    this.#post({ kind: "close" });
    await withinLimit(this.#exited, CLOSE_LIMIT_MS, null);
    this.#lose();
    // Do not wait for the exit, because the thread may be in the middle of a query.
    void this.#worker.terminate();
  }

  #post(request: SubscriptionRequest, buffers: ArrayBuffer[] = []): void {
    if (!this.#isClosed) this.#worker.postMessage(request, buffers);
  }

  #onEvent(event: SubscriptionEvent): void {
    switch (event.kind) {
      case "ready":
      case "broken":
        return;
      case "notice":
        return this.#onNotice(event.text);
      case "views":
        return void this.#viewCalls.resolve(event.callId, event.views);
      case "opened":
        return this.#onOpened(event);
      case "refused":
        return void this.#openCalls.reject(event.readerId, recordToError(event.error));
      case "chunk":
        return this.#streamById.get(event.readerId)?.push(event.text, event.size);
      case "end":
        this.#streamById.get(event.readerId)?.finish(this.#isClosing ? lost() : null);
        return void this.#streamById.delete(event.readerId);
    }
  }

  #onOpened(event: Extract<SubscriptionEvent, { kind: "opened" }>): void {
    const { readerId, queryId, queryHash } = event;
    const texts = new ReaderStream({
      credit: this.#credit,
      onConsumed: (size) => this.#post({ kind: "credit", readerId, size }),
      onLeave: () => this.#post({ kind: "leave", readerId }),
    });
    this.#streamById.set(readerId, texts);
    this.#openCalls.resolve(readerId, { queryId, queryHash, texts });
  }

  #lose(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#openCalls.close(lost);
    this.#viewCalls.close(lost);
    for (const stream of this.#streamById.values()) stream.finish(lost());
    this.#streamById.clear();
  }
}

function lost(): PatinaError {
  return subscriptionError("SUBSCRIPTION_LOST", "the subscription thread exited");
}

const CLOSE_LIMIT_MS = 2_000;
