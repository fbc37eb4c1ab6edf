/**
 * Entry point of a subscription thread. It reads the store's database on its own connection, so
 * neither the store nor the replica waits for a query or a reader.
 *
 * Commits are processed in passes called turns. A turn runs immediately if the thread was idle, and
 * otherwise `TURN_MS` after the previous one. A single change is thus sent within 1 to 2 ms, and a
 * flood of commits costs at most 200 turns per second.
 */
import { parentPort, workerData } from "node:worker_threads";
import Database from "better-sqlite3";
import { assert } from "#base/errors.ts";
import { errorToRecord, toStoreError } from "../store/errors.ts";
import { Reader } from "./reader.ts";
import { Subscriptions, type Opened } from "./subscriptions.ts";
import type {
  QueryTarget,
  SubscriptionEvent,
  SubscriptionRequest,
  SubscriptionWorkerOptions,
} from "./subscription-messages.ts";

/** Sends an event and transfers the given buffers. */
type SendEvent = (event: SubscriptionEvent, buffers?: ArrayBuffer[]) => void;

/**
 * Runs the thread's subscriptions: handles requests, tracks readers and schedules refresh passes
 * (turns).
 */
class SubscriptionLoop {
  readonly #options: SubscriptionWorkerOptions;
  readonly #send: SendEvent;
  readonly #database: Database.Database;
  readonly #subscriptions: Subscriptions;
  readonly #readerById = new Map<number, Reader>();
  readonly #expiry: NodeJS.Timeout;
  #timer: NodeJS.Timeout | null = null;
  #timerAtMs = Infinity;
  #turnedMs = -Infinity;
  /** Whether no table is watched, in which case commit notifications are not requested. */
  #isAsleep = false;

  constructor(options: SubscriptionWorkerOptions, send: SendEvent) {
    this.#options = options;
    this.#send = send;
    const { databasePath, deadlinePath, folder, limits } = options;
    const connection = { readonly: true, fileMustExist: true, timeout: BUSY_TIMEOUT_MS };
    this.#database = new Database(databasePath, connection);
    this.#database.defaultSafeIntegers(true);
    this.#database.pragma("query_only = ON");
    const notice = (text: string): void => send({ kind: "notice", text });
    const clock = (): number => performance.now();
    this.#subscriptions = new Subscriptions({
      database: this.#database,
      deadlinePath,
      folder,
      limits,
      notice,
      clock,
    });
    options.commits.port.on("message", () => this.#turnAt(this.#turnedMs + TURN_MS));
    const periodMs = Math.max(1, Math.min(limits.idleMs / 4, EXPIRY_MS_MAX));
    this.#expiry = setInterval(() => this.#subscriptions.expire(performance.now()), periodMs);
    this.#restoreSoon();
  }

  /** The SQL of the stored subscriptions that have not been restored yet. */
  get kept(): readonly string[] {
    return this.#subscriptions.unrestoredTexts;
  }

  handle(request: SubscriptionRequest): void {
    switch (request.kind) {
      case "open":
        return this.#open(request.readerId, request.target);
      case "credit":
        return this.#readerById.get(request.readerId)?.grant(request.size);
      case "leave":
        return this.#readerById.get(request.readerId)?.end();
      case "view": {
        const views = this.#subscriptions.views(request.filter);
        this.#wake();
        return this.#send({ kind: "views", callId: request.callId, views });
      }
      case "close":
        return this.#close();
    }
  }

  #open(readerId: number, target: QueryTarget): void {
    let opened: Opened;
    try {
      opened = this.#subscriptions.open(target);
    } catch (thrown) {
      return this.#send({ kind: "refused", readerId, error: errorToRecord(thrown) });
    }
    const { creditMax, waitingMax } = this.#options.limits;
    const reader = new Reader({
      send: (text) => this.#sendText(readerId, text),
      onEnd: (one) => {
        this.#readerById.delete(readerId);
        opened.leave(one);
        this.#send({ kind: "end", readerId });
      },
      credit: creditMax,
      waitingMax,
    });
    this.#readerById.set(readerId, reader);
    const { queryId, queryHash } = opened;
    this.#send({ kind: "opened", readerId, queryId, queryHash });
    opened.start(reader);
    this.#wake();
    this.#turnWhenDue();
  }

  /** Sends lines. Long ones are transferred as bytes to avoid a copy, because a row can be huge. */
  #sendText(readerId: number, text: string): void {
    const size = text.length;
    if (size <= SHORT_LENGTH) return this.#send({ kind: "chunk", readerId, text, size });
    const bytes = new TextEncoder().encode(text);
    this.#send({ kind: "chunk", readerId, text: bytes, size }, [bytes.buffer]);
  }

  /**
   * Resumes refresh passes once a table is watched again. The first pass picks up any missed
   * commits.
   */
  #wake(): void {
    if (this.#isAsleep && this.#subscriptions.isWatching) this.#turn();
  }

  #turnAt(atMs: number): void {
    if (atMs >= this.#timerAtMs) return;
    if (this.#timer !== null) clearTimeout(this.#timer);
    this.#timer = null;
    const waitMs = atMs - performance.now();
    if (waitMs <= 0) return this.#turn();
    this.#timerAtMs = atMs;
    this.#timer = setTimeout(() => this.#turn(), Math.ceil(waitMs));
  }

  #turn(): void {
    this.#timer = null;
    this.#timerAtMs = Infinity;
    this.#turnedMs = performance.now();
    this.#isAsleep = !this.#subscriptions.isWatching;
    // Re-arm the notification, so that the store wakes this thread at its next commit.
    if (!this.#isAsleep) Atomics.exchange(this.#options.commits.isNotified, 0, 0);
    this.#subscriptions.turn();
    this.#turnWhenDue();
  }

  #turnWhenDue(): void {
    const { dueMs } = this.#subscriptions;
    if (dueMs < Infinity) this.#turnAt(Math.max(dueMs, this.#turnedMs + TURN_MS));
  }

  /** Restores one subscription per event-loop iteration, so that requests need not wait for all. */
  #restoreSoon(): void {
    if (this.#subscriptions.unrestoredCount === 0) return;
    setImmediate(() => {
      this.#subscriptions.restoreNext();
      this.#wake();
      this.#restoreSoon();
    });
  }

  #close(): void {
    clearInterval(this.#expiry);
    if (this.#timer !== null) clearTimeout(this.#timer);
    this.#options.commits.port.close();
    this.#subscriptions.close();
    this.#database.close();
    parentPort?.close();
  }
}

function start(): void {
  assert(parentPort !== null, "subscription-worker.ts must run in a worker thread");
  const port = parentPort;
  const send: SendEvent = (event, buffers = []) => port.postMessage(event, buffers);
  try {
    const loop = new SubscriptionLoop(workerData as SubscriptionWorkerOptions, send);
    port.on("message", (request: SubscriptionRequest) => loop.handle(request));
    send({ kind: "ready", kept: loop.kept });
  } catch (thrown) {
    send({ kind: "broken", error: errorToRecord(toStoreError(thrown, "STORE_CORRUPT")) });
    port.close();
  }
}

/**
 * Minimum interval between refresh passes under load: half of the 10 ms latency budget for a
 * change.
 */
const TURN_MS = 5;
const SHORT_LENGTH = 128 * 1024;
const BUSY_TIMEOUT_MS = 1_000;
const EXPIRY_MS_MAX = 30_000;

start();
