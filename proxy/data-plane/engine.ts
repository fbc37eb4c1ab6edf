/**
 * The HTTP engine of one data-plane thread. It serves requests on the client sockets that
 * `listeners/http-listener.ts` accepts, and binds no sockets itself.
 *
 * It works directly on socket bytes. Each head is parsed in one pass and forwarded as byte ranges
 * with edits, and bodies are forwarded unchanged. One coarse timer checks all deadlines. It slows
 * down while the engine has no connection, and the next one updates the clocks before it reads them.
 */

import { setImmediate } from "node:timers/promises";
import { withinLimit } from "#base/time-limit.ts";
import { type PeriodicTask, repeat } from "#base/periodic-task.ts";
import type { ClientTls } from "../sockets/core/client-tls.ts";
import type { ClientSocket, Sockets } from "../sockets/types.ts";
import type {
  ConnectionCounts,
  DelayEmulation,
  Router,
  Waker,
  Upstream,
} from "../upstream/types.ts";
import type { SharedWithFilters } from "../exchange/app-policy.ts";
import type { RequestSinks } from "../exchange/request/request-sinks.ts";
import type { EngineObserver } from "../exchange/types.ts";
import { type NamedClient, clientFacts, type ListenerShare } from "../exchange/listener-share.ts";
import type { ProcessLimits } from "../exchange/core/process-limits.ts";
import { NODE_SOCKETS } from "../sockets/node-sockets.ts";
import { ReadBuffers } from "../sockets/read-buffers.ts";
import type { AppTls } from "../tls/upstream-tls.ts";
import type { RequestMeters } from "../usage/request-meter.ts";
import { PathMonitor } from "../upstream/path-monitor.ts";
import { UpstreamPool, type UpstreamPoolOptions } from "../upstream/upstream-pool.ts";
import { ClientSession, type Http2Share } from "../http2/client-session.ts";
import { MachineSessions } from "../http2/machine-sessions.ts";
import { OutputScheduler } from "../http2/output-scheduler.ts";
import { StreamTools } from "../http2/stream-tools.ts";
import { ClientConnection } from "../http1/client-connection.ts";
import { transferSocket, readIntoOf, useSocket } from "../sockets/client-socket.ts";
import { bytesOf } from "../http/core/bytes.ts";
import { createListenerBlock } from "../http/core/forwarding-lines.ts";
import { refuseSocket } from "../http1/refused-socket.ts";
import { EngineParts, type ConnectionOfEngine } from "../exchange/engine-parts.ts";
import { SuspendedRequests } from "../exchange/suspended-requests.ts";
import { FreeList } from "../exchange/free-list.ts";
import { Exchange } from "../exchange/exchange.ts";
import { GATEWAY_HEAD_LIMITS } from "../http/gateway-limits.ts";
import { LastInstances } from "../sockets/last-instances.ts";
import type { ConnectionSink, ListenerEngine, ListenerFacts } from "../listeners/types.ts";
import { TcpConnection, type TcpConnectionOptions } from "../tcp/tcp-connection.ts";
import { TcpMetrics } from "../tcp/tcp-metrics.ts";
import { endsOfProxyHeader } from "../tcp/core/proxy-header.ts";
import { readTunnelRequest } from "../tcp/tunnel-request.ts";
import type { Deadlines } from "../sockets/core/deadlines.ts";
import type { EngineConfig } from "./engine-config.ts";
import type { OutdatedRoutes } from "./updates.ts";

export interface EngineOptions extends EngineConfig, RequestSinks {
  readonly router: Router;
  readonly observer: EngineObserver;
  readonly shared: SharedWithFilters;
  /** Counts the requests of each app. Without it, they are not counted. */
  readonly meters?: RequestMeters | undefined;
  /** The socket implementation. Defaults to Node's. */
  readonly sockets?: Sockets;
  /** Emulated latency for the demo. Omit it in production. */
  readonly delay?: DelayEmulation;
  /** How to verify machines that use HTTPS. Defaults to the built-in CAs. */
  readonly upstreamTls?: UpstreamPoolOptions["tls"];
  /** TLS settings for connecting to edges in other regions. Omit it if there are none. */
  readonly gatewayTls?: UpstreamPoolOptions["gatewayTls"];
  /** Connects to Unix sockets and relayed services. */
  readonly hosts?: UpstreamPoolOptions["hosts"];
  readonly tcpConnectAs?: UpstreamPoolOptions["tcpConnectAs"];
  /** Returns whether a connection to a machine has looped back to this edge. Defaults to false. */
  readonly isSelf?: UpstreamPoolOptions["isSelf"];
  /** The limits shared with the engines of other threads. */
  readonly limits: ProcessLimits;
  /** Starts stopped machines on demand. Without it, no machine is started. */
  readonly waker?: Waker;
  /**
   * Upstream connection counts shared with other engines. By default, the engine counts only its
   * own.
   */
  readonly connectionCounts?: ConnectionCounts | undefined;
}

/** Creates an engine. Its timer does not keep the process alive. */
export function createEngine(options: EngineOptions): Engine {
  return new Engine(options);
}

/** Serves HTTP on the sockets of one or more listeners. Call `close` or `drain` to stop it. */
export class Engine implements ListenerEngine {
  readonly sockets: Sockets;
  readonly pool: UpstreamPool;
  readonly #parts: EngineParts;
  readonly #exchanges: FreeList<Exchange>;
  readonly #suspended: SuspendedRequests;
  readonly #http2: Http2Share;
  /** Created on first use, because most edges have no gateway (listener for other regions). */
  #gatewayHttp2: Http2Share | undefined;
  #tcpMetrics: TcpMetrics | undefined;
  /** Null once the engine is closed. */
  #timer: PeriodicTask | null = null;
  /** Number of consecutive ticks without a connection. From `IDLE_TICKS` on, the timer is slow. */
  #idleTicks = 0;
  readonly #isGone: (upstream: Upstream) => boolean;
  #tickedAtMs = performance.now();
  #whenEmpty: (() => void) | null = null;

  constructor(options: EngineOptions) {
    const { appDefaults, forwarding, limits: processLimits, overload, sizes, times } = options;
    const buffers = new ReadBuffers();
    this.#isGone = (upstream) => options.router.isGone(upstream);
    this.sockets = options.sockets ?? NODE_SOCKETS;
    this.pool = new UpstreamPool({
      sockets: this.sockets,
      paths: new PathMonitor({
        sockets: this.sockets,
        router: options.router,
        delay: options.delay ?? null,
        dialer: options.hosts,
        onUnreachable: ({ key }) => this.pool.avoid(key),
      }),
      buffers,
      idleMs: times.upstreamIdleMs,
      perUpstreamMax: sizes.idlePerUpstreamMax,
      openMax: sizes.openPerUpstreamMax,
      counts: options.connectionCounts,
      delay: options.delay ?? null,
      tls: options.upstreamTls,
      appTlsOf: (app) => this.#parts.policies.settingsOf(app)["upstream_tls"] as AppTls | undefined,
      gatewayTls: options.gatewayTls,
      hosts: options.hosts,
      tcpConnectAs: options.tcpConnectAs,
      isSelf: options.isSelf,
    });
    this.#parts = new EngineParts({
      router: options.router,
      observer: options.observer,
      tracer: options.tracer,
      recentRequests: options.recentRequests,
      meters: options.meters,
      shared: options.shared,
      pool: this.pool,
      buffers,
      limits: processLimits,
      waker: options.waker,
      overload,
      filters: options.filters,
      appDefaults,
      requiresSettings: options.requiresSettings,
      forwarding,
      times,
      sizes,
    });
    this.#suspended = new SuspendedRequests(this.#parts);
    this.#exchanges = new FreeList(() => new Exchange(this.#parts), FREE_EXCHANGES_MAX);
    const { headBytesMax, http2StreamsMax: streamsMax } = sizes;
    const limits = { ...HTTP2_WINDOWS, headBytesMax, streamsMax };
    this.#http2 = {
      tools: new StreamTools(sizes),
      turn: new OutputScheduler(this.sockets),
      limits,
    };
    this.pool.shared = new MachineSessions(({ isGateway }) => ({
      ...this.#http2For(isGateway),
      parts: this.#parts,
    }));
    this.#parts.deadlines.nowMs = this.#tickedAtMs;
    this.#parts.wake = () => this.#wake();
    this.#startFastTimer();
  }

  /** Number of open client connections. */
  get connectionCount(): number {
    return this.#parts.deadlines.count;
  }

  acceptFrom(listener: ListenerFacts): ConnectionSink {
    const { observer, sizes } = this.#parts.settings;
    const { isGateway = false } = listener;
    const http2 = this.#http2For(isGateway);
    const speakHttp2: ListenerShare["speakHttp2"] = (socket, client, first) => {
      const session = new ClientSession(share, http2, { socket, client, isNew: false });
      this.#parts.deadlines.add(share.last.keep(session));
      if (this.#parts.isClosing) session.drain();
      session.receiveFirstBytes(first);
    };
    const forwardTcp: ListenerShare["forwardTcp"] = (socket, client, head, window) => {
      const target = readTunnelRequest(head, window);
      if (target === null) return false;
      const connection = this.#openTcp(share, { socket, client, target });
      transferSocket(socket, connection);
      connection.startWith(head, window);
      return true;
    };
    const share: ListenerShare = {
      parts: this.#parts,
      exchanges: this.#exchanges,
      last: new LastInstances(),
      block: createListenerBlock(listener.proto, listener.httpsPort ?? 443),
      tlsBlock: createListenerBlock("https", listener.httpsPort ?? 443),
      isTls: listener.proto === "https",
      isGateway,
      requestHeads: isGateway ? this.#parts.gatewayRequestHeads : this.#parts.requestHeads,
      addedLines: bytesOf(listener.addedLines ?? ""),
      speakHttp2: sizes.http2StreamsMax === 0 ? null : speakHttp2,
      forwardTcp: isGateway ? forwardTcp : null,
      onClosed: (peer) => {
        this.#parts.bindings.release(peer);
        this.#parts.authSessions.release(peer);
        this.#parts.clientCharges.release(peer);
        observer.connectionClosed();
        if (this.connectionCount === 0) this.#whenEmpty?.();
      },
    };
    const take = (socket: ClientSocket, client?: NamedClient, tls?: ClientTls): void => {
      this.#wake();
      observer.connectionOpened();
      const facts = clientFacts(share, socket, client, tls);
      if (client?.header !== undefined)
        facts.peer.local = endsOfProxyHeader(client.header).destination;
      const connection =
        socket.alpnProtocol === "h2"
          ? new ClientSession(share, http2, { socket, client: facts, isNew: true })
          : new ClientConnection(share, socket, facts);
      this.#parts.deadlines.add(share.last.keep(connection));
      if (this.#parts.isClosing) connection.drain();
    };
    const takeTcp: ConnectionSink["takeTcp"] = (socket, { named, ...arrival }) => {
      this.#wake();
      observer.connectionOpened();
      const client = clientFacts(share, socket, named);
      const connection = this.#openTcp(share, { socket, client, ...arrival });
      useSocket(socket, connection);
      connection.start(arrival.target);
    };
    const refuse: ConnectionSink["refuse"] = (socket, address, code) => {
      const { addedLines = "" } = listener;
      refuseSocket(this.#parts, { socket, address, code, addedLines });
    };
    const clientCasFor: ConnectionSink["clientCasFor"] = (name) =>
      isGateway ? null : this.#parts.policies.of(name).filters.clientCasFor(name);
    const onread = readIntoOf(this.#parts.settings.buffers);
    return { share, tools: http2.tools, onread, take, takeTcp, refuse, clientCasFor };
  }

  /**
   * Checks deadlines and does periodic work at the monotonic time `nowMs`. Called by the engine's
   * timer, and by tests.
   */
  tick(nowMs: number): void {
    this.#parts.dates.expire();
    this.#parts.shedder.tick(nowMs - this.#tickedAtMs - TICK_MS);
    this.#tickedAtMs = nowMs;
    this.sockets.collectBridged?.();
    this.#parts.deadlines.sweep(nowMs);
    this.#suspended.abort();
    this.#parts.unread.sweep();
    this.#parts.retryBudget.tick(nowMs);
    this.#parts.settings.meters?.tick(nowMs);
    this.#parts.queue.serve();
    this.pool.dropGone(this.#isGone);
    this.pool.expire(nowMs);
    this.pool.relieve();
  }

  /** Makes requests that reach no machine wait. The returned function routes them again, and ends the waiting. */
  awaitFirstSync(): () => void {
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#parts.firstSync = promise;
    return () => {
      this.#parts.firstSync = null;
      resolve();
    };
  }

  /** Retries the queued requests now instead of at the next tick. */
  serveQueue(): void {
    this.#parts.queue.serve();
  }

  /** Adds `Connection: close` to all further responses, without closing idle connections. */
  startDraining(): void {
    this.#parts.isDraining = true;
  }

  /** Sets whether `drain` leaves idle HTTP/1.1 connections open. May be turned off during a drain. */
  keepIdle(keepsIdle: boolean): void {
    const wasKeeping = this.#parts.keepsIdle;
    this.#parts.keepsIdle = keepsIdle;
    if (wasKeeping && !keepsIdle && this.#parts.isClosing)
      void closeIdleInBatches(this.#parts.deadlines, (connection) => connection.drain());
  }

  /** Closes the idle HTTP/1.1 connections whose last request went to an app that is denied now. */
  closeOutdated({ isAny }: OutdatedRoutes): void {
    const isDenied = (route: string): boolean =>
      isAny || this.#parts.policies.of(route).denial !== null;
    void closeIdleInBatches(this.#parts.deadlines, (one) => one.closeIfUsedFor?.(isDenied));
  }

  /**
   * Closes idle connections, sends WebSockets a close frame (1001), and finishes requests in flight
   * with `Connection: close`. Connections that are still open after `deadlineMs` are aborted.
   * Resolves with their number once all are closed. Until `arrivals` resolves, more can be added.
   */
  async drain(deadlineMs: number, arrivals?: Promise<unknown>): Promise<number> {
    const endMs = performance.now() + deadlineMs;
    this.#parts.isDraining = true;
    this.#parts.isClosing = true;
    this.#parts.deadlines.each((connection) => connection.drain());
    if (arrivals !== undefined) await arrivals;
    if (this.connectionCount > 0) {
      const emptied = new Promise<void>((resolve) => (this.#whenEmpty = resolve));
      await withinLimit(emptied, Math.max(0, endMs - performance.now()), null);
    }
    let abortedCount = 0;
    this.#parts.deadlines.each(({ isLingering }) => (abortedCount += isLingering === true ? 0 : 1));
    this.close();
    return abortedCount;
  }

  /** Closes all connections immediately. */
  close(): void {
    this.#timer?.stop();
    this.#timer = null;
    this.#whenEmpty = null;
    this.#parts.deadlines.each((connection) => connection.destroy());
    this.pool.close();
  }

  #startFastTimer(): void {
    this.#idleTicks = 0;
    this.#timer = repeat(TICK_MS, () => {
      const nowMs = performance.now();
      this.#parts.wasPaused = nowMs - this.#tickedAtMs > 2 * TICK_MS;
      this.tick(nowMs);
      this.#parts.wasPaused = false;
      this.#idleTicks = this.#isIdle() ? this.#idleTicks + 1 : 0;
      if (this.#idleTicks < IDLE_TICKS) return;
      this.#timer?.stop();
      // The other threads depend on this one's share of the retry budget.
      this.#timer = repeat(IDLE_TICK_MS, () => (this.#isIdle() ? this.#catchUp() : this.#wake()));
    });
  }

  #isIdle(): boolean {
    return this.connectionCount === 0 && this.pool.isIdle;
  }

  /** Ends an idle period, if there is one. */
  #wake(): void {
    if (this.#idleTicks < IDLE_TICKS || this.#timer === null) return;
    this.#timer.stop();
    this.#startFastTimer();
    this.#catchUp();
  }

  /** Runs a tick whose distance from the previous one is not lag. */
  #catchUp(): void {
    this.#tickedAtMs = performance.now();
    this.tick(this.#tickedAtMs);
  }

  #openTcp(share: ListenerShare, options: Omit<TcpConnectionOptions, "metrics">): TcpConnection {
    const metrics = (this.#tcpMetrics ??= new TcpMetrics(this.#parts.settings.shared.metrics));
    const connection = new TcpConnection(share, { ...options, metrics });
    this.#parts.deadlines.add(connection);
    return connection;
  }

  /** Edges always use HTTP/2 with each other, whatever the limits for clients are. */
  #http2For(isGateway: boolean): Http2Share {
    if (!isGateway) return this.#http2;
    const { limits, turn } = this.#http2;
    const streamsMax = Math.max(limits.streamsMax, GATEWAY_STREAMS_MIN);
    return (this.#gatewayHttp2 ??= {
      turn,
      tools: new StreamTools(GATEWAY_HEAD_LIMITS),
      limits: { ...limits, streamsMax, headBytesMax: GATEWAY_HEAD_LIMITS.headBytesMax },
    });
  }
}

/**
 * Interval of the deadline timer. It is long enough to cost almost nothing, and short enough for a
 * one-second connect timeout.
 */
const TICK_MS = 100;
const IDLE_TICK_MS = 1_000;
/** Lets the load shedder and the meters finish with the last requests before the timer slows down. */
const IDLE_TICKS = 20;
/**
 * Maximum number of pooled exchanges. This many concurrent requests are common, and a full pool
 * uses about 2 MiB.
 */
const FREE_EXCHANGES_MAX = 1_000;

/**
 * Initial and maximum receive window of a stream. 4 MiB allows 300 Mbit/s at a round-trip time of
 * 100 ms.
 */
const HTTP2_WINDOWS = { windowBytes: 65_535, windowBytesMax: 4_194_304 };
/** Edges accept at least this many streams from each other, whatever the limit for clients is. */
const GATEWAY_STREAMS_MIN = 128;

/**
 * Closes idle connections a few per event-loop iteration. Closing thousands in one go takes long enough
 * for requests to arrive unread on connections that still count as idle, and those requests would be lost.
 */
async function closeIdleInBatches(
  connections: Deadlines<ConnectionOfEngine>,
  close: (connection: ConnectionOfEngine) => void,
): Promise<void> {
  const pending: ConnectionOfEngine[] = [];
  connections.each((connection) => pending.push(connection));
  while (pending.length > 0) {
    await setImmediate();
    for (const connection of pending.splice(-CLOSE_BATCH_SIZE)) {
      const isOpen = connection.slot >= 0;
      if (isOpen && connection.isIdle === true) close(connection);
    }
  }
}

/**
 * Number of connections closed per event-loop iteration. It is small enough that a batch takes less
 * time than a typical round trip.
 */
const CLOSE_BATCH_SIZE = 8;
