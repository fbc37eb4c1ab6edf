/**
 * Manages the resources that two processes cannot share: the database with its store thread, and
 * the replica with its gossip port, API and admin socket. They are opened and closed together,
 * because during an upgrade the old process hands them to the new one while both keep serving
 * requests.
 */
import { existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import type { MessagePort, Worker } from "node:worker_threads";
import { PatinaError } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import type { MetricWriter } from "#base/shared-memory/metric-slots.ts";
import { detachLoop } from "#watchdog/attach-loop.ts";
import { smallHeap } from "#watchdog/thread-heap.ts";
import { CheckpointScheduler } from "#replica/checkpoints/checkpoint-scheduler.ts";
import { StoreFaultWatch } from "#replica/store/store-fault.ts";
import {
  startStore,
  STORE_WORKER_OPTIONS,
  type StoreThread,
} from "#replica/store/thread/store-thread.ts";
import type { VersionName } from "#replica/replica.ts";
import type { DatabaseChange } from "./database-change.ts";
import { readSchemaFiles } from "./schema-sources.ts";
import { transactionMsOf } from "../watched-loops.ts";
import { stopThread } from "../threads/data-plane-threads.ts";
import type {
  ReplicaThreadData,
  ReplicaThreadEvent,
  StoreThreadData,
  ThreadCommand,
  ThreadData,
} from "../threads/messages.ts";
import { PreloadedThread } from "../threads/preloaded-thread.ts";
import type { ReplicaLoop } from "../../threads/replica-loops.ts";

export interface ReplicaThreadsOptions {
  readonly workers: ReplicaWorkers;
  readonly replica: ThreadData;
  readonly store: StoreThreadData;
  readonly database: DatabaseChange;
  /**
   * Transactions that were blamed for a stall (quarantined), which the replica does not accept from
   * any peer.
   */
  readonly held: readonly VersionName[];
  /** See `ApiParts`. */
  readonly apiFds: readonly number[];
  readonly cells: ReplicaThreadData["cells"];
  readonly rates: ReplicaThreadData["rates"];
  readonly events: ReplicaThreadsEvents;
  readonly log: Logger;
  readonly metrics: MetricWriter;
}

/** Notifications from an open `ReplicaThreads`. */
interface ReplicaThreadsEvents {
  event(event: ReplicaThreadEvent): void;
  /** Called at most once, when a thread exits unexpectedly, usually because of an exception. */
  lost(loop: ReplicaLoop, error: unknown): void;
}

/** Creates the store and replica threads. */
export type ReplicaWorkers = Readonly<Record<"store" | "replica", PreloadedThread>>;

export function createReplicaWorkers(): ReplicaWorkers {
  return {
    store: new PreloadedThread(
      new URL("../threads/store-thread.ts", import.meta.url),
      STORE_WORKER_OPTIONS,
    ),
    replica: new PreloadedThread(new URL("../threads/replica-thread.ts", import.meta.url), {
      name: "replica",
      resourceLimits: smallHeap(REPLICA_YOUNG_GENERATION_MIB),
    }),
  };
}

/** An open database with its replica. */
export class ReplicaThreads {
  /** Resolves when gossip, the API and the admin socket are running. */
  readonly started: Promise<void>;
  readonly #options: ReplicaThreadsOptions;
  readonly #store: StoreThread;
  readonly #worker: Worker;
  readonly #ended: Promise<void>;
  readonly #checkpoints: CheckpointScheduler;
  #isClosing = false;
  #isLost = false;

  private constructor(
    options: ReplicaThreadsOptions,
    opened: {
      readonly store: StoreThread;
      readonly checkpoints: CheckpointScheduler;
    },
  ) {
    const { store, checkpoints } = opened;
    this.#options = options;
    this.#store = store;
    this.#checkpoints = checkpoints;
    const { events } = options;
    store.onFailure((error) => this.#lose("store", error));
    const storePort = store.connect();
    const { replica, held, apiFds, cells, rates } = options;
    const data: ReplicaThreadData = { ...replica, storePort, held, apiFds, cells, rates };
    const worker = options.workers.replica.start(data, [storePort]);
    this.#worker = worker;
    this.#ended = new Promise((resolve) => worker.once("exit", () => resolve()));
    const { promise: started, resolve } = Promise.withResolvers<void>();
    this.started = started;
    worker.on("message", (event: ReplicaThreadEvent) => {
      if (event.kind === "started") resolve();
      if (event.kind === "synced") checkpoints.start();
      const isFailure = event.kind === "failed";
      // The store's `onFailure` callback reports a failure of the store.
      if (isFailure && (this.#isClosing || event.code === "STORE_CLOSED")) return;
      events.event(event);
    });
    worker.on("error", (error) => this.#lose("replica", error));
    worker.on("exit", (code) => {
      const error = new PatinaError("INTERNAL", `the replica thread exited with code ${code}`);
      this.#lose("replica", error);
    });
  }

  /**
   * Opens the database, restoring it from a backup if it is missing, and starts the replica.
   * Rejects with the errors of `startStore`.
   */
  static async open(options: ReplicaThreadsOptions): Promise<ReplicaThreads> {
    const { config, extensionPath, deadlinePath, databaseGroup } = options.replica.effective;
    options.database.take(options.log);
    const checkpoints = new CheckpointScheduler({
      databasePath: config.db.path,
      deadlinePath,
      clusterId: config.gossip.cluster_id,
      config: config.checkpoints,
      metrics: options.metrics,
      log: options.log,
    });
    await checkpoints.boot();
    const storeOptions = {
      path: config.db.path,
      groupId: databaseGroup,
      extensionPath,
      deadlinePath,
      nodeId: config.replica.node,
      hasOwnerRule: config.routing.owner_writes_only,
      isMirror: config.replica.engine === "corrosion",
      clusterId: config.gossip.cluster_id,
      synchronous: config.db.synchronous,
      transactionMs: transactionMsOf(config),
      schemaFiles: readSchemaFiles(config.db.schema_paths),
    };
    const store = await openStore(storeOptions, options);
    return new ReplicaThreads(options, { store, checkpoints });
  }

  /** Opens a new connection to the store. */
  connect(): MessagePort {
    return this.#store.connect();
  }

  /** Sends a command to the replica thread. */
  send(command: ThreadCommand): void {
    this.#worker.postMessage(command);
  }

  /**
   * Stops the replica and closes the database. The routing table must have stopped following the
   * store.
   */
  async close(options: { readonly deadlineMs: number; readonly leave: boolean }): Promise<void> {
    this.#isClosing = true;
    await this.#checkpoints.stop();
    await stopThread({ worker: this.#worker, ended: this.#ended }, options);
    // A thread that had to be terminated has not detached itself.
    detachLoop(this.#options.replica.beat);
    this.#options.database.recordClosing();
    await this.#store.close();
  }

  /**
   * Terminates the replica and store threads immediately, without notifying the cluster, which
   * frees their ports, sockets and database. Never resolves if a thread is stuck in native code.
   */
  async abandon(): Promise<void> {
    this.#isClosing = true;
    this.#worker.removeAllListeners("message");
    const ends = [this.#checkpoints.stop(), this.#worker.terminate(), this.#store.terminate()];
    await Promise.all(ends);
  }

  #lose(loop: ReplicaLoop, error: unknown): void {
    if (this.#isClosing || this.#isLost) return;
    this.#isLost = true;
    this.#options.events.lost(loop, error);
  }
}

/**
 * Opens the store. If the database exists but the disk is full, waits for free space, because
 * opening it safely requires a write (`run-marks.ts`). Restarting would not help, whereas this
 * process keeps serving from the last known routing table.
 */
async function openStore(
  storeOptions: Parameters<typeof startStore>[0],
  { log, events, store, workers }: ReplicaThreadsOptions,
): Promise<StoreThread> {
  const { path } = storeOptions;
  const isThere = existsSync(path);
  const fault = new StoreFaultWatch({
    db: { path },
    log,
    events: { storeFault: (reason) => events.event({ kind: "storeFault", reason }) },
  });
  for (;;) {
    try {
      const worker = workers.store.start({ ...storeOptions, ...store });
      const opened = await startStore(storeOptions, { worker });
      fault.update(null, performance.now());
      for (const text of opened.schemaWarnings) log.warn?.("schema-passed-over", text);
      return opened;
    } catch (error) {
      const isFull = error instanceof PatinaError && error.code === "STORE_FULL";
      if (!isFull || !isThere) throw error;
      fault.update(error, performance.now());
    }
    await sleep(ROOM_CHECK_MS);
  }
}

/** Interval for retrying on a full disk. A running store checks for free space at the same rate. */
const ROOM_CHECK_MS = 1_000;
/**
 * Sync messages become garbage as soon as the store has them, and V8's default lets 3 x 16 MiB
 * accumulate before it collects. This limit and the store's smaller page cache reduce peak resident
 * memory during catch-up from 453 to 296 MiB, at the same CPU cost.
 */
const REPLICA_YOUNG_GENERATION_MIB = 12;
