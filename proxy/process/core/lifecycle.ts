/**
 * The order in which an edge (proxy plus database replica) or an agent (replica only) starts,
 * upgrades and stops.
 *
 * Each command returns its steps lazily. The driver (`App`) finishes one step before it requests
 * the next, so a `stop` that arrives during a step can cut the rest of a startup short.
 *
 * ```
 *  new ── load ──► standby ── cover ──► covering (or prepared, if there is no table file)
 *   │                 │                    │
 *   ├───── start ─────┴────────────────────┴──► active ── handOver ──► handingOver
 *   │                                            ▲  ▲                       │
 *   └── prepare ──► prepared ── takeOver ────────┘  └── resume ── handedOver ◄┘
 * ```
 *
 * A process can stop in any phase.
 */

/** One action of a startup, upgrade or shutdown. `App` defines what each of them does. */
export type LifecycleStep =
  // Watchdog and health port
  | "startWatchdog"
  | "startStandbyWatchdog"
  | "awaitWatchdog"
  | "bindHealthPort"
  | "announceHealthPort"
  | "expectHealthPort"
  | "takeOverHealthPort"
  | "acceptHealthProbes"
  | "handOverHealthPort"
  | "retireHealthPort"
  | "awaitHealthConnections"
  | "enterBoot"
  | "enterSteady"
  | "stopWatchdog"
  // Routing table and quarantine
  | "loadEdgeModules"
  | "createTable"
  | "loadTableFile"
  | "loadFirstTable"
  | "awaitTable"
  | "awaitClusterData"
  | "openReplicasAndAwaitSync"
  | "startSavingTable"
  | "stopSavingTable"
  | "followSavedTable"
  | "updateQuarantine"
  | "reopenQuarantine"
  | "closeQuarantine"
  // Data planes
  | "createDataPlane"
  | "markStale"
  | "holdUnroutedRequests"
  | "enableRouting"
  | "listen"
  | "listenForHttp3"
  | "reclaimHttp3"
  | "preloadDataPlaneThreads"
  | "prepareDataPlaneThreads"
  | "startDataPlaneThreads"
  | "awaitDataPlaneThreads"
  | "reportTookOver"
  | "keepIdleConnections"
  | "stopKeepingIdleConnections"
  | "drain"
  | "saveUsage"
  // DNS
  | "createDns"
  | "enableDns"
  | "startDns"
  | "takeOverDns"
  // Relay
  | "takeOverRelay"
  // Replicas
  | "preloadReplica"
  | "openReplica"
  | "openGlobalReplica"
  | "awaitReplicasOpen"
  | "awaitReplica"
  | "detachReplica"
  | "closeReplicasForHandOver"
  | "releaseReplica"
  | "leaveClusters"
  // Process
  | "reportWaiting"
  | "reportFirstTable"
  | "reportDatabaseTable"
  | "reportServing"
  | "reportHandedOver"
  | "reportResumed"
  | "reportStopped"
  | "flushCompileCache"
  | "awaitHandOver"
  | "awaitKill";

export type LifecycleSteps = Generator<LifecycleStep, void, void>;

type LifecyclePhase =
  /** Nothing runs yet. */
  | "new"
  /** Only the watchdog runs, without the health port. */
  | "standby"
  /** An edge's HTTP proxy exists, but does not listen. */
  | "prepared"
  /** The proxy serves from the saved routing table, next to a process that is stuck. */
  | "covering"
  /** The process owns the database and the ports, or is acquiring them. */
  | "active"
  | "handingOver"
  /** Another process may have the database and the ports. This one still serves HTTP. */
  | "handedOver";

export class Lifecycle {
  readonly #isEdge: boolean;
  readonly #hasDns: boolean;
  readonly #hasRelay: boolean;
  readonly #hasContainers: boolean;
  #phase: LifecyclePhase = "new";
  #firstTable: "none" | "empty" | "usable" = "none";
  #isNew = false;
  #isReturning = false;
  #isStopping = false;
  #isSubstitute = false;

  /** `hasContainers` is true if this host publishes Docker containers. */
  constructor(
    mode: "edge" | "agent",
    { hasDns = false, hasRelay = false, hasContainers = false } = {},
  ) {
    this.#hasContainers = hasContainers;
    this.#hasDns = hasDns;
    this.#hasRelay = hasRelay;
    this.#isEdge = mode === "edge";
  }

  get phase(): LifecyclePhase {
    return this.#phase;
  }

  /** Whether the process is stopping, or is about to be killed. */
  get isStopping(): boolean {
    return this.#isStopping;
  }

  /**
   * Records the result of `loadTableFile` or `loadFirstTable`, which is null if there is no routing
   * table. `isNew` is true for an edge that has never had its cluster's data, and `isReturning` for one
   * that knows another edge and has been off for long.
   */
  firstTableLoaded(
    table: { readonly isOfUse: boolean } | null,
    { isNew = false, isReturning = false } = {},
  ): void {
    this.#isNew = isNew;
    this.#isReturning = isReturning;
    if (table === null) this.#firstTable = "none";
    else this.#firstTable = table.isOfUse ? "usable" : "empty";
  }

  /** Makes this process a standby, which has loaded its code and waits for `cover` or `start`. */
  *load(): LifecycleSteps {
    this.#phase = "standby";
    yield "startStandbyWatchdog";
    if (this.#isEdge) yield "loadEdgeModules";
    yield "awaitWatchdog";
  }

  /**
   * Makes a standby process serve from the saved routing table, because the active process is
   * stuck.
   */
  *cover(): LifecycleSteps {
    yield "createDataPlane";
    this.#phase = "prepared";
    yield "loadTableFile";
    if (this.#firstTable === "none") return;
    this.#phase = "covering";
    if (this.#isStopping) return;
    yield* ["markStale", "listen", "followSavedTable", "enterSteady"] as const;
  }

  /**
   * Makes a covering process accept on the sockets of all threads. The UDP sockets stay with the
   * unresponsive process, which has the state of their connections and may recover.
   */
  *coverAll(): LifecycleSteps {
    if (this.#phase !== "covering" || this.#isStopping || this.#isSubstitute) return;
    yield "startDataPlaneThreads";
  }

  /**
   * Makes a covering process serve on all sockets. The active process has died, but keeps the database and
   * the health port until a stalled disk lets it exit.
   */
  *substitute(): LifecycleSteps {
    if (this.#phase !== "covering" || this.#isStopping || this.#isSubstitute) return;
    this.#isSubstitute = true;
    yield "listenForHttp3";
    if (!this.#isStopping) yield "startDataPlaneThreads";
  }

  /**
   * Starts everything that is not running yet. An edge listens before it opens the database, so after
   * a restart it serves from the last known routing table while its replica is still starting.
   *
   * Containers can swap addresses while no process runs, so an edge that publishes some listens last,
   * when its Docker source has checked them. Clients wait in the backlog of the supervisor's sockets.
   */
  *start(): LifecycleSteps {
    const from = this.#phase;
    this.#phase = "active";
    const listensLast = this.#isEdge && this.#hasContainers && from === "new";
    // The watchdog starts first so that it also monitors startup.
    yield from === "new" ? "startWatchdog" : "bindHealthPort";
    if (this.#isEdge) {
      yield "enterBoot";
      // The kernel has already assigned some of the waiting connections to the sockets of these threads.
      if (from === "new") yield "preloadDataPlaneThreads";
      if (from === "new" || from === "standby") yield "createDataPlane";
      // Beside a saturated proxy, loading that code takes many seconds, in which the routes are outdated.
      if (from === "new") yield "preloadReplica";
      // A row that crashed the previous process must be quarantined before any row is loaded.
      yield "updateQuarantine";
      if (from !== "covering") yield "loadFirstTable";
      // The drain has already passed the listeners, so it would miss clients accepted from here on.
      if (this.#isStopping) return;
      if (this.#isNew) return yield* this.#join();
      if (this.#isReturning) return yield* this.#rejoin();
      yield "holdUnroutedRequests";
      if (from !== "covering" && !listensLast) yield "listen";
      // A covering process shares its UDP sockets with the stalled one, so it has not read them yet.
      if (!listensLast) yield this.#isSubstitute ? "reclaimHttp3" : "listenForHttp3";
      yield "startSavingTable";
      if (this.#firstTable === "usable" && !listensLast) yield "reportFirstTable";
    } else if (this.#hasDns) {
      yield* ["enterBoot", "createTable", "updateQuarantine", "loadFirstTable"] as const;
      if (this.#isStopping) return;
      yield "startSavingTable";
    }
    yield* this.#startDnsAndHealth({ hasRoutes: this.#firstTable === "usable" });
    if (this.#isStopping) return;
    // Each thread has its share of the connections, and a full or stalled disk blocks the next step.
    if (this.#isEdge && !listensLast && !this.#isSubstitute) yield "startDataPlaneThreads";
    yield "openReplica";
    if (this.#isStopping) return;
    yield "openGlobalReplica";
    if (listensLast) {
      yield* ["awaitReplica", "awaitTable"] as const;
      if (this.#isStopping) return;
      yield* ["listen", "listenForHttp3"] as const;
      if (this.#firstTable === "usable") yield "reportDatabaseTable";
      yield "startDataPlaneThreads";
    }
    // Node writes the compile cache at exit, which a killed process never reaches. Writing hundreds
    // of files takes long enough to need the watchdog's boot budget.
    yield* ["reportServing", "flushCompileCache", "enterSteady"] as const;
  }

  /**
   * Continues the startup of a new edge. It would fail visitors and miss access rules with a part of the
   * cluster's data, so it listens only when it has everything. Until then, clients try the next address.
   */
  *#join(): LifecycleSteps {
    yield* ["reportWaiting", "listenForHttp3"] as const;
    yield* this.#startDnsAndHealth({ hasRoutes: false });
    if (this.#isStopping) return;
    yield "prepareDataPlaneThreads";
    yield "openReplica";
    if (this.#isStopping) return;
    yield* ["openGlobalReplica", "flushCompileCache", "enterSteady", "awaitClusterData"] as const;
    if (this.#isStopping) return;
    yield* ["enableRouting", "listen", "listenForHttp3"] as const;
    if (this.#isStopping) return;
    yield* ["awaitDataPlaneThreads", "startSavingTable", "reportServing"] as const;
  }

  /**
   * Continues the startup of a returning edge, whose routes and access rules may be outdated. It refuses
   * visitors like a new edge, but only for a limited time, in which a faulty disk may not even let it open
   * the database.
   */
  *#rejoin(): LifecycleSteps {
    const hasRoutes = this.#firstTable === "usable";
    yield "listenForHttp3";
    yield* this.#startDnsAndHealth({ hasRoutes });
    if (this.#isStopping) return;
    yield "prepareDataPlaneThreads";
    yield "openReplicasAndAwaitSync";
    if (this.#hasContainers) yield* ["awaitReplicasOpen", "awaitReplica", "awaitTable"] as const;
    if (this.#isStopping) return;
    yield* ["listen", "listenForHttp3", "startSavingTable"] as const;
    if (hasRoutes) yield "reportFirstTable";
    yield* ["awaitReplicasOpen", "reportServing", "flushCompileCache", "enterSteady"] as const;
  }

  *#startDnsAndHealth({ hasRoutes }: { readonly hasRoutes: boolean }): LifecycleSteps {
    if (this.#hasDns) {
      yield "createDns";
      if (this.#isStopping) return;
      if (hasRoutes) yield "enableDns";
      yield "startDns";
    }
    yield "announceHealthPort";
  }

  /** Prepares an upgrade while the old process still has the database, the ports and the clients. */
  *prepare(): LifecycleSteps {
    yield "startStandbyWatchdog";
    if (this.#isEdge) yield* ["createDataPlane", "loadFirstTable"] as const;
    else if (this.#hasDns) yield* ["createTable", "loadFirstTable"] as const;
    if (this.#hasDns) yield "createDns";
    yield "expectHealthPort";
    this.#phase = "prepared";
  }

  /**
   * Completes an upgrade after the old process has handed over. HTTP starts last, when the routing
   * table has caught up with the database, so that no request sees older routes than before.
   */
  *takeOver(): LifecycleSteps {
    this.#phase = "active";
    yield* ["takeOverHealthPort", ...ACQUIRE_STEPS, "awaitReplica"] as const;
    if (this.#isEdge || this.#hasDns) {
      yield "awaitTable";
      if (this.#isStopping) return;
    }
    if (this.#hasRelay && !this.#isStopping) yield "takeOverRelay";
    // The old process keeps answering DNS queries on the same port until it drains.
    if (this.#hasDns) yield* ["enableDns", "takeOverDns"] as const;
    if (this.#isEdge) {
      if (this.#isStopping) return;
      yield* ["enableRouting", "listen", "listenForHttp3", "startSavingTable"] as const;
      yield* ["startDataPlaneThreads", "awaitDataPlaneThreads", "reportDatabaseTable"] as const;
      yield "reportTookOver";
    } else if (this.#hasDns) yield "startSavingTable";
    // Until now, a rollback could have killed this process in the middle of a probe.
    yield* ["acceptHealthProbes", "reportServing", "enterSteady"] as const;
  }

  /** Releases everything that two processes cannot share. HTTP continues, and follows the next process's saves. */
  *handOver(): LifecycleSteps {
    this.#phase = "handingOver";
    yield* ["keepIdleConnections", "detachReplica", "stopSavingTable", "closeQuarantine"] as const;
    // The next process must not report lower usage totals than the API that has just closed.
    yield* ["closeReplicasForHandOver", "saveUsage"] as const;
    if (this.#isEdge) yield "followSavedTable";
    yield* ["handOverHealthPort", "reportHandedOver"] as const;
    this.#phase = "handedOver";
  }

  /** Reverses `handOver` after a failed upgrade. */
  *resume(): LifecycleSteps {
    this.#phase = "active";
    yield* ["stopKeepingIdleConnections", "reclaimHttp3", "bindHealthPort"] as const;
    yield* ACQUIRE_STEPS;
    yield* ["startSavingTable", "reportResumed"] as const;
  }

  /**
   * Drains HTTP, leaves the regional and global clusters and closes the databases. A second call
   * repeats none of that.
   */
  *stop(): LifecycleSteps {
    if (this.#isStopping) return yield "awaitKill";
    this.#isStopping = true;
    // An interrupted handover would leave a database open.
    if (this.#phase === "handingOver") yield "awaitHandOver";
    // The drain makes this process unready, but its successor is ready.
    const hasSuccessor = this.#phase === "handedOver";
    if (hasSuccessor) yield "retireHealthPort";
    yield* ["releaseReplica", "drain", "saveUsage", "leaveClusters", "reportStopped"] as const;
    if (hasSuccessor) yield "awaitHealthConnections";
    yield "stopWatchdog";
  }

  /** Records an unrecoverable failure. Returns whether to kill the process: false if it is stopping. */
  beginKill(): boolean {
    if (this.#isStopping) return false;
    this.#isStopping = true;
    return true;
  }
}

/** Steps that acquire the resources that another process has released. */
const ACQUIRE_STEPS: readonly LifecycleStep[] = [
  "announceHealthPort",
  "reopenQuarantine",
  "openReplica",
  "openGlobalReplica",
];
