/**
 * Runs the store thread, which serves requests to one `Store` from priority queues.
 *
 * From highest to lowest, the priorities are urgent merges (peers' changes that take something out
 * of service), local writes, and then reads (including change stream pages) and bulk merges. Reads
 * and bulk merges alternate when both are waiting, so neither starves.
 *
 * Each event-loop iteration does one unit of work of about `SLICE_MS` and then yields to receive
 * messages. An urgent change therefore waits for at most one slice.
 */
import type { MessagePort } from "node:worker_threads";
import { parentPort, workerData } from "node:worker_threads";
import { assert } from "#base/errors.ts";
import { EncodedChangeset } from "../../core/wire/encoded-changeset.ts";
import type { Changeset, LocalCommit } from "../../types.ts";
import { release, deserializeValue } from "../../driver/serialized-value.ts";
import type { ApplyHooks, ApplyJob } from "../merge/apply.ts";
import { errorToRecord, storeError } from "../errors.ts";
import type { StoreOptions } from "../store.ts";
import { Store } from "../store.ts";
import type {
  PackedChangesets,
  PackedCommit,
  StoreCall,
  StoreReply,
  StoreRequest,
} from "./store-messages.ts";
import {
  packTransactionResult,
  packChangesets,
  packCommit,
  unpackChangesets,
  unpackStatements,
} from "./store-messages.ts";

/** A message from the parent thread to the store thread. */
export type StoreThreadMessage =
  | { readonly kind: "connect"; readonly port: MessagePort }
  | { readonly kind: "close" };

/** A message from the store thread to its parent. */
export type StoreThreadEvent =
  | { readonly kind: "ready"; readonly schemaWarnings: readonly string[] }
  | { readonly kind: "failed"; readonly error: ReturnType<typeof errorToRecord> }
  | { readonly kind: "closed" };

interface QueuedRequest {
  readonly port: MessagePort;
  readonly id: number;
  readonly request: StoreRequest;
  /** Progress of an `apply` request. Null for other requests. */
  readonly job: ApplyJob | null;
}

/** Schedules requests by priority, serving one unit of work per event-loop iteration. */
class WorkLoop {
  readonly #store: Store;
  readonly #hooks: ApplyHooks;
  readonly #urgent: QueuedRequest[] = [];
  readonly #writes: QueuedRequest[] = [];
  readonly #reads: QueuedRequest[] = [];
  readonly #bulk: QueuedRequest[] = [];
  #isScheduled = false;
  /** True if reads ran last, so that bulk merges run next. */
  #hasRead = false;

  constructor(store: Store, hooks: ApplyHooks) {
    this.#store = store;
    this.#hooks = hooks;
  }

  get queued(): number {
    const { length } = this.#urgent;
    return length + this.#writes.length + this.#reads.length + this.#bulk.length;
  }

  /** Starts accepting requests from a client's port. */
  connect(port: MessagePort): void {
    port.on("message", (call: StoreCall) => this.#enqueue(port, call));
  }

  #enqueue(port: MessagePort, call: StoreCall): void {
    const { id, request } = call;
    if (request.kind === "subscribe") {
      this.#store.publisher.subscribe(request.port, request.stream, () => this.#schedule());
      reply(port, { kind: "done", id, value: null });
      return;
    }
    if (request.kind === "watchTable") {
      const { updates } = this.#store.publisher;
      const value = updates.add(request, () => this.#schedule());
      reply(port, { kind: "done", id, value });
      return;
    }
    if (request.kind === "watch") {
      this.#store.publisher.watchers.add(request);
      reply(port, { kind: "done", id, value: null });
      return;
    }
    const isApply = request.kind === "apply";
    const job = isApply ? { changesets: unpackChangesets(request.packed), outcomes: [] } : null;
    const queue = this.#queueOf(request);
    if (queue.length >= QUEUE_MAX) {
      const error = storeError(
        "STORE_BUSY",
        `the store's queue is full (${QUEUE_MAX} requests are waiting); retry later`,
      );
      reply(port, { kind: "failed", id, error: errorToRecord(error) });
      return;
    }
    queue.push({ port, id, request, job });
    if (this.#isScheduled) return;
    // An idle thread starts immediately. Schedule the next iteration first, so that requests
    // arriving in the meantime are queued.
    this.#schedule();
    this.#runNext();
  }

  #queueOf(request: StoreRequest): QueuedRequest[] {
    switch (request.kind) {
      case "apply":
        return request.isUrgent ? this.#urgent : this.#bulk;
      case "transact":
      case "putObject":
      case "patchApp":
      case "deleteObject":
      case "actOnObject":
      case "saveOrigin":
      case "saveMembers":
      case "saveClusterId":
      case "settleOwnVersions":
      case "requestNewIdentity":
      case "applySchema":
      case "repairBookkeeping":
        return this.#writes;
      default:
        return this.#reads;
    }
  }

  #schedule(): void {
    if (this.#isScheduled) return;
    if (this.queued === 0 && !this.#store.publisher.hasWork()) return;
    this.#isScheduled = true;
    // `setImmediate` lets messages be received between two units of work. A microtask would not.
    setImmediate(() => {
      this.#isScheduled = false;
      this.#runNext();
      this.#schedule();
    });
  }

  #runNext(): void {
    const first = this.#urgent.length > 0 ? this.#urgent : this.#writes;
    if (first.length > 0) return this.#serve(first);
    const hasPages = this.#store.publisher.hasWork();
    const mayRead = this.#reads.length > 0 || hasPages;
    if (mayRead && (this.#bulk.length === 0 || !this.#hasRead)) {
      this.#hasRead = true;
      if (hasPages) this.#store.publisher.step();
      return this.#serve(this.#reads);
    }
    this.#hasRead = false;
    this.#serve(this.#bulk);
  }

  /**
   * Does one unit of work for the first request in a queue, and dequeues the request once it is
   * finished.
   */
  #serve(queue: QueuedRequest[]): void {
    const waiting = queue[0];
    if (waiting === undefined) return;
    const { port, id, request, job } = waiting;
    try {
      if (request.kind === "readVersions") {
        const buffers: ArrayBuffer[] = [];
        this.#respond(waiting, this.#readVersions(request, buffers), buffers);
      } else if (job !== null) {
        if (job.changesets.length > 0) this.#store.applySlice(job, SLICE_MS);
        if (job.outcomes.length < job.changesets.length) return;
        reply(port, { kind: "done", id, value: job.outcomes });
      } else {
        this.#respond(waiting, this.#perform(request));
      }
    } catch (thrown) {
      this.#store.noteFailure(thrown);
      reply(port, { kind: "failed", id, error: errorToRecord(thrown) });
    }
    queue.shift();
  }

  /**
   * Sends the reply to a request. Replies to `readVersions` and `makeDurable` wait until all local
   * commits are fsynced.
   */
  #respond(
    { port, id, request }: QueuedRequest,
    value: unknown,
    buffers: ArrayBuffer[] = [],
  ): void {
    const done = (): void => reply(port, { kind: "done", id, value }, buffers);
    if (request.kind !== "readVersions" && request.kind !== "makeDurable") return done();
    this.#store.whenDurable((error) => {
      if (error === null) return done();
      this.#store.noteFailure(error);
      reply(port, { kind: "failed", id, error: errorToRecord(error) });
    });
  }

  /** Reads and packs the requested versions, appending the transferable buffers to `buffers`. */
  #readVersions(
    { request, isEncoded }: Extract<StoreRequest, { kind: "readVersions" }>,
    buffers: ArrayBuffer[],
  ): PackedChangesets {
    const read = this.#store.server.read(request);
    const encode = (one: Changeset): Changeset => {
      this.#hooks.progressed?.();
      return one.kind === "full" ? EncodedChangeset.of(one) : one;
    };
    return packChangesets(isEncoded ? read.map(encode) : read, buffers);
  }

  #perform(request: StoreRequest): unknown {
    const store = this.#store;
    switch (request.kind) {
      case "transact":
        try {
          const statements = unpackStatements(deserializeValue(request.statements));
          return packTransactionResult(store.transact(statements, request.ts, request.timeoutMs));
        } finally {
          release(request.statements);
        }
      case "putObject":
        return packCommit(
          store.putObject(request.objectKind, request.document, request.ts, request.conditions),
        );
      case "patchApp":
        return withPackedCommit(store.patchApp(request.appId, request.patch, request.ts));
      case "deleteObject":
        return withPackedCommit(
          store.deleteObject(request.objectKind, request.objectId, request.ts, request.conditions),
        );
      case "actOnObject":
        return withPackedCommit(store.actOnObject(request.action, request.ts, request.conditions));
      case "applySchema":
        return withPackedCommit(store.applySchema(request.files, request.ts));
      case "saveMembers":
        return store.saveMembers(request.members);
      case "getObject":
        return store.objects.get(request.objectKind, request.objectId);
      case "listObjects":
        return store.objects.list(request.objectKind, request.page);
      case "readOrigins":
        return store.readOrigins();
      case "saveOrigin":
        return store.saveOrigin(request.origin);
      case "readChecks":
        return store.readChecks(request.after);
      case "saveClusterId":
        return store.saveClusterId(request.clusterId);
      case "settleOwnVersions":
        return store.finishVersionRecovery(request.head);
      case "requestNewIdentity":
        return store.requestNewIdentity();
      case "makeDurable":
        return null;
      case "checkBookkeeping":
        return store.checkBookkeeping();
      case "checkRows":
        return store.checkRows(request.slice);
      case "repairBookkeeping":
        return store.repairBookkeeping();
      case "loadMembers":
        return store.loadMembers();
      case "stats":
        store.retryAfterFailure();
        // Exclude this request, which stays in its queue until the reply is sent.
        return store.stats(this.queued - 1);
      case "greet":
        return {
          actorId: store.actorId,
          databaseId: store.databaseId,
          bookkeeping: store.ledger.bookkeeping.snapshot(),
          clusterId: store.clusterId,
          needsVersionRecovery: store.needsVersionRecovery,
          wasCut: store.hadUncleanShutdown,
          movedTables: store.movedTables,
        };
      default:
        throw storeError("STORE_SQL", `unknown request ${request.kind}`);
    }
  }
}

function withPackedCommit<Answer extends { readonly commit: LocalCommit | null }>(
  answer: Answer,
): Omit<Answer, "commit"> & { readonly commit: PackedCommit | null } {
  return { ...answer, commit: packCommit(answer.commit) };
}

function reply(port: MessagePort, message: StoreReply, buffers: ArrayBuffer[] = []): void {
  port.postMessage(message, buffers);
}

/**
 * Opens the store described by `workerData` and serves the parent thread and the clients that it
 * connects. Returns null if the store could not be opened.
 */
export function serveStore(hooks: ApplyHooks = {}): Pick<Store, "releaseMemory"> | null {
  assert(parentPort !== null, "the store worker must run in a worker thread");
  const parent = parentPort;
  const notifyParent = (event: StoreThreadEvent): void => parent.postMessage(event);
  let store: Store;
  try {
    const clocks = { nowMs: () => performance.now(), wallMs: () => Date.now() };
    store = new Store(workerData as StoreOptions, clocks, hooks);
  } catch (thrown) {
    notifyParent({ kind: "failed", error: errorToRecord(thrown) });
    parent.close();
    return null;
  }
  const loop = new WorkLoop(store, hooks);
  parent.on("message", (message: StoreThreadMessage) => {
    if (message.kind === "connect") {
      loop.connect(message.port);
      return;
    }
    store.close();
    notifyParent({ kind: "closed" });
    // Exit immediately so that nothing runs on the closed database. Pending calls are rejected when
    // the thread exits.
    process.exit(0);
  });
  notifyParent({ kind: "ready", schemaWarnings: store.schemaWarnings });
  return store;
}

/** Time budget for one unit of work, which is normally the longest that an urgent change waits. */
const SLICE_MS = 8;
/**
 * Maximum length of each queue. Callers wait for their replies, so only a runaway caller gets close
 * to it.
 */
const QUEUE_MAX = 4096;
