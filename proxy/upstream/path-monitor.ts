/**
 * Detects upstreams whose packets silently disappear, for one data-plane thread.
 *
 * A slow response is normal, so the signal is TCP's: a live host acknowledges data and keepalive probes even
 * if the app is blocked or is not reading. Detection has three steps:
 *
 * 1. A connection that is waiting for a response is inspected twice per second.
 * 2. If it lacks an acknowledgement, the upstream is probed with new connections. As soon as one fails, new
 *    requests go elsewhere, and so may the read-only requests that are waiting. Requests to the host's other
 *    services use new connections meanwhile.
 * 3. If the connection stays silent and all probes fail for about five seconds, it is aborted.
 *
 * If the probes succeed instead, a NAT or firewall has probably forgotten the connection. Read-only requests
 * then soon move to a new one. The others wait until packet loss can no longer explain the missing ACK.
 *
 * Without the addon, TCP's state is unknown. Step 2 then starts when gossip reports the host as down. For an
 * outbound-only host, pings on its session replace both TCP's state and the new connections.
 */
import { connect } from "node:net";
import { connectOptionsOf } from "#model/rows/service-via.ts";

import { Deadlines, type DeadlineEntry } from "../sockets/core/deadlines.ts";
import { KEEPALIVE_SECONDS } from "../sockets/keepalive.ts";
import type { Sockets, TcpState } from "../sockets/types.ts";
import type { DelayEmulation, Router, Upstream } from "./types.ts";
import { PathProbes } from "./core/path-probes.ts";
import { SuspectHosts } from "./core/suspect-hosts.ts";
import type { HostDialer, SharedPath } from "./host-dialer.ts";

/** The properties of a connection that the monitor uses. */
export interface MonitoredConnection {
  readonly upstream: Upstream;
  /** Undefined if the socket has no file descriptor. */
  readonly fd: number | undefined;
  /** Set if other connections use the same descriptor, whose options must then not be changed directly. */
  readonly sharedPath?: SharedPath | undefined;
  readonly isAwaitingResponse: boolean;
  /** Notifies the owner that the connection is unresponsive and a probe has failed. */
  reportUnreachable(): void;
  /** Notifies the owner that the connection is unresponsive although probes succeed. */
  reportForgotten(): void;
  /** Fails the waiting requests with `CONNECTION_SILENT` or `HOST_SILENT`. */
  abort(isHostReachable: boolean): void;
}

interface PathMonitorOptions {
  readonly sockets: Pick<Sockets, "tcp">;
  readonly router: Pick<Router, "connectFailed" | "connectRtt" | "isHostDown" | "noteUse">;
  readonly delay: DelayEmulation | null;
  readonly dialer?: HostDialer | undefined;
  /** Called when an upstream's existing connections should no longer be used. */
  readonly onUnreachable: (upstream: Upstream) => void;
}

export class PathMonitor {
  readonly tcp: TcpState | undefined;
  readonly router: PathMonitorOptions["router"];
  /** Only the connections that have recently sent a request, so that idle ones cost nothing per tick. */
  readonly watches = new Deadlines<ConnectionWatch>();
  readonly hosts = new SuspectHosts();
  readonly #delay: DelayEmulation | null;
  readonly #dialer: HostDialer | undefined;
  readonly onUnreachable: PathMonitorOptions["onUnreachable"];
  readonly #suspectByKey = new Map<
    string,
    { readonly upstream: Upstream; readonly probes: PathProbes }
  >();

  constructor({ sockets, router, delay, dialer, onUnreachable }: PathMonitorOptions) {
    this.tcp = sockets.tcp;
    this.router = router;
    this.#delay = delay;
    this.#dialer = dialer;
    this.onUnreachable = onUnreachable;
    this.watches.nowMs = performance.now();
  }

  get isProbing(): boolean {
    return this.#suspectByKey.size > 0;
  }

  tick(nowMs: number): void {
    this.hosts.expire(nowMs);
    this.watches.sweep(nowMs);
    for (const [key, { upstream, probes }] of this.#suspectByKey) {
      if (probes.start(nowMs)) this.#probe(upstream, probes, nowMs);
      else if (probes.isFinished(nowMs)) this.#suspectByKey.delete(key);
    }
  }

  /** Starts or continues probing an upstream. */
  suspect(upstream: Upstream): PathProbes {
    const probes = this.#suspectByKey.get(upstream.key)?.probes ?? new PathProbes();
    this.#suspectByKey.set(upstream.key, { upstream, probes });
    probes.suspect(this.watches.nowMs);
    this.hosts.suspect(upstream, this.watches.nowMs);
    return probes;
  }

  #probe(upstream: Upstream, probes: PathProbes, startedAtMs: number): void {
    const { via, rttMs } = upstream;
    const ping = this.#dialer?.probeSession(upstream);
    if (ping)
      return void ping.then((ms) => this.#record(upstream, probes, startedAtMs, ms ?? TIMED_OUT));
    const hop = via === undefined ? upstream : this.#dialer?.firstHopOf(upstream);
    if (!hop) return void probes.finish(startedAtMs, false);
    // Probes bypass the emulated delay. Without adding it, a distant upstream would measure 0 ms.
    const dialledAtMs = performance.now() - 2 * (this.#delay?.oneWayDelayMs(upstream) ?? 0);
    const socket = connect({ ...connectOptionsOf(hop), autoSelectFamily: false }).unref();
    const finish = (code: string | null): void => {
      if (socket.destroyed && code === TIMED_OUT) return;
      clearTimeout(timer);
      socket.destroy();
      this.#record(upstream, probes, startedAtMs, code ?? performance.now() - dialledAtMs);
    };
    // Timers run before I/O. Defer the probe's timeout, so that a connect that succeeded while this
    // thread was busy is noticed first.
    const timer = setTimeout(
      () => setImmediate(finish, TIMED_OUT),
      PROBE_TIMEOUT_MS + 2 * rttMs,
    ).unref();
    socket.on("connect", () => finish(null));
    socket.on("error", (error: NodeJS.ErrnoException) => finish(error.code ?? "EUNKNOWN"));
  }

  /** `result` is a probe's round-trip time, or the code of its failure. */
  #record(
    upstream: Upstream,
    probes: PathProbes,
    startedAtMs: number,
    result: number | string,
  ): void {
    const isReachable = typeof result === "number";
    if (isReachable) {
      this.router.connectRtt(upstream, result);
      this.hosts.refute(upstream, this.watches.nowMs);
    }
    if (!probes.finish(startedAtMs, isReachable)) return;
    this.router.connectFailed(upstream, result as string);
    this.onUnreachable(upstream);
  }
}

/** Watches one established connection. Call `stop` when it closes. */
export class ConnectionWatch implements DeadlineEntry {
  deadlineMs = Infinity;
  slot = -1;
  readonly #monitor: PathMonitor;
  readonly #connection: MonitoredConnection;
  /** Time since which an acknowledgement may have been missing; Infinity if none is. */
  #silentSinceMs = Infinity;
  #isInspected = false;
  #keepAliveSeconds = 0;
  #isForgotten = false;
  #isStopped = false;

  constructor(monitor: PathMonitor, connection: MonitoredConnection) {
    this.#monitor = monitor;
    this.#connection = connection;
  }

  /** Notes that a request is about to be sent. This runs for every request, so it makes no system call. */
  expectResponse(): void {
    if (this.deadlineMs === Infinity) {
      if (this.#isStopped) return;
      this.#monitor.watches.add(this);
      this.#isInspected = false;
      this.#silentSinceMs = this.#monitor.watches.nowMs;
      this.deadlineMs = this.#silentSinceMs + this.#patienceMs();
    } else if (!this.#isInspected) {
      // A further request is sent before the first inspection, which then could not tell which
      // request lacks a TCP ACK.
      this.#silentSinceMs = Infinity;
    }
  }

  /** True if the host has not yet acknowledged everything that was sent. */
  get isUnacknowledged(): boolean {
    return this.#unacknowledgedMs() >= 0;
  }

  stop(): void {
    this.#isStopped = true;
    this.#monitor.watches.remove(this);
  }

  onDeadline(nowMs: number): void {
    const { isAwaitingResponse, upstream } = this.#connection;
    this.#isInspected = true;
    this.#monitor.router.noteUse?.(upstream);
    // A host that has acknowledged the request and then dies would go unnoticed without keepalive probes.
    this.#setKeepAlive(isAwaitingResponse ? AWAITING_KEEPALIVE_SECONDS : KEEPALIVE_SECONDS);
    if (!isAwaitingResponse) {
      this.deadlineMs = Infinity;
      return this.#monitor.watches.remove(this);
    }
    const ageMs = this.#unacknowledgedMs();
    this.#silentSinceMs =
      ageMs < 0 ? Infinity : Math.max(Math.min(this.#silentSinceMs, nowMs), nowMs - ageMs);
    this.deadlineMs = nowMs + (ageMs < 0 ? INSPECTION_MS : SILENT_INSPECTION_MS);
    const silentMs = nowMs - this.#silentSinceMs;
    if (silentMs < this.#patienceMs()) return;
    const probes = this.#monitor.suspect(upstream);
    const isDead = probes.isDead(silentMs, nowMs);
    if (isDead || (silentMs >= SILENCE_MAX_MS && ageMs < Infinity)) this.#abort(!probes.isFailing);
    else if (probes.isFailing) this.#connection.reportUnreachable();
    else if (ageMs < Infinity) this.#checkForgotten(probes.reachableMs(this.#silentSinceMs));
  }

  /** `reachableMs` is the time for which new connections have worked while this one has not. */
  #checkForgotten(reachableMs: number): void {
    const { upstream } = this.#connection;
    const retransmitMs = RETRANSMIT_MIN_MS + upstream.rttMs;
    if (reachableMs < RECONNECT_TIMEOUTS * retransmitMs) return;
    // The idle connections are older, so they have probably been forgotten too.
    if (!this.#isForgotten) this.#monitor.onUnreachable(upstream);
    this.#isForgotten = true;
    if (reachableMs >= ABORT_TIMEOUTS * retransmitMs) this.#abort(true);
    else this.#connection.reportForgotten();
  }

  /**
   * Returns the age of the last acknowledgement, -1 if none is outstanding, or Infinity for a dead
   * host.
   */
  #unacknowledgedMs(): number {
    const { router, tcp } = this.#monitor;
    const { fd, upstream, sharedPath } = this.#connection;
    if (sharedPath?.unansweredMs !== undefined) return sharedPath.unansweredMs();
    if (tcp !== undefined && fd !== undefined) return tcp.unacknowledgedMs(fd);
    return router.isHostDown(upstream) ? Infinity : -1;
  }

  #setKeepAlive(seconds: number): void {
    if (seconds === this.#keepAliveSeconds) return;
    const { fd, sharedPath } = this.#connection;
    this.#keepAliveSeconds = seconds;
    if (sharedPath !== undefined) sharedPath.setKeepAlive(seconds);
    else if (fd !== undefined) this.#monitor.tcp?.setKeepAlive(fd, seconds);
  }

  #abort(isHostReachable: boolean): void {
    const { fd, sharedPath } = this.#connection;
    // The request is about to be retried or failed, so it must not reach the machine later.
    if (fd !== undefined && sharedPath === undefined) this.#monitor.tcp?.discardOnClose(fd);
    this.#connection.abort(isHostReachable);
  }

  #patienceMs(): number {
    return PATIENCE_MS + this.#connection.upstream.rttMs;
  }
}

/** Time that an acknowledgement may take beyond the round trip: a delayed ACK plus one coarse tick. */
const PATIENCE_MS = 300;
const INSPECTION_MS = 450;
const SILENT_INSPECTION_MS = 150;
const PROBE_TIMEOUT_MS = 400;
const AWAITING_KEEPALIVE_SECONDS = 2;
/** Linux's retransmission timeout is about this much longer than the round trip, and doubles each time. */
const RETRANSMIT_MIN_MS = 200;
/** Multiples of that timeout that cover two and five retransmissions. */
const RECONNECT_TIMEOUTS = 4;
const ABORT_TIMEOUTS = 36;
/** Aborts an unresponsive connection whatever the probes show. */
const SILENCE_MAX_MS = 20_000;
const TIMED_OUT = "TIMED_OUT";
