/**
 * The main thread's handle on the replica of the global cluster, which links the edges of all
 * regions.
 *
 * A failure of this replica never affects the region. When one of its threads stalls or crashes,
 * requests use the last known routes to other regions, and the replica is restarted with
 * exponential backoff.
 */
import type { MessagePort } from "node:worker_threads";
import { clearCondition, raiseCondition } from "#model/conditions/conditions.ts";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import type { MetricSlots, MetricWriter } from "#base/shared-memory/metric-slots.ts";
import { isStoreClosed } from "#replica/store/errors.ts";
import type { BlamedChangeset } from "#routing/quarantine/quarantine.ts";
import type { Watchdog } from "#watchdog/watchdog.ts";
import type { GlobalConfig } from "../../config/global-section.ts";
import type { RestartPlan, RestartPolicy } from "../../threads/core/restart-state.ts";
import { SupervisedThread, type FailureCause } from "../../threads/supervised-thread.ts";
import { DatabaseChange } from "./database-change.ts";
import type { EffectiveConfig } from "../effective-config.ts";
import { FirstSync } from "../first-sync.ts";
import { GLOBAL_BANK } from "./global-metrics.ts";
import { globalReplicaConfig } from "./global-replica-config.ts";
import { REOPEN_LIMIT_MS } from "./regional-replica.ts";
import { createReplicaWorkers, ReplicaThreads } from "./replica-threads.ts";
import type { ReplicaLoop } from "../../threads/replica-loops.ts";
import { OwnGateway, type OwnGatewayOptions } from "./own-gateway.ts";
import type { SharedState } from "../shared-state.ts";
import type { ReplicaThreadEvent, ThreadCommand } from "../threads/messages.ts";

/** Names under which the watchdog monitors the global replica's event loops. */
export const GLOBAL_LOOPS: Readonly<Record<ReplicaLoop, string>> = {
  replica: "global-replica",
  store: "global-store",
};

interface GlobalReplicaOptions {
  /** Effective config of the whole process. */
  readonly effective: EffectiveConfig;
  readonly shared: SharedState;
  readonly metrics: MetricSlots;
  readonly watchdog: Watchdog;
  readonly log: Logger;
  /**
   * Processes new stall and crash reports, and returns the quarantined changesets (transactions
   * blamed for a stall).
   */
  readonly held: () => Promise<readonly BlamedChangeset[]>;
  /** Called when the store has opened. `connect` creates a new connection to it. */
  readonly onOpen: (connect: () => MessagePort) => void;
  readonly onWritable: OwnGatewayOptions["onWritable"];
  readonly onEvent: (event: ReplicaThreadEvent) => void;
  /** Resolves when the routing table has caught up with the store. Rejects with `STORE_CLOSED`. */
  readonly caughtUp: () => Promise<unknown>;
}

export class GlobalReplica {
  readonly #options: GlobalReplicaOptions;
  readonly #effective: EffectiveConfig;
  readonly #database: DatabaseChange;
  readonly #metrics: MetricWriter;
  readonly #log: Logger;
  #threads: ReplicaThreads | null = null;
  /** Tail of the queue that serializes opening, terminating and closing the replica. */
  #work: Promise<void> = Promise.resolve();
  #isWanted = false;
  readonly #supervisor = new SupervisedThread(RESTART_POLICY, {
    terminate: ({ error }, plan) => this.#terminate(error, plan),
    start: () => this.#enqueue(() => this.#open()),
  });
  readonly #gateway: OwnGateway;
  readonly firstSync = new FirstSync();

  constructor(options: GlobalReplicaOptions) {
    this.#options = options;
    this.#effective = globalEffective(options.effective);
    this.#database = new DatabaseChange(this.#effective);
    this.#metrics = options.metrics.writer(GLOBAL_BANK.main);
    this.#log = options.log.with({ cluster: "global" });
    const { replica, global } = options.effective.config;
    this.#gateway = new OwnGateway({
      gateway: (global as GlobalConfig).gateway,
      replica,
      publish: (statements) => this.send({ kind: "publish", statements }),
      onWritable: options.onWritable,
    });
  }

  /** Opens the replica, and restarts it after every failure until `close`. */
  open(): void {
    this.#isWanted = true;
    this.#enqueue(() => this.#open());
  }

  /** Closes the replica without leaving the cluster, and opens it again, which installs a staged snapshot. */
  reopen(): void {
    if (!this.#isWanted) return;
    void this.close({ deadlineMs: REOPEN_LIMIT_MS, leave: false });
    this.open();
  }

  /** Closes the replica, which releases its database and ports. */
  async close(options: { readonly deadlineMs: number; readonly leave: boolean }): Promise<void> {
    this.#isWanted = false;
    this.#enqueue(async () => {
      this.#supervisor.release();
      const threads = this.#threads;
      this.#threads = null;
      await threads?.close(options);
    });
    await this.#work;
  }

  /**
   * Resolves when the routing table has the apps of other regions, whose requests would be rejected
   * before then. Also resolves if the sync cannot advance, because a region works without the global cluster.
   */
  known(): Promise<void> {
    const { metrics } = this.#options;
    const progress = (): number =>
      metrics.value("patina_sync_versions_received_total") +
      metrics.value("patina_snapshot_received_bytes");
    return this.firstSync.wait({ ...KNOWN_LIMITS, progress });
  }

  /**
   * Publishes whether this edge's routing table is current. Other regions prefer to forward
   * requests to edges with a current table.
   */
  setCurrent(isCurrent: boolean): void {
    this.#gateway.setCurrent(isCurrent);
  }

  /** Makes other regions forward requests to this edge as a last resort only. */
  draining(): void {
    this.#gateway.leave();
  }

  /** Sends a command to the replica thread, or drops it if the replica is not open. */
  send(command: ThreadCommand): void {
    this.#threads?.send(command);
  }

  /** Handles a stall that the watchdog has detected and recorded. */
  stalled(name: string): void {
    const loop = name === GLOBAL_LOOPS.store ? "store" : "replica";
    this.#lost(loop, "stall", new Error("the thread has stalled"));
  }

  #enqueue(step: () => Promise<void>): void {
    this.#work = this.#work.then(step);
  }

  async #open(): Promise<void> {
    if (!this.#isWanted || this.#threads !== null) return;
    this.#supervisor.supervise();
    const { shared, metrics, watchdog, held, onOpen, onEvent } = this.#options;
    const { replica, store } = GLOBAL_LOOPS;
    try {
      const data = shared.threadData(replica, watchdog.loopPlan(replica));
      const threads = await ReplicaThreads.open({
        workers: createReplicaWorkers(),
        replica: {
          ...data,
          effective: this.#effective,
          metrics: metrics.plan,
          bank: GLOBAL_BANK.replica,
        },
        store: { beat: watchdog.loopPlan(store), fault: [] },
        database: this.#database,
        held: await held(),
        apiFds: [],
        cells: null,
        rates: null,
        log: this.#log,
        metrics: this.#metrics,
        events: {
          event: (event) => {
            if (event.kind === "started") {
              this.#supervisor.resetFailures();
              clearCondition(this.#log, "replica-isolated");
              this.#metrics.gauge("patina_global_replica_up").set(1);
            }
            this.#gateway.handleEvent(event);
            this.firstSync.handleEvent(event);
            if (event.kind === "synced") void this.#follow();
            if (event.kind === "failed") this.#lost("replica", "crash", new Error(event.message));
            else onEvent(event);
          },
          lost: (loop, error) => this.#lost(loop, "crash", error),
        },
      });
      this.#threads = threads;
      this.#gateway.replicaOpened();
      onOpen(() => threads.connect());
    } catch (error) {
      this.#fail("crash", error);
    }
  }

  async #follow(): Promise<void> {
    try {
      await this.#options.caughtUp();
      this.firstSync.caughtUp();
    } catch (error) {
      // The next replica reports `synced` again.
      if (!isStoreClosed(error)) throw error;
    }
  }

  #lost(loop: ReplicaLoop, cause: FailureCause, error: unknown): void {
    if (this.#threads === null) return;
    this.#options.watchdog.recordCrash(GLOBAL_LOOPS[loop], error, "report");
    this.#fail(cause, error);
  }

  #fail(cause: FailureCause, error: unknown): void {
    this.firstSync.replicaFailed();
    // Failures of the replica thread and the store thread, and failures to open the store, share
    // one backoff.
    this.#supervisor.fail({ loop: GLOBAL_LOOPS.replica, cause, error });
  }

  /**
   * Reports a failure and queues the termination of the replica and store threads, so the backoff
   * runs while they exit.
   */
  #terminate(error: unknown, { failures, waitMs }: RestartPlan): void {
    const threads = this.#threads;
    this.#threads = null;
    if (threads !== null) {
      this.#enqueue(async () => {
        for (const name of Object.values(GLOBAL_LOOPS)) this.#options.watchdog.markExited(name);
        await threads.abandon();
      });
    }
    this.#metrics.gauge("patina_global_replica_up").set(0);
    this.#metrics.counter("patina_global_replica_failures_total").add();
    const text = `the global replica is down, so requests for other regions use the last known routes: ${errorText(error)}`;
    this.#log.error("global-replica-lost", text, { waitMs });
    if (failures >= FAILURES_BEFORE_ALERT) raiseCondition(this.#log, "replica-isolated", text);
  }
}

/** Returns the effective config as the global replica's threads read it. */
function globalEffective(effective: EffectiveConfig): EffectiveConfig {
  const { config, stateFolder, databaseGroup, globalDatabaseGroup = databaseGroup } = effective;
  return {
    ...effective,
    config: globalReplicaConfig(config, stateFolder),
    databaseGroup: globalDatabaseGroup,
  };
}

/**
 * Number of failures of the global replica before an alert. A single failure can be a port that a
 * previous process still holds.
 */
const FAILURES_BEFORE_ALERT = 3;
/** Creating, installing and loading a large snapshot can take minutes, in which nothing arrives. */
const KNOWN_LIMITS = { idleMs: 10_000, limitMs: 300_000 };

/** The backoff grows until the replica has started successfully. */
const RESTART_POLICY: RestartPolicy = {
  restartsMax: Infinity,
  windowMs: Infinity,
  backoff: { immediateRestarts: 0, firstMs: 1_000, maxMs: 60_000 },
  deadline: null,
  duringRestart: "ignore",
};
