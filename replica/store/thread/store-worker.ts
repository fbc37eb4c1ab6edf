/**
 * Runs the store thread, which serves requests to one `Store` from priority queues.
 *
 * From highest to lowest, the priorities are urgent merges (peers' changes that take something out
 * of service), local writes, and then reads (including change stream pages) and bulk merges. Reads
 * and bulk merges alternate when both are waiting, so neither starves. While requests saturate an
 * edge, bulk merges also pause (`MergePacer`). Among bulk merges, a small batch of broadcasts overtakes
 * those of sync, which can take seconds each.
 *
 * Local writes that are waiting together share one commit. Messages in both directions are arrays.
 *
 * Each event-loop iteration does one unit of work of about `SLICE_MS` and then yields to receive
 * messages. An urgent change therefore waits for at most one slice.
 */
import type { MessagePort } from "node:worker_threads";
import { parentPort, workerData } from "node:worker_threads";
import { assert } from "#base/errors.ts";
import { MergePacer } from "../../core/merge-pacer.ts";
import type { RequestLoad } from "../../core/overload.ts";
import type { ApplyHooks, ApplyJob } from "../merge/apply.ts";
import { errorToRecord, storeError } from "../errors.ts";
import { installSnapshot, type SnapshotInstall } from "../snapshot/install-snapshot.ts";
import { Store, type StoreOptions } from "../store.ts";
import { unpackChangesets, type StoreReply } from "./store-messages.ts";
import {
  STORE_OPERATIONS,
  type Operation,
  type OperationContext,
  type StoreCall,
} from "./store-operations.ts";

/** A message from the parent thread to the store thread. */
export type StoreThreadMessage =
  | { readonly kind: "connect"; readonly port: MessagePort }
  | { readonly kind: "close" };

/** A message from the store thread to its parent. */
export type StoreThreadEvent =
  | { readonly kind: "ready"; readonly schemaWarnings: readonly string[] }
  | { readonly kind: "failed"; readonly error: ReturnType<typeof errorToRecord> }
  | { readonly kind: "closed" };

type QueuedRequest = { readonly port: MessagePort; readonly id: number } & (
  | { readonly job: ApplyJob; readonly sliceMs: number }
  | { readonly operation: Operation; readonly args: unknown[] }
);

/** Schedules requests by priority, serving one unit of work per event-loop iteration. */
export class WorkLoop {
  readonly #store: Store;
  readonly #hooks: ApplyHooks;
  readonly #install: SnapshotInstall | null;
  readonly #urgent: QueuedRequest[] = [];
  readonly #writes: QueuedRequest[] = [];
  readonly #reads: QueuedRequest[] = [];
  readonly #bulk: QueuedRequest[] = [];
  readonly #pacer: MergePacer;
  #pauseTimer: NodeJS.Timeout | undefined;
  #isScheduled = false;
  /** True if reads ran last, so that bulk merges run next. */
  #hasRead = false;

  constructor(
    store: Store,
    hooks: ApplyHooks,
    install: SnapshotInstall | null,
    load?: RequestLoad,
  ) {
    this.#pacer = new MergePacer(load);
    this.#install = install;
    this.#store = store;
    this.#hooks = hooks;
  }

  get queued(): number {
    const { length } = this.#urgent;
    return length + this.#writes.length + this.#reads.length + this.#bulk.length;
  }

  /** Starts accepting requests from a client's port. */
  connect(port: MessagePort): void {
    port.on("message", (calls: readonly StoreCall[]) => {
      for (const call of calls) this.#accept(port, call);
      if (this.#isScheduled || this.queued === 0) return;
      // An idle thread starts immediately. Schedule the next iteration first, so that requests
      // arriving in the meantime are queued.
      this.#schedule();
      this.#runNext();
    });
  }

  #accept(port: MessagePort, call: StoreCall): void {
    const { id } = call;
    if (call.name === "fsync") {
      return this.#store.wal.whenAllSynced((error) =>
        reply(port, error ? this.#failure(id, error) : { kind: "done", id, value: undefined }),
      );
    }
    if (call.name === "apply") {
      const [packed, isUrgent, isSynced, isJoining, mayPause] = call.args;
      this.#pacer.mayPause = mayPause;
      const job = { changesets: unpackChangesets(packed), outcomes: [], isSynced };
      const sliceMs = isJoining ? JOINING_SLICE_MS : SLICE_MS;
      const request = { port, id, job, sliceMs };
      if (isUrgent) return this.#enqueue(this.#urgent, request);
      if (isSynced || job.changesets.length > FEW_CHANGESETS)
        return this.#enqueue(this.#bulk, request);
      const lastBroadcast = this.#bulk.findLastIndex(
        (one) => "job" in one && one.job.isSynced !== true,
      );
      return this.#enqueue(this.#bulk, request, lastBroadcast + 1);
    }
    const operation: Operation = STORE_OPERATIONS[call.name];
    const { args } = call;
    const { scheduling } = operation;
    if (scheduling === "immediate") {
      return reply(port, { kind: "done", id, value: operation.run(this.#context(), ...args) });
    }
    const isWrite = scheduling === "write" || scheduling === "versionedWrite";
    this.#enqueue(isWrite ? this.#writes : this.#reads, { port, id, operation, args });
  }

  #enqueue(queue: QueuedRequest[], request: QueuedRequest, at = queue.length): void {
    if (queue.length >= QUEUE_MAX) {
      const error = storeError(
        "STORE_BUSY",
        `the store's queue is full (${QUEUE_MAX} requests are waiting); retry later`,
      );
      reply(request.port, { kind: "failed", id: request.id, error: errorToRecord(error) });
      return;
    }
    queue.splice(at, 0, request);
  }

  readonly #schedule = (): void => {
    if (this.#isScheduled) return;
    clearTimeout(this.#pauseTimer);
    if (this.queued === this.#bulk.length && !this.#store.publisher.hasWork()) {
      if (this.#bulk.length === 0) return;
      const pauseMs = this.#pacer.pauseMs(performance.now());
      if (pauseMs > 0)
        return void (this.#pauseTimer = setTimeout(this.#schedule, Math.ceil(pauseMs)));
    }
    this.#isScheduled = true;
    // `setImmediate` lets messages be received between two units of work. A microtask would not.
    setImmediate(() => {
      this.#isScheduled = false;
      this.#runNext();
      this.#schedule();
    });
  };

  #runNext(): void {
    if (this.#urgent.length > 0) return this.#serve(this.#urgent);
    if (this.#writes.length > 0) return this.#serveWrites();
    const hasPages = this.#store.publisher.hasWork();
    const mayRead = this.#reads.length > 0 || hasPages;
    const mayMerge = this.#bulk.length > 0 && this.#pacer.pauseMs(performance.now()) === 0;
    if (mayRead && (!mayMerge || !this.#hasRead)) {
      this.#hasRead = true;
      if (hasPages) this.#store.publisher.step();
      return this.#serve(this.#reads);
    }
    this.#hasRead = false;
    if (mayMerge) this.#serveBulk();
  }

  #serveBulk(): void {
    if (!this.#pacer.isLimiting) return this.#serve(this.#bulk);
    const before = process.threadCpuUsage();
    this.#serve(this.#bulk);
    const { user, system } = process.threadCpuUsage(before);
    this.#pacer.merged((user + system) / 1_000, performance.now());
  }

  /** Commits the leading writes of the queue together, and sends each client one reply message. */
  #serveWrites(): void {
    const queue = this.#writes;
    if (!canShareCommit(queue[0]) || !canShareCommit(queue[1])) return this.#serve(queue);
    const outcomes = this.#store.writeBatch(this.#sharingWrites(), SLICE_MS);
    const repliesByPort = new Map<MessagePort, StoreReply[]>();
    for (const [at, { port, id }] of queue.splice(0, outcomes.length).entries()) {
      const outcome = outcomes[at];
      assert(outcome !== undefined, "every write that has run must have an outcome");
      const replies = repliesByPort.getOrInsert(port, []);
      if (outcome.ok) replies.push({ kind: "done", id, value: outcome.value });
      else replies.push(this.#failure(id, outcome.error));
    }
    for (const [port, replies] of repliesByPort) port.postMessage(replies);
  }

  *#sharingWrites(): Iterable<() => unknown> {
    const context = this.#context();
    for (const request of this.#writes) {
      if (!canShareCommit(request)) return;
      yield () => request.operation.run(context, ...request.args);
    }
  }

  #failure(id: number, error: unknown): StoreReply {
    this.#store.noteFailure(error);
    return { kind: "failed", id, error: errorToRecord(error) };
  }

  /**
   * Does one unit of work for the first request in a queue, and dequeues the request once it is
   * finished.
   */
  #serve(queue: QueuedRequest[]): void {
    const request = queue[0];
    if (request === undefined) return;
    const { port, id } = request;
    const fail = (error: unknown): void => reply(port, this.#failure(id, error));
    try {
      if ("job" in request) {
        const { job, sliceMs } = request;
        if (job.changesets.length > 0) this.#store.applySlice(job, sliceMs);
        if (job.outcomes.length < job.changesets.length) return;
        reply(port, { kind: "done", id, value: job.outcomes });
      } else {
        const context = this.#context();
        const value = request.operation.run(context, ...request.args);
        const done = (): void => reply(port, { kind: "done", id, value }, context.buffers);
        if (request.operation.scheduling !== "durableRead") done();
        else this.#store.wal.whenSynced((error) => (error === null ? done() : fail(error)));
      }
    } catch (thrown) {
      fail(thrown);
    }
    queue.shift();
  }

  #context(): OperationContext {
    // A request stays in its queue until its reply is sent.
    const queued = Math.max(this.queued - 1, 0);
    return {
      store: this.#store,
      hooks: this.#hooks,
      install: this.#install,
      buffers: [],
      queued,
      schedule: this.#schedule,
    };
  }
}

function reply(port: MessagePort, message: StoreReply, buffers: ArrayBuffer[] = []): void {
  port.postMessage([message], buffers);
}

function canShareCommit(
  request: QueuedRequest | undefined,
): request is Extract<QueuedRequest, { operation: Operation }> {
  if (request === undefined || "job" in request) return false;
  // Serialized statements are a bulk load, and are freed after their first run.
  return (
    request.operation.scheduling === "versionedWrite" && !(request.args[0] instanceof Uint8Array)
  );
}

/**
 * Opens the store described by `workerData` and serves the parent thread and the clients that it
 * connects. Returns null if the store could not be opened.
 */
export function serveStore(
  hooks: ApplyHooks = {},
  load?: RequestLoad,
): Pick<Store, "releaseMemory"> | null {
  assert(parentPort !== null, "the store worker must run in a worker thread");
  const parent = parentPort;
  const notifyParent = (event: StoreThreadEvent): void => parent.postMessage(event);
  let store: Store;
  let install: SnapshotInstall | null;
  try {
    install = installSnapshot(workerData as StoreOptions, hooks);
    const clocks = { nowMs: () => performance.now(), wallMs: () => Date.now() };
    store = new Store(workerData as StoreOptions, clocks, hooks);
  } catch (thrown) {
    notifyParent({ kind: "failed", error: errorToRecord(thrown) });
    parent.close();
    return null;
  }
  const loop = new WorkLoop(store, hooks, install, load);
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
 * Time budget of a merge while a new replica fetches its cluster's data. Fewer commits rewrite fewer
 * index pages, which saves a fifth of the merge's CPU time and half of its disk writes.
 */
const JOINING_SLICE_MS = 50;
/** Size of a batch that overtakes sync. Batches grow when the store falls behind, so sync cannot starve. */
const FEW_CHANGESETS = 16;
/**
 * Maximum length of each queue. Callers wait for their replies, so only a runaway caller gets close
 * to it.
 */
const QUEUE_MAX = 4096;
