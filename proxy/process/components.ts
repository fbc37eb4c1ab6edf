/**
 * Constructs the components of a process and connects them. `App` decides when each one starts.
 *
 * ```
 *  watchdog thread           monitors all event loops and serves the health port
 *  main thread               runs the first data plane (HTTP proxy) and routes messages
 *  data-plane threads        serve HTTP, each on a separate socket
 *  table thread              builds the routing table that all data planes read
 *  certificate thread        looks up stored certificates, if the edge key is configured
 *  DNS thread                answers DNS queries from the routing table, if `[dns]` is present
 *  store and replica threads hold the database and replicate it; a second pair serves `[global]`
 * ```
 *
 * An agent (a replica without a proxy) has no data plane, and has a table thread only for DNS. It
 * never loads the modules of components that it does not have.
 */
import { PatinaError } from "#base/errors.ts";
import { type Logger, LogLevelCell } from "#base/logger.ts";
import type { Http3Status } from "#replica/admin/admin-commands.ts";
import { heldChangesets, NO_QUARANTINE } from "#routing/quarantine/quarantine.ts";
import type { RelayNotice } from "#watchdog/relay-messages.ts";
import type { LoopBeat } from "#watchdog/core/loop-beat.ts";
import { attachLoop, startWatchdog, type Watchdog } from "#watchdog/watchdog.ts";
import type { DataPlane } from "../data-plane/data-plane.ts";
import { QuarantineStore } from "../table-builder/quarantine/quarantine-store.ts";
import type { UsageSaver } from "../usage/usage-saver.ts";
import type { TableReplacement } from "./table/table-replacement.ts";
import { DnsThreadHandle } from "./dns-thread-handle.ts";
import type { EffectiveConfig } from "./effective-config.ts";
import { GLOBAL_LOOPS, GlobalReplica } from "./replicas/global-replica.ts";
import type { Http3Steering } from "./http3-steering.ts";
import { spareOf, type InheritedFds } from "./inherited-fds.ts";
import { logAddresses } from "./log-addresses.ts";
import { MessageRouter } from "./message-router.ts";
import { RelayProcessHandle } from "./relay/relay-process-handle.ts";
import { RegionalReplica } from "./replicas/regional-replica.ts";
import { REPLICA_LOOPS } from "../threads/replica-loops.ts";
import { createReplicaWorkers, ReplicaThreads } from "./replicas/replica-threads.ts";
import { ServingStatus } from "./serving-status.ts";
import type { SharedState } from "./shared-state.ts";
import { DataPlaneThreads } from "./threads/data-plane-threads.ts";
import { EarlyThreads } from "./threads/early-threads.ts";
import type { ThreadData } from "./threads/messages.ts";
import { markWhileBusy } from "./warm-up/busy-marker.ts";
import type { WarmUpPace } from "./warm-up/warm-up.ts";
import { watchdogOptionsOf } from "./watched-loops.ts";
import { CertificateThreadHandle } from "./certificate-thread-handle.ts";

interface ComponentsOptions {
  readonly effective: EffectiveConfig;
  readonly fds: InheritedFds;
  readonly log: Logger;
  readonly shared: SharedState;
  /** Whether the watchdog binds the health port immediately. */
  readonly isServing: boolean;
  readonly isStopping: () => boolean;
  /** Whether the process owns the database and the ports. */
  readonly isActive: () => boolean;
  /** Called after a failure that the process cannot survive. */
  readonly onFailure: (error: unknown) => void;
  /** Called when the replica cannot be restarted within this process. */
  readonly onReplicaUnrecoverable: (error: PatinaError) => void;
  /** Called when an HTTP proxy thread is not restarted in time. */
  readonly onDataPlaneUnrecoverable: (error: PatinaError) => void;
}

/** The components of one process. The constructor starts only the watchdog thread. */
export class Components {
  readonly watchdog: Watchdog;
  /** The main thread's liveness signal to the watchdog. */
  readonly beat: LoopBeat;
  readonly router: MessageRouter;
  readonly status: ServingStatus;
  /**
   * The HTTP proxies (data planes) outside the main thread. It stores messages for threads that
   * start later.
   */
  readonly planes: DataPlaneThreads;
  readonly replica: RegionalReplica;
  /** The replica of the global (cross-region) cluster, or null if none is configured. */
  readonly global: GlobalReplica | null;
  /** Null if `relay.mode` is off. The supervisor starts, replaces and stops the relay process. */
  readonly relay: RelayProcessHandle | null;
  readonly #options: ComponentsOptions;
  readonly #earlyThreads: EarlyThreads;
  readonly #replicaWorkers = createReplicaWorkers();
  #plane: DataPlane | null = null;
  #http3: Http3Steering | null = null;
  #table: TableReplacement | null = null;
  #quarantine: QuarantineStore | null = null;
  #dns: DnsThreadHandle | null = null;
  #certificates: CertificateThreadHandle | null = null;
  #usageSaver: UsageSaver | null = null;

  constructor(options: ComponentsOptions) {
    this.#options = options;
    const { effective, fds, log, shared, isServing, isStopping, onFailure } = options;
    const { metrics, globalMetrics } = shared;
    this.watchdog = startWatchdog(
      watchdogOptionsOf({ effective, fds, isServing, metrics: metrics.plan, globalMetrics }),
      { onStall: ({ loop }) => this.#onStall(loop) },
    );
    this.router = new MessageRouter(this, {
      isStopping,
      onReplicaStatus: (event) => {
        if (event.kind === "started") {
          this.replica.started();
          logAddresses(effective, event.gossip, this.watchdog.healthSocket?.port);
        }
        this.status.handleReplicaEvent(event);
      },
    });
    const { mode, config } = effective;
    // A standby or an upgrade's process continues with the routes of a running edge.
    const awaitsEndpoints = isServing && mode === "edge" && config.sources.kubernetes !== undefined;
    this.status = new ServingStatus(this, {
      mode,
      usesCorrosion: config.replica.engine === "corrosion",
      awaitsEndpoints,
      awaitsSync: isServing,
      log,
      isStopping,
      onFailure,
    });
    this.#earlyThreads = new EarlyThreads(log);
    this.planes = this.#createDataPlaneThreads();
    this.replica = this.#createReplica();
    this.global = this.#createGlobalReplica();
    this.relay = config.relay.mode === "off" ? null : this.#createRelay();
    this.beat = attachLoop(this.watchdog.loopPlan("main")).beat;
  }

  /** The main thread's HTTP proxy, or null before `createDataPlane`. */
  get plane(): DataPlane | null {
    return this.#plane;
  }

  /**
   * The thread that builds the routing table, or null before `loadEdgeModules` or
   * `createDataPlane`.
   */
  get table(): TableReplacement | null {
    return this.#table;
  }

  /**
   * The list of changes withheld after stalls, or null until the data plane is created or the
   * replica is opened.
   */
  get quarantine(): QuarantineStore | null {
    return this.#quarantine;
  }

  /** The DNS server, or null before `createDns`. */
  get dns(): DnsThreadHandle | null {
    return this.#dns;
  }

  /** Null before `listenForHttp3`, and if HTTP/3 is off. */
  get http3(): Http3Steering | null {
    return this.#http3;
  }

  /** Null on an agent. */
  get http3Status(): Http3Status | null {
    const { config, mode } = this.#options.effective;
    if (mode === "agent") return null;
    const status = this.#plane?.address ? this.#http3?.status : undefined;
    return status ?? { state: config.proxy.http3 ? "starting" : "off" };
  }

  /** Starts an agent's table thread. */
  async createTable(): Promise<void> {
    this.#quarantine = this.#readQuarantine();
    await this.#startTable();
  }

  /** Creates the DNS server, which does not listen yet. */
  createDns(): void {
    const { log, shared } = this.#options;
    this.#dns = new DnsThreadHandle({
      watchdog: this.watchdog,
      log,
      data: { ...this.#threadData("dns"), table: shared.ofDns() },
      onReplaced: (cause) => shared.dnsReplaced(cause),
    });
  }

  /** Starts the thread that builds the routing table, and loads the HTTP proxy's code. */
  async loadEdgeModules(): Promise<void> {
    await Promise.all([this.#startTable(), import("../data-plane/data-plane.ts")]);
  }

  /** Creates the main thread's HTTP proxy, which does not listen yet. */
  async createDataPlane(): Promise<void> {
    const { effective, log, fds, shared } = this.#options;
    this.#quarantine = this.#readQuarantine();
    // The first request waits for these two threads, so they load their code while this one does.
    const certificates = this.#startCertificateThread();
    await this.#startTable();
    const { DataPlane } = await import("../data-plane/data-plane.ts");
    await this.#startUsageSaver();
    const plane = new DataPlane({
      loop: "main",
      config: effective.config,
      addonPath: effective.addonPath,
      metrics: shared.metrics.writer(0),
      beat: this.beat,
      log,
      ...shared.ofMain,
      usage: shared.usage?.banks["main"],
      onAppUsed: (use) => this.router.fromDataPlane({ kind: "appUsed", ...use }),
      onHostMoved: (nodeId) => this.router.fromDataPlane({ kind: "hostMoved", nodeId }),
      onWake: (request) => this.router.fromDataPlane(request),
      onBound: (update) => this.router.fromDataPlane(update),
    });
    plane.prepare({ http: fds.http[0] ?? null, https: fds.https[0] ?? null, tcp: fds.tcp });
    this.#plane = plane;
    markWhileBusy(effective, shared.metrics, log);
    shared.outputs.start(shared.metrics.writer(0), log, shared.logLevel);
    certificates?.activate();
  }

  /** Starts HTTP/3 on the main thread, if it is enabled. A failure is only logged. See `DataPlane`. */
  async listenForHttp3(): Promise<void> {
    const { effective, fds, log } = this.#options;
    if (!effective.config.proxy.http3 || this.#plane === null) return;
    const { Http3Steering } = await import("./http3-steering.ts");
    this.#http3 ??= new Http3Steering({ effective, grant: fds.http3, log });
    await this.#http3.start(this.#plane);
  }

  /** Resolves when the usage that this process has served so far is on disk, or the save has failed. */
  async saveUsage(): Promise<void> {
    await this.#usageSaver?.save();
  }

  /** Stops the certificate thread, which closes its connections to the databases. */
  async stopCertificateThread(): Promise<void> {
    await this.#certificates?.stop();
  }

  /** Starts the other threads in advance, and resolves when they have warmed up. */
  async warmUpThreads({ signal, pauseFactor }: WarmUpPace): Promise<void> {
    // After a takeover, all clients reconnect at once, and each handshake waits for this thread.
    this.#startCertificateThread();
    const { effective, shared } = this.#options;
    const data = { isEarly: true, effective, logLevel: shared.logLevel, pauseFactor } as const;
    const warmUp = (name: string): Promise<void> => this.#earlyThreads.warmUp(name, data, signal);
    await Promise.all([...shared.dataPlaneNames.map(warmUp), this.preloadReplica()]);
  }

  /** Starts the data-plane threads, which only load their code until `startDataPlaneThreads`. */
  preloadDataPlaneThreads(): void {
    const { effective, shared } = this.#options;
    const data = {
      isEarly: true,
      effective,
      logLevel: shared.logLevel,
      pauseFactor: null,
    } as const;
    for (const name of shared.dataPlaneNames) this.#earlyThreads.start(name, data);
  }

  /** Starts the store and replica threads, which only load their code until the database is opened. */
  async preloadReplica(): Promise<void> {
    const { log } = this.#options;
    await Promise.all(Object.values(this.#replicaWorkers).map((thread) => thread.preload(log)));
  }

  startDataPlaneThreads({ listensWhenReady = false } = {}): void {
    const { fds, shared } = this.#options;
    for (const [index, name] of shared.dataPlaneNames.entries()) {
      const data = { ...this.#threadData(name), ...shared.ofThread(name), listensWhenReady };
      const own = {
        http: fds.http[index + 1] ?? null,
        https: fds.https[index + 1] ?? null,
        tcp: fds.tcp,
      };
      const http3 = this.#http3?.socketOf(index + 1) ?? null;
      const spare = spareOf(fds, index);
      this.planes.start({
        name,
        data,
        fds: { ...own, http3 },
        spare: spare && { ...spare, http3 },
      });
    }
    const steering = this.#http3;
    void this.planes.listening().then(() => {
      // After a handover, new connections belong to the next process.
      steering?.includeAllThreads({ isActive: this.#options.isActive() });
    });
  }

  /** Rereads the quarantine file, which another process may have changed during an upgrade. */
  async reopenQuarantine(): Promise<void> {
    const before = JSON.stringify(this.#quarantine?.state);
    await this.#quarantine?.stop();
    this.#quarantine = this.#readQuarantine();
    await this.#quarantine.processStallReports();
    const { state } = this.#quarantine;
    if (JSON.stringify(state) === before) return;
    this.router.sendToTable({ kind: "quarantine", state, isRefeed: true });
  }

  /** Starts the thread if it is not running yet. Returns null if the edge has no stored certificates. */
  #startCertificateThread(): CertificateThreadHandle | null {
    const { effective, log, shared } = this.#options;
    const { config } = effective;
    const keyFile = config.certificates.edge_key_file;
    if (keyFile === undefined || (config.proxy.tls.addr ?? config.global) === undefined)
      return null;
    const data = { config, keyFile, logLevel: shared.logLevel };
    return (this.#certificates ??= new CertificateThreadHandle(
      data,
      log,
      shared.metrics.writer(0),
    ));
  }

  #onStall(loop: string): void {
    const replicaLoop = REPLICA_LOOPS.find((name) => name === loop);
    if (replicaLoop !== undefined) this.replica.stalled(replicaLoop);
    else if (loop === "table") this.#table?.stalled();
    else if (loop === "dns") this.#dns?.stalled();
    else if (Object.values(GLOBAL_LOOPS).includes(loop)) this.global?.stalled(loop);
    else this.planes.stalled(loop);
  }

  #createRelay(): RelayProcessHandle {
    const { effective, fds, log, shared } = this.#options;
    if (fds.relay === null)
      throw new PatinaError("UPGRADE_REFUSED", "the supervisor runs no relay; restart Patina");
    const handle = new RelayProcessHandle({
      config: effective.config,
      log,
      logLevel: new LogLevelCell(shared.logLevel),
      metrics: shared.metrics,
      bank: shared.relayBank,
      // A write fails only if the supervisor has died, upon which the watchdog stops this process.
      send: (message) => void process.send?.(message, () => undefined),
    });
    process.on("message", (notice: RelayNotice) => handle.receive(notice));
    return handle;
  }

  #createDataPlaneThreads(): DataPlaneThreads {
    const { effective, log, shared, onFailure, onDataPlaneUnrecoverable } = this.#options;
    return new DataPlaneThreads({
      watchdog: this.watchdog,
      log,
      early: this.#earlyThreads,
      replaceLimitMs: effective.config.watchdog.replace_ms,
      onDistanceUpdate: (update) => this.router.fromDataPlane(update),
      onWake: (request) => this.router.fromDataPlane(request),
      onEnded: (data) => shared.forget(data),
      onReplaced: (cause) => shared.planeReplaced(cause),
      onFailure,
      onUnrecoverable: onDataPlaneUnrecoverable,
    });
  }

  #createReplica(): RegionalReplica {
    const { log, shared, onFailure, onReplicaUnrecoverable } = this.#options;
    return new RegionalReplica({
      watchdog: this.watchdog,
      log,
      openThreads: () => this.#openReplicaThreads(),
      onOpened: (threads) => {
        this.status.replicaOpened();
        this.#table?.follow(() => threads.connect());
      },
      onDetached: async () => {
        this.status.replicaDetached();
        await this.#table?.pause();
      },
      onReplaced: (cause) => shared.replicaReplaced(cause),
      onFailure,
      onUnrecoverable: onReplicaUnrecoverable,
    });
  }

  async #openReplicaThreads(): Promise<ReplicaThreads> {
    const { effective, log, shared } = this.#options;
    const quarantine = (this.#quarantine ??= this.#readQuarantine());
    await quarantine.processStallReports();
    return await ReplicaThreads.open({
      workers: this.#replicaWorkers,
      held: heldChangesets(quarantine.state),
      ...shared.forReplica(),
      replica: this.#threadData("replica"),
      store: { beat: this.watchdog.loopPlan("store"), fault: effective.config.fault.stall_changes },
      log,
      metrics: shared.metrics.writer(0),
      events: {
        event: (event) => this.router.fromReplica(event),
        lost: (loop, error) => this.replica.crashed(loop, error),
      },
    });
  }

  #createGlobalReplica(): GlobalReplica | null {
    const { effective, log, shared } = this.#options;
    if (shared.globalMetrics === null) return null;
    return new GlobalReplica({
      effective,
      metrics: shared.globalMetrics,
      shared,
      watchdog: this.watchdog,
      log,
      held: async () => {
        await this.#quarantine?.processStallReports();
        return heldChangesets(this.#quarantine?.state ?? NO_QUARANTINE);
      },
      caughtUp: async () => await this.#table?.caughtUp({ source: "global" }),
      onOpen: (connect) => this.#table?.follow(connect, "global"),
      onWritable: () => this.router.sendToTable({ kind: "globalOpen" }),
      onEvent: (event) => this.router.fromGlobalReplica(event),
    });
  }

  async #startTable(): Promise<void> {
    const { log, shared, onFailure } = this.#options;
    const { startTable } = await import("./table/table-start.ts");
    this.#table ??= startTable({
      watchdog: this.watchdog,
      log,
      shared,
      data: this.#threadData("table"),
      quarantine: () => this.#quarantine,
      sendToReplica: (command) => this.replica.send(command),
      sendToGlobal: (command) => this.global?.send(command),
      onFailure,
    });
  }

  async #startUsageSaver(): Promise<void> {
    const { effective, log, shared, isActive } = this.#options;
    if (shared.usage === undefined) return;
    const { UsageSaver } = await import("../usage/usage-saver.ts");
    const intervalMs = effective.config.usage.save_interval_ms;
    this.#usageSaver = new UsageSaver(shared.usage, log);
    // The active process serves the API, and knows the usage of other processes only from their files.
    this.#usageSaver.start(() => (isActive() ? intervalMs : Math.min(intervalMs, 1_000)));
  }

  #readQuarantine(): QuarantineStore {
    const { effective, log, shared } = this.#options;
    return new QuarantineStore({
      stateFolder: effective.stateFolder,
      holdMs: effective.config.watchdog.quarantine_ms,
      log,
      metrics: shared.metrics.writer(0),
      onChange: (state, isRefeed) => this.router.quarantineChanged(state, isRefeed),
    });
  }

  #threadData(name: string): ThreadData {
    return this.#options.shared.threadData(name, this.watchdog.loopPlan(name));
  }
}
