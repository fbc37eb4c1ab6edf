/**
 * The data plane of one thread: an HTTP engine and its listening sockets. It only reads the routing
 * table, which another thread builds (`route-builder.ts`), and runs no code when the table changes.
 */
import type { HttpsState } from "#base/net/https-state.ts";
import { assert, errorText, PatinaError } from "#base/errors.ts";
import { lazyImport } from "#base/lazy-import.ts";
import type { Logger } from "#base/logger.ts";
import { isLoopbackHost } from "#base/net/host-port.ts";
import type { MetricGauge, MetricWriter } from "#base/shared-memory/metric-slots.ts";
import { withinLimit } from "#base/time-limit.ts";
import { ConnectionSlots, type ConnectionSlotsPlan } from "../upstream/core/connection-slots.ts";
import { RateTable, type RateTablePlan } from "#routing/rates/rate-table.ts";
import { attachReader, type SharedTablePlan } from "#routing/table/shared-table.ts";
import type { TableReader } from "#routing/table/table-reader.ts";
import type { LoopBeat } from "#watchdog/core/loop-beat.ts";
import { AccessLog } from "../access-log/access-log.ts";
import { SESSION_CHANGED } from "../tcp/postgres-sessions.ts";
import { WakingPicker, type WakingPickerOptions } from "./waking-picker.ts";
import { noteRequest } from "../threads/breadcrumbs.ts";
import type { PatinaConfig } from "../config/config.ts";
import { EngineMetrics } from "./engine-metrics.ts";
import { RegionFlows, REGION_FLOWS } from "./region-flows.ts";
import { tcpDelays, withFaultPaths } from "./fault.ts";
import { createEngine, type Engine } from "./engine.ts";
import type { ConnectionCounts } from "../upstream/types.ts";
import { connectionCountsOf } from "./connection-counts.ts";
import { ProcessLimits, type ProcessLimitsPlan } from "../exchange/core/process-limits.ts";
import { BlockList } from "../listeners/block-list.ts";
import { createHttpListener, type HttpListener } from "../listeners/http-listener.ts";
import { listenerOptionsOf } from "../listeners/listener-options.ts";
import { connectionLimitsOf } from "../listeners/host-limits.ts";
import { OwnListeners, type ListenerBound } from "../listeners/own-listeners.ts";
import type { TcpListeners } from "../listeners/tcp-listeners.ts";
import type { TcpRouting } from "../listeners/tcp-routing.ts";
import { PeerGate } from "../removals/peer-gate.ts";
import { HOST_POLICIES } from "../tls/host-verifier.ts";
import { openSockets } from "../sockets/open-sockets.ts";
import { sharedNowMs } from "../threads/shared-clock.ts";
import { andThen, type Pending } from "../tls/pending.ts";
import { type ReloadingTls, watchGatewayTls, watchMachineTls } from "../tls/reloading-tls.ts";
import { type StoredCertificateSource, TlsAcceptor } from "../tls/tls-acceptor.ts";
import { routerHealthOf } from "./health-reports.ts";
import { TableRouter, type TableRouterOptions } from "../upstream/table-router.ts";
import { RequestMeters } from "../usage/request-meter.ts";
import type { UsageBank } from "../usage/usage-layout.ts";
import { UsageRecorder } from "../usage/usage-recorder.ts";
import { OUTDATED_ROUTES, type PlaneUpdate } from "./updates.ts";
import { Tracer, type TracerOptions } from "../tracing/tracer.ts";
import { probeConnect } from "../upstream/connect-probe.ts";
import { FailingBackends } from "./failing-backends.ts";
import { APP_LATENCIES, LatencySampler } from "./latency-sampler.ts";
import { RequestRecorder } from "./request-recorder.ts";
import { engineConfigOf, limitTexts, processMaximaOf } from "./engine-config.ts";
import { challengeLookup } from "./challenge-lookup.ts";
import { Http3Service, type Http3Socket } from "./http3-service.ts";
import { ThreadBus } from "../threads/thread-bus.ts";
import { CertificateReports } from "./certificate-reports.ts";
import { PLAN_REQUEST, type PlanQuery, type RequestPlan } from "./dry-run/request-plan.ts";
import type { RequestPlanner } from "./dry-run/request-planner.ts";
import { socketBytesOf, socketMemory } from "../sockets/socket-memory.ts";
import { RelayDialer } from "../relay/edge/relay-dialer.ts";

interface DataPlaneOptions {
  /** Name of the event loop that the data plane runs on. */
  readonly loop: string;
  readonly config: PatinaConfig;
  /** The state directory, which has the removed hosts. Without it, no gateway peer counts as removed. */
  readonly stateFolder?: string;
  /** Path of the native socket addon. Without it, Node's sockets are used. */
  readonly addonPath?: string | undefined;
  readonly metrics: MetricWriter;
  readonly beat: LoopBeat;
  readonly log: Logger;
  /** The shared memory with the routing table and the counts of requests in flight. */
  readonly table: SharedTablePlan;
  /** The upstream connection counts, shared with the other data-plane threads. */
  readonly load: ConnectionSlotsPlan;
  /** The process-wide limits, shared with the other data-plane threads. */
  readonly limits: ProcessLimitsPlan;
  /** The usage of rate limits, shared with the other data-plane threads. */
  readonly rates: RateTablePlan;
  /** This thread's counters for apps and machines. Without them, usage is not counted. */
  readonly usage?: UsageBank | undefined;
  /** TLS session ticket keys, which are the same on all threads. */
  readonly ticketKeys: Uint8Array;
  readonly outputs?: PlaneOutputs;
  /**
   * Called when a host's measured round-trip time no longer matches its position in the routing
   * table.
   */
  readonly onHostMoved: (nodeId: string) => void;
  readonly onAppUsed?: TableRouterOptions["onAppUsed"];
  /** Called when a request needs a stopped machine to be started. */
  readonly onWake: WakingPickerOptions["onWake"];
  /** Called when a listener has been bound. */
  readonly onBound: (update: ListenerBound) => void;
}

/** The memory of the `RecordRing`s through which a data plane passes data to other threads. */
export interface PlaneOutputs {
  /** Set if the access log goes to standard output. */
  readonly stdout?: SharedArrayBuffer | undefined;
  /** Receives slow and failed requests. */
  readonly requests?: SharedArrayBuffer | undefined;
  /** Set if tracing is on. */
  readonly traces?: Pick<TracerOptions, "ring" | "sampler"> | undefined;
}

/**
 * Listening sockets inherited from the supervisor. If one is null, the data plane binds the
 * configured address itself.
 */
export interface ListenFds {
  readonly http: number | null;
  readonly https: number | null;
  /** The sockets of `[proxy.tcp]`, which all threads share. */
  readonly tcp?: readonly number[];
  /** The UDP socket on which `listen` also serves HTTP/3. */
  readonly http3?: Http3Socket | null;
}

const loadPlanner = lazyImport(() => import("./dry-run/request-planner.ts"));

export class DataPlane {
  readonly #options: DataPlaneOptions;
  readonly #table: TableReader;
  readonly #router: TableRouter;
  readonly #waker: WakingPicker;
  readonly #usage: UsageRecorder | undefined;
  readonly #backends: FailingBackends;
  readonly #own: OwnListeners;
  readonly #bus: ThreadBus;
  readonly #blockList: BlockList;
  readonly #limits: ProcessLimits;
  readonly #connectionCounts: ConnectionCounts;
  readonly #machineTls: ReloadingTls | undefined;
  /** The stored certificates, if a handshake fails for a name that has none. */
  #onlyCertificates: StoredCertificateSource | undefined;
  readonly #gatewayTls: ReloadingTls | undefined;
  readonly #gatewayPeers: PeerGate | undefined;
  readonly #relays: RelayDialer | undefined;
  readonly #engine: Engine;
  readonly #accessLog: AccessLog | null;
  /** Whether an upgrade has handed over to another process, which accepts the new connections. */
  #hasSuccessor = false;
  #isDraining = false;
  #endSyncWait: (() => void) | undefined;
  /** Set once the supervisor is stopping. See `LastDrainUpdate`. */
  #passed: readonly string[] | null = null;
  readonly #stale: MetricGauge;
  readonly #listeners: HttpListener[] = [];
  readonly #http3: Http3Service | undefined;
  #http3Socket: Http3Socket | null = null;
  #tcpListeners: TcpListeners | null = null;
  #tcpFds: readonly number[] = [];
  #planner: RequestPlanner | undefined;
  /** The listener options that `prepare` has computed for `listen`. */
  #prepared: ReturnType<typeof listenerOptionsOf> | null = null;

  constructor(options: DataPlaneOptions) {
    const { config, metrics, onHostMoved, onAppUsed } = options;
    this.#options = options;
    this.#bus = new ThreadBus(config);
    const connections = connectionLimitsOf(config, "edge");
    this.#limits = new ProcessLimits(options.limits, processMaximaOf(config.proxy, connections));
    this.#connectionCounts = connectionCountsOf(new ConnectionSlots(options.load), this.#limits);
    this.#own = new OwnListeners({ config, log: null, onChange: () => undefined });
    const table = (this.#table = attachReader(options.table));
    const usage = (this.#usage = options.usage && new UsageRecorder(options.usage, options.log));
    const backends = (this.#backends = this.#watchBackends());
    const latencies = new LatencySampler((samples) => this.#bus.publish(APP_LATENCIES, samples));
    const health = routerHealthOf(config.proxy, { ...options, usage, backends, latencies });
    this.#router = new TableRouter({ table, nowMs: sharedNowMs, onHostMoved, onAppUsed, health });
    this.#blockList = new BlockList({ router: this.#router, metrics, log: options.log });
    this.#accessLog = openAccessLog(options);
    this.#waker = new WakingPicker({
      router: this.#router,
      table,
      nowMs: sharedNowMs,
      onWake: options.onWake,
      onChange: () => this.#engine.serveQueue(),
    });
    this.#http3 = config.proxy.http3 ? new Http3Service() : undefined;
    const { stateFolder, log } = options;
    if (config.global && stateFolder)
      this.#gatewayPeers = new PeerGate(HOST_POLICIES.gateway, stateFolder, config);
    this.#gatewayTls =
      config.global && watchGatewayTls(config.global.gossip.tls, log, this.#gatewayPeers?.check);
    const { upstream_tls: trust } = config.proxy;
    if ((trust.ca_file ?? trust.server_name) !== undefined)
      this.#machineTls = watchMachineTls(trust, log);
    const { connections_max, http2_window_bytes_max, threads } = config.proxy;
    socketMemory.bytesMax = socketBytesOf(connections_max, http2_window_bytes_max) / threads;
    if (stateFolder)
      this.#relays = new RelayDialer({
        config,
        stateFolder,
        log,
        windows: this.#limits.windows,
        onProgress: () => options.beat.finishStep(),
      });
    this.#engine = this.#createEngine();
    this.#stale = metrics.gauge("patina_route_stale");
  }

  /** Address of the HTTP listener, or null before `listen`. */
  get address(): { address: string; port: number } | null {
    return this.#listeners[0]?.address ?? null;
  }

  /** Sets the metric that shows whether the routing table may be out of date. */
  setStale(isStale: boolean): void {
    this.#stale.set(isStale ? 1 : 0);
  }

  /** Marks the routing table as completely loaded. */
  setReady(): void {
    this.#router.isReady = true;
  }

  /**
   * Loads everything that `listen` needs, without accepting traffic. Throws
   * `CERTIFICATE_UNREADABLE` if a certificate cannot be loaded. `stored` supplies certificates if no edge
   * key is configured.
   */
  prepare(fds: ListenFds, stored?: StoredCertificateSource): void {
    const { config, ticketKeys, metrics, log } = this.#options;
    this.#tcpFds = fds.tcp ?? [];
    this.#http3Socket = fds.http3 ?? null;
    const reports = new CertificateReports(this.#bus, (name) => this.#router.appOf(name));
    this.#prepared = listenerOptionsOf(config, fds, {
      bus: this.#bus,
      onUnmatched: reports.onUnmatched,
      ticketKeys,
      stored,
      blockList: this.#blockList,
      limits: this.#limits,
      metrics,
      log,
      onProgress: () => this.#options.beat.progress(),
      onHandshakeStep: () => this.#options.beat.finishStep(),
    });
    const https = this.#prepared.find(({ tls, isGateway }) => tls && isGateway !== true)?.tls;
    if (this.#options.loop === "main") {
      if (https) reports.serve(https);
      this.#bus.serve(PLAN_REQUEST, (query) => this.planRequest(query));
    }
    const hasFallback =
      config.proxy.tls.certificates.length > 0 || https?.defaultName !== undefined;
    this.#onlyCertificates = hasFallback ? undefined : https?.stored;
  }

  /**
   * Starts accepting traffic. Call `prepare` first. If `sinceMs` is given, logs the time elapsed
   * since then. Rejects with `LISTEN_FAILED` if a socket cannot be bound.
   */
  async listen({ sinceMs }: { readonly sinceMs?: number } = {}): Promise<void> {
    this.#blockList.start();
    const routing = await this.#loadTcpRouting();
    for (const one of this.#prepared ?? []) {
      const tcp =
        this.#options.config.proxy.tcp.sni && one.isGateway !== true ? routing : undefined;
      const admitPeer = one.isGateway === true ? this.#gatewayPeers?.check : undefined;
      this.#listeners.push(
        await createHttpListener({ ...one, tcp, admitPeer, engine: this.#engine }),
      );
    }
    if (routing !== undefined) await this.#listenForTcp(routing);
    if (this.#http3Socket !== null) await this.listenForHttp3(this.#http3Socket);
    for (const [at, { address }] of this.#listeners.entries()) {
      const places = [{ host: address.address, port: address.port }];
      const name = this.#prepared?.[at]?.name ?? (at === 0 ? "HTTP" : "HTTPS");
      const update = { kind: "bound", name, places } as const;
      this.#own.bound(update);
      this.#options.onBound(update);
    }
    if (sinceMs === undefined) return;
    // The time from startup to listening is how long a restart leaves clients without responses.
    const bootMs = Math.round(performance.now() - sinceMs);
    const where = `HTTP on ${this.address?.address}:${this.address?.port}`;
    this.#options.log.info?.("listening", where, { bootMs, sockets: this.#engine.sockets.name });
  }

  /**
   * Serves HTTP/3 with the HTTPS listener's settings. Before `listen`, it refuses all connections, which
   * the kernel does not do for a UDP socket. See `Http3Service.start`.
   */
  async listenForHttp3(socket: Http3Socket, steer = (): void => undefined): Promise<void> {
    const { log, metrics } = this.#options;
    const engine = this.#engine;
    const https = this.#prepared?.[1];
    assert(https?.tls !== undefined, "HTTP/3 needs a prepared HTTPS listener");
    if (engine.sockets.name !== "native") {
      throw new PatinaError("LISTEN_FAILED", "it needs the sockets addon, which is not in use");
    }
    const listener = this.#listeners[1];
    const refuses = listener === undefined;
    const acceptor =
      listener?.acceptor ?? new TlsAcceptor({ ...https.tls, sockets: engine.sockets });
    if (refuses) acceptor.close();
    const port = listener?.address.port ?? 0;
    const options = { ...https, ...socket, port, engine, acceptor, log, metrics, refuses };
    await this.#http3?.start(options, steer);
  }

  /** Predicts what this data plane would do with a request, without any effect on real ones. */
  async planRequest(query: PlanQuery): Promise<RequestPlan> {
    const { RequestPlanner } = await loadPlanner();
    this.#planner ??= new RequestPlanner({
      config: this.#options.config,
      engine: this.#engine,
      table: this.#table,
      waker: this.#waker,
      blockList: this.#blockList,
      listeners: this.#listeners,
      tcpPlaces: () => this.#tcpListeners?.places ?? [],
      httpsStateOf: (host) => this.#httpsStateOf(host),
    });
    return await this.#planner.plan(query);
  }

  /** Applies an update from another thread. */
  handleUpdate(update: PlaneUpdate): void {
    if (update.kind === "bound") return this.#own.bound(update);
    if (update.kind === "tookOver") return this.#http3?.takeOver();
    if (update.kind === "caughtUp") return this.#relays?.expectHostsSoon();
    if (update.kind === "firstSync") {
      if (!update.isAwaited) this.#endSyncWait?.();
      this.#endSyncWait = update.isAwaited ? this.#engine.awaitFirstSync() : undefined;
      return;
    }
    if (update.kind === "lastDrain") return void (this.#passed = update.passed);
    if (update.kind === "keepIdle") {
      this.#hasSuccessor = update.keepsIdle;
      if (this.#isDraining && !update.keepsIdle) this.#waker.stop();
      return this.#engine.keepIdle(update.keepsIdle);
    }
    void this.reloadCertificates();
  }

  /** Reloads changed certificate files now, instead of waiting for the periodic check. */
  async reloadCertificates(): Promise<void> {
    const listeners = this.#listeners.map((listener) => listener.refreshCertificates());
    const clients = [this.#machineTls, this.#gatewayTls].flatMap((tls) => tls?.refresh() ?? []);
    await Promise.all([...listeners, ...clients]);
  }

  /**
   * Finishes the requests in flight and stops. Returns the number of aborted connections.
   *
   * Closing an idle connection can lose a request that is already on its way, whereas a response with
   * `Connection: close` ends the connection safely. Clients therefore get `proxy.drain_wait_ms` to send
   * another request, and during an upgrade most of `deadlineMs`.
   */
  async drain(deadlineMs: number): Promise<number> {
    this.#options.beat.enter("drain");
    this.#engine.startDraining();
    this.#isDraining = true;
    // A client that reconnects after a GOAWAY must reach the successor, because it retries only a few times.
    if (this.#hasSuccessor) this.#stopAccepting();
    else {
      this.#waker.stop();
      // A browser would otherwise return over QUIC after each GOAWAY. It can still use TCP.
      this.#http3?.stop({ refuses: true });
    }
    const endMs = performance.now() + deadlineMs;
    const waitMs = Math.min(this.#options.config.proxy.drain_wait_ms, deadlineMs);
    // The engine does not count the connections that are still in their TLS handshake.
    const mayHaveHandshakes = this.#hasSuccessor && this.#listeners.some((one) => one.acceptor);
    const isAccepting = !this.#hasSuccessor;
    // An idle thread must not shut down the sockets that it shares with a busy one.
    const hasClients =
      this.#engine.connectionCount > 0 || (isAccepting && this.#limits.connections.count > 0);
    const isQuiet = !hasClients && !mayHaveHandshakes;
    if (!isQuiet) await new Promise((resolve) => setTimeout(resolve, waitMs));
    if (isAccepting) await this.#closeListeners(waitMs);
    const leftMs = Math.max(0, endMs - performance.now());
    const keptMs = Math.max(0, leftMs - deadlineMs * (1 - KEEP_IDLE_SHARE));
    const timer = setTimeout(() => this.#engine.keepIdle(false), keptMs);
    const abortedCount = await this.#engine.drain(leftMs, this.#awaitHandshakes(leftMs));
    clearTimeout(timer);
    for (const listener of this.#listeners) await listener.close();
    this.#tcpListeners?.close();
    // The kernel still directs new clients to this thread's UDP socket while the other threads drain.
    await this.#http3?.closeAfter(
      () => this.#limits.connections.count === 0 || performance.now() >= endMs,
    );
    this.#blockList.stop();
    this.#backends.stop();
    this.#gatewayPeers?.close();
    this.#relays?.close();
    this.#machineTls?.close();
    this.#gatewayTls?.close();
    // An open channel would keep the plane and its shared memory alive.
    this.#bus.close();
    await this.#accessLog?.close();
    return abortedCount;
  }

  /** Stops accepting. If the supervisor is stopping, clients would otherwise wait in its sockets in vain. */
  async #closeListeners(waitMs: number): Promise<void> {
    if (this.#passed !== null) {
      const isLocal = this.#listeners.every(({ address }) => isLoopbackHost(address.address));
      await this.#engine.sockets.refuse?.(
        this.#passed,
        isLocal ? 0 : Math.min(waitMs, TCP_HANDSHAKE_MS),
      );
    }
    this.#stopAccepting();
  }

  /** Waits for the connections that the engine does not know yet, because they are in a TLS handshake. */
  #awaitHandshakes(limitMs: number): Promise<unknown> {
    const all = [
      ...this.#listeners.map(({ arrivals }) => arrivals),
      ...(this.#tcpListeners?.arrivals ?? []),
    ];
    const closed = Promise.all(all.map((arrivals) => arrivals.whenClosed()));
    return withinLimit(closed, Math.min(limitMs, TLS_HANDSHAKE_MS), null);
  }

  #stopAccepting(): void {
    for (const listener of this.#listeners) listener.stop();
    this.#tcpListeners?.stop();
    this.#http3?.stop({ refuses: this.#passed?.includes("https") === false });
  }

  /** Returns undefined if `[proxy.tcp]` enables nothing. */
  async #loadTcpRouting(): Promise<TcpRouting | undefined> {
    const { beat, config, metrics } = this.#options;
    const { head_timeout_ms: preambleMs, tcp } = config.proxy;
    if (!tcp.sni && tcp.ports.length === 0 && tcp.postgres_addr === undefined) return undefined;
    const { TcpRouting } = await import("../listeners/tcp-routing.ts");
    const onProgress = (): void => beat.progress();
    const { PostgresSessions } = await import("../tcp/postgres-sessions.ts");
    const bus = this.#bus;
    const sessions = new PostgresSessions((change) => bus.publish(SESSION_CHANGED, change));
    bus.subscribe(SESSION_CHANGED, (change) => sessions.apply(change));
    return new TcpRouting({ table: this.#table, metrics, sessions, preambleMs, onProgress });
  }

  async #listenForTcp(routing: TcpRouting): Promise<void> {
    const { config, loop, onBound } = this.#options;
    const { TcpListeners } = await import("../listeners/tcp-listeners.ts");
    this.#tcpListeners = new TcpListeners({
      tcp: config.proxy.tcp,
      fds: this.#tcpFds,
      isMainThread: loop === "main",
      reusePort: config.proxy.threads > 1,
      // The TCP ports have the same limits, block list and load balancers as the HTTP listener.
      rules: this.#prepared?.[0] ?? {},
      engine: this.#engine,
      routing,
      acceptor: this.#listeners[1]?.acceptor ?? null,
    });
    await this.#tcpListeners.start();
    const update = { kind: "bound", name: "TCP", places: this.#tcpListeners.places } as const;
    this.#own.bound(update);
    onBound(update);
  }

  #watchBackends(): FailingBackends {
    const { config, log } = this.#options;
    const tcpConnectAs = config.local_services.tcp_connect_as;
    return new FailingBackends({
      log,
      nowMs: sharedNowMs,
      isInService: (backend) => !this.#router.isGone(backend) && !this.#router.isHostDown(backend),
      isUnreachable: (backend) => this.#router.isUnreachable(backend),
      onReachable: (backend) => this.#router.clearBackoff(backend),
      probe: (backend) =>
        probeConnect(backend, { sockets: this.#engine.sockets, hosts: this.#relays, tcpConnectAs }),
    });
  }

  #createEngine(): Engine {
    const { config, metrics, beat } = this.#options;
    const { proxy, fault } = config;
    const log = this.#accessLog;
    const bus = this.#bus;
    bus.subscribe(OUTDATED_ROUTES, (routes) => this.#engine.closeOutdated(routes));
    const flows = new RegionFlows((counts) => bus.publish(REGION_FLOWS, counts));
    const observer = new EngineMetrics(metrics, {
      sentTo: (region) => flows.count(region),
      turnStarted: (turn) => noteRequest(beat, turn),
      turnEnded: () => beat.done(),
      progressed: () => beat.progress(),
      finishedHandshake: () => beat.finishStep(),
      accessLog: log === null ? undefined : (summary) => log.write(summary),
    });
    const delay = tcpDelays(fault);
    const { traces, requests: ring } = this.#options.outputs ?? {};
    const appOf = (host: string): string => this.#router.appOf(host);
    return createEngine({
      ...engineConfigOf(proxy, viaNameOf(config), {
        findChallenge: config.acme && challengeLookup(bus),
        hasAcme: config.acme !== undefined,
        httpsStateOf: (host) => this.#httpsStateOf(host),
        cache: config.cache,
        http3Service: this.#http3,
      }),
      router: withFaultPaths(this.#router, fault, this.#options.loop),
      observer,
      tracer: traces && new Tracer({ ...traces, metrics, appOf }),
      recentRequests: ring && new RequestRecorder({ ring, slowMs: proxy.slow_request_ms, appOf }),
      meters:
        this.#usage && new RequestMeters(this.#usage, (route) => this.#router.existingAppOf(route)),
      shared: { rates: new RateTable(this.#options.rates), nowMs: sharedNowMs, metrics },
      sockets: openSockets(this.#options.addonPath, this.#options.log),
      limits: this.#limits,
      waker: this.#waker,
      connectionCounts: this.#connectionCounts,
      isSelf: (ends) => this.#own.isReachedBy(ends),
      upstreamTls: this.#machineTls,
      gatewayTls: this.#gatewayTls,
      hosts: this.#relays,
      tcpConnectAs: this.#options.config.local_services.tcp_connect_as,
      ...(delay ? { delay } : {}),
    });
  }

  #httpsStateOf(host: string): Pending<HttpsState> {
    const stored = this.#onlyCertificates;
    if (this.#options.config.proxy.tls.addr === undefined) return this.#absenceOf(host);
    if (stored === undefined) return "ready";
    return andThen(stored.find(host), (found) => {
      if (found !== null) return "ready";
      const isOff = stored.isTlsOff?.(
        host,
        this.#router.hostnameOf(host),
        this.#router.appOf(host),
      );
      return andThen(isOff, (result) => (result === true ? "off" : this.#absenceOf(host)));
    });
  }

  /** Until the first sync, the routing table may lack a hostname that has been published. */
  #absenceOf(host: string): HttpsState {
    const isComplete = this.#router.isReady && this.#endSyncWait === undefined;
    return isComplete && this.#router.appOf(host) === "" ? "unpublished" : "missing";
  }
}

function openAccessLog({ config, metrics, outputs, log }: DataPlaneOptions): AccessLog | null {
  const { proxy } = config;
  const { access_log: path, access_log_format: format } = proxy;
  if (path === undefined) return null;
  const dropped = metrics.counter("patina_log_lines_dropped_total");
  const causes = limitTexts(proxy);
  const stdout = outputs?.stdout;
  const onDropped = (lines: number): void => dropped.add(lines);
  const onDiskFault = (error: unknown): void => {
    const text = `proxy.access_log cannot be opened (${errorText(error)}); lines are dropped until it is writable`;
    log.warn?.("access-log-unwritable", text, { path });
  };
  return new AccessLog({ path, stdout, format, causes, onDropped, onDiskFault });
}

function viaNameOf({ proxy, replica }: PatinaConfig): string {
  return typeof proxy.via === "string" ? proxy.via : `patina-${replica.node}`;
}

/**
 * Fraction of the drain timeout for which idle connections stay open during an upgrade. The rest is
 * for their last requests.
 */
const KEEP_IDLE_SHARE = 2 / 3;
/** Longer than the round-trip time of nearly all clients. On loopback, a handshake takes no time. */
const TCP_HANDSHAKE_MS = 250;
/** Allows for a few round trips and a retransmission. */
const TLS_HANDSHAKE_MS = 2_000;
