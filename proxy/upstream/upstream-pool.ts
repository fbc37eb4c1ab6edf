/**
 * The upstream connection pool of one data-plane thread. It reuses idle connections and dials new
 * ones. `core/idle-pool.ts` decides which idle connections to keep, and this file closes the rest.
 */
import type { ConnectAs } from "#model/rows/source-address.ts";
import { LastInstances } from "../sockets/last-instances.ts";
import type { ReadBuffers } from "../sockets/read-buffers.ts";
import type { Sockets } from "../sockets/types.ts";
import type { ConnectionCounts, DelayEmulation, Upstream } from "./types.ts";
import { IdlePool } from "./core/idle-pool.ts";
import { IdleTimeouts } from "./core/idle-timeouts.ts";
import type { SuspectHosts } from "./core/suspect-hosts.ts";
import type { ConnectionEnds } from "./dial.ts";
import type { PathMonitor } from "./path-monitor.ts";
import { UpstreamConnection } from "./upstream-connection.ts";
import type { UpstreamLink } from "./upstream-link.ts";
import {
  type AppTls,
  upstreamTlsOf,
  upstreamTlsOfApp,
  type UpstreamTls,
} from "../tls/upstream-tls.ts";
import type { HostDialer } from "./host-dialer.ts";

export interface UpstreamPoolOptions {
  readonly sockets: Sockets;
  readonly paths: PathMonitor;
  readonly hosts?: HostDialer | undefined;
  /** The value of `local_services.tcp_connect_as`. */
  readonly tcpConnectAs?: ConnectAs | undefined;
  readonly idleMs: number;
  /** Maximum number of idle connections per upstream. */
  readonly perUpstreamMax: number;
  /** Maximum number of connections per upstream, idle or in use, across all threads. */
  readonly openMax: number;
  /** Connection counters shared with other threads. Absent if there are no other threads. */
  readonly counts?: ConnectionCounts | undefined;
  readonly buffers: ReadBuffers;
  /** Emulated latency for fault injection. Null in production. */
  readonly delay: DelayEmulation | null;
  /** TLS settings for HTTPS machines. By default they are verified against the system's CAs. */
  readonly tls?: { readonly current: UpstreamTls } | undefined;
  /** Returns the setting with which an app replaces `tls`, if it has one. */
  readonly appTlsOf?: ((appId: string) => AppTls | undefined) | undefined;
  /** TLS settings for the gateways of other regions. Absent if there are no other regions. */
  readonly gatewayTls?: { readonly current: UpstreamTls } | undefined;
  /**
   * Returns true if a connection has reached this edge itself, in which case nothing is sent on it.
   * Default: never.
   */
  readonly isSelf?: ((ends: ConnectionEnds) => boolean) | undefined;
}

/** A pool of HTTP/2 connections, each of which several requests share. */
export interface SharedLinks {
  /** Returns true if an established or pending connection has capacity for a request. */
  has(key: string): boolean;
  /** Returns a stream on an established connection, or null. */
  take(upstream: Upstream): UpstreamLink | null;
  /** Returns a stream on a connection that is still being established, or null. */
  join(upstream: Upstream): UpstreamLink | null;
  /** Adds a new connection to the pool and returns its first stream. */
  add(connection: UpstreamConnection): UpstreamLink;
  /** Closes the idle connections of deleted machines and returns their number. */
  dropGone(isGone: (upstream: Upstream) => boolean): number;
  expire(nowMs: number, idleMs: number): number;
  clear(): void;
  /** Sends no new requests on an upstream's current connections. */
  retire(key: string): void;
}

/**
 * `upstream-full`: another upstream may still have capacity. `app-full`: the app cannot open any
 * connection.
 */
type Reservation = "reserved" | "upstream-full" | "app-full";

export class UpstreamPool {
  /** The pool of HTTP/2 connections. It is set once, before the first request. */
  shared: SharedLinks | null = null;
  readonly #idle: IdlePool<UpstreamConnection>;
  readonly #timeouts = new IdleTimeouts();
  readonly #sockets: Sockets;
  readonly #paths: PathMonitor;
  readonly #hosts: HostDialer | undefined;
  readonly #tcpConnectAs: ConnectAs | undefined;
  readonly #buffers: ReadBuffers;
  readonly #delay: DelayEmulation | null;
  readonly #tls: UpstreamPoolOptions["tls"];
  #defaultTls: UpstreamTls | undefined;
  #unverifiedTls: UpstreamTls | undefined;
  readonly #appTlsOf: UpstreamPoolOptions["appTlsOf"];
  /** The settings under which each connection was verified. */
  readonly #tlsByConnection = new WeakMap<UpstreamLink, MachineTls>();
  readonly #gatewayTls: UpstreamPoolOptions["gatewayTls"];
  readonly #isSelf: (ends: ConnectionEnds) => boolean;
  readonly #idleMs: number;
  readonly #openMax: number;
  readonly #counts: ConnectionCounts;
  readonly #openByKey = new Map<string, Open>();
  readonly #last = new LastInstances();
  /** Key of the upstream for which a connection has been reserved but not yet dialled. */
  #reservedKey: string | null = null;
  #reservedApp = "";
  /**
   * The process-wide count of denied connections when this thread last closed idle ones in
   * `relieve`.
   */
  #refusalsSeen: number;
  /** Cumulative connection counters for metrics and tests. */
  readonly stats = { dialled: 0, reused: 0, expired: 0, dropped: 0 };

  constructor(options: UpstreamPoolOptions) {
    this.#sockets = options.sockets;
    this.#paths = options.paths;
    this.#hosts = options.hosts;
    this.#tcpConnectAs = options.tcpConnectAs;
    this.#buffers = options.buffers;
    this.#delay = options.delay;
    this.#idleMs = options.idleMs;
    this.#openMax = options.openMax;
    this.#counts = options.counts ?? NO_OTHERS;
    this.#refusalsSeen = this.#counts.refusals;
    this.#tls = options.tls;
    this.#appTlsOf = options.appTlsOf;
    this.#gatewayTls = options.gatewayTls;
    this.#isSelf = options.isSelf ?? (() => false);
    this.#idle = new IdlePool({ idleMs: options.idleMs, perUpstreamMax: options.perUpstreamMax });
  }

  get suspectHosts(): SuspectHosts {
    return this.#paths.hosts;
  }

  get idleCount(): number {
    return this.#idle.count;
  }

  /**
   * Makes sure that an upstream has a free connection, or counts a new one against its limit and the app's
   * share. After `reserved`, call `take` and then `dial` if that returns null, or call `unreserve`.
   */
  reserve({ key, isGateway }: Upstream, appId: string): Reservation {
    if (this.#idle.has(key) || this.shared?.has(key) === true) return "reserved";
    // Gateways have no per-upstream limit, because one app could use it up for all the others.
    if (!this.#count(key, isGateway ? 0 : this.#openMax)) {
      this.#counts.refused();
      return "upstream-full";
    }
    while (!this.#counts.byApp.take(appId)) {
      // Close an idle connection to make space for one that is needed now.
      const idle = this.#idle.takeAny();
      idle?.destroy();
      if (idle !== null) continue;
      this.#uncount(key);
      this.#counts.refused();
      return "app-full";
    }
    this.#reservedKey = key;
    this.#reservedApp = appId;
    return "reserved";
  }

  /** Releases what `reserve` has counted. */
  unreserve(): void {
    if (this.#reservedKey === null) return;
    this.#uncount(this.#reservedKey);
    this.#counts.byApp.give(this.#reservedApp);
    this.#reservedKey = null;
  }

  /** Returns the number of this thread's connections to an upstream, idle or in use. */
  openCount(key: string): number {
    return this.#openByKey.get(key)?.count ?? 0;
  }

  /**
   * Returns a free connection to the upstream, or null if the caller must `dial`. `isTunnel` marks
   * an upgrade request, which needs HTTP/1.1. Unless `isRetriable` is set, a connection that the machine
   * may be about to close is replaced.
   */
  take(
    upstream: Upstream,
    isTunnel: boolean,
    isRetriable: boolean,
    nowMs: number,
  ): UpstreamLink | null {
    const { shared } = this;
    if (upstream.isTls) this.#followTls(upstream);
    if (isTunnel && upstream.via !== undefined) {
      // A relay keeps tunnels on separate sessions, so a new stream replaces the idle one.
      this.#idle.take(upstream.key)?.destroy();
      return null;
    }
    const isShared = shared !== null && upstream.isHttp2 && !isTunnel;
    const link = isShared ? shared.take(upstream) : this.#takeIdle(upstream, isRetriable, nowMs);
    if (link === null) return null;
    this.stats.reused += 1;
    link.expectResponse();
    return link;
  }

  #takeIdle({ key }: Upstream, isRetriable: boolean, nowMs: number): UpstreamConnection | null {
    const connection = this.#idle.take(key);
    if (connection === null) return null;
    const mayBeClosing = this.#timeouts.observeOpen(connection, nowMs);
    if (isRetriable || !mayBeClosing) return connection;
    this.stats.expired += 1;
    connection.destroy();
    return null;
  }

  /** Starts a connection. The link's owner is notified of the result. */
  dial(upstream: Upstream, isTunnel: boolean, appId: string): UpstreamLink {
    const { shared } = this;
    if (upstream.isTls) this.#followTls(upstream);
    if (shared === null || !upstream.isHttp2 || isTunnel)
      return this.#connect(upstream, { isHttp2: false, isTunnel }, appId);
    const joined = shared.join(upstream);
    if (joined === null)
      return shared.add(this.#connect(upstream, { isHttp2: true, isTunnel }, appId));
    this.unreserve();
    return joined;
  }

  #connect(
    upstream: Upstream,
    use: { isHttp2: boolean; isTunnel: boolean },
    appId: string,
  ): UpstreamConnection {
    const isReserved = this.#reservedKey === upstream.key;
    const chargedApp = isReserved ? this.#reservedApp : appId;
    this.stats.dialled += 1;
    // Without a reservation, this replaces a pooled connection that cannot be used, and may exceed limits.
    if (!isReserved) {
      this.#count(upstream.key, 0);
      this.#counts.byApp.force(appId);
    }
    this.#reservedKey = null;
    const machineTls = upstream.isTls ? this.#followTls(upstream) : undefined;
    const dialled = new UpstreamConnection({
      upstream,
      sockets: this.#sockets,
      buffers: this.#buffers,
      delay: this.#delay,
      tls: () => {
        if (isAppTls(machineTls)) return upstreamTlsOfApp(machineTls);
        if (upstream.skipsVerification)
          return (this.#unverifiedTls ??= { ...upstreamTlsOf({}), skipsVerification: true });
        const gateways = upstream.isGateway ? this.#gatewayTls : undefined;
        return (gateways ?? this.#tls)?.current ?? (this.#defaultTls ??= upstreamTlsOf({}));
      },
      isSelf: this.#isSelf,
      isHttp2: use.isHttp2,
      isTunnel: use.isTunnel,
      onIdleBroken: this.#forget,
      paths: this.#paths,
      hosts: this.#hosts,
      tcpConnectAs: this.#tcpConnectAs,
      onRetired: ({ key }) => this.avoid(key),
      onGone: (connection) => {
        this.#uncount(this.#last.keep(connection).upstream.key);
        this.#counts.byApp.give(chargedApp);
      },
    });
    if (machineTls !== undefined) this.#tlsByConnection.set(dialled, machineTls);
    return dialled;
  }

  /**
   * Returns the `upstream_tls` of a machine's app, or otherwise the edge's. If it has changed, the
   * connections that were verified with the previous value receive no more requests.
   */
  #followTls({ key, appId, isGateway }: Upstream): MachineTls | undefined {
    const current = isGateway ? undefined : (this.#appTlsOf?.(appId) ?? this.#tls?.current);
    const open = this.#openByKey.get(key);
    if (open !== undefined && !isSameTls(open.tls, current)) {
      open.tls = current;
      this.avoid(key);
    }
    return current;
  }

  #hasOutdatedTls(link: UpstreamLink): boolean {
    const { isTls, key } = link.upstream;
    return isTls && !isSameTls(this.#tlsByConnection.get(link), this.#openByKey.get(key)?.tls);
  }

  /** Returns a reusable connection to the pool after its request has finished. */
  put(link: UpstreamLink, nowMs: number): void {
    link.owner = null;
    link.isStreaming = false;
    if (link.upstream.isHttp2) this.#last.keep(link);
    if (!(link instanceof UpstreamConnection)) link.destroy(true);
    else if (link.isRetired || this.#hasOutdatedTls(link) || !this.#idle.put(link, nowMs))
      link.destroy();
  }

  /**
   * Closes the idle connections of upstreams that have left service. Connections in use finish
   * their requests.
   */
  dropGone(isGone: (upstream: Upstream) => boolean): void {
    const gone = this.#idle.dropGone(isGone);
    this.stats.dropped += gone.length + (this.shared?.dropGone(isGone) ?? 0);
    for (const connection of gone) connection.destroy();
  }

  /** Stops using the existing connections of an upstream that has become unreachable. */
  avoid(key: string): void {
    for (let idle = this.#idle.take(key); idle !== null; idle = this.#idle.take(key))
      idle.destroy();
    this.shared?.retire(key);
  }

  /** Closes connections that have been idle for too long, or whose host has stopped responding. */
  expire(nowMs: number): void {
    this.#paths.tick(nowMs);
    const gone = this.#idle.expire(nowMs);
    this.stats.expired += gone.length + (this.shared?.expire(nowMs, this.#idleMs) ?? 0);
    for (const connection of gone) {
      this.#timeouts.observeOpen(connection, nowMs);
      connection.destroy();
    }
  }

  /** Closes all idle connections. Connections in use are not affected. */
  close(): void {
    for (const connection of this.#idle.clear()) connection.destroy();
    this.shared?.clear();
  }

  /**
   * Frees capacity after any thread was denied a connection. Closes one idle connection of each
   * upstream that is at its limit, or all idle connections if the process is at its limit. In that
   * case it takes O(upstreams) time.
   */
  relieve(): void {
    const { refusals } = this.#counts;
    if (refusals === this.#refusalsSeen) return;
    this.#refusalsSeen = refusals;
    if (this.#counts.isScarce) return this.close();
    for (const [key, { slot }] of this.#openByKey) {
      if (this.#counts.count(slot) >= this.#openMax) this.#idle.take(key)?.destroy();
    }
  }

  /**
   * Counts a connection to an upstream, or returns false if it already has `max`. A `max` of 0
   * means no limit.
   */
  #count(key: string, max: number): boolean {
    const open = this.#openByKey.get(key) ?? {
      slot: this.#counts.hold(key),
      count: 0,
      tls: undefined,
    };
    const isBelow = (max === 0 || open.count < max) && this.#counts.take(open.slot, max);
    if (isBelow) {
      open.count += 1;
      this.#openByKey.set(key, open);
    } else if (open.count === 0) this.#counts.release(open.slot);
    return isBelow;
  }

  #uncount(key: string): void {
    const open = this.#openByKey.get(key);
    if (open === undefined) return;
    open.count -= 1;
    this.#counts.give(open.slot);
    if (open.count > 0) return;
    this.#openByKey.delete(key);
    this.#counts.release(open.slot);
  }

  readonly #forget = (connection: UpstreamConnection): void => {
    if (this.#idle.remove(connection)) this.#timeouts.observeClosed(connection, performance.now());
  };
}

/** This thread's connection count for one upstream. */
interface Open {
  readonly slot: number;
  count: number;
  tls: MachineTls | undefined;
}

/** An app's `upstream_tls`, or the edge's, which is a new object after each change of its CA file. */
type MachineTls = AppTls | UpstreamTls;

function isAppTls(tls: MachineTls | undefined): tls is AppTls {
  return tls !== undefined && !("secureContext" in tls);
}

function isSameTls(one: MachineTls | undefined, other: MachineTls | undefined): boolean {
  if (!isAppTls(one) || !isAppTls(other)) return one === other;
  return (
    one.server_name === other.server_name &&
    one.ca === other.ca &&
    one.fingerprint?.join() === other.fingerprint?.join()
  );
}

const NO_OTHERS: ConnectionCounts = {
  hold: () => 0,
  release: () => undefined,
  take: () => true,
  give: () => undefined,
  count: () => 0,
  byApp: { take: () => true, force: () => undefined, give: () => undefined },
  isScarce: false,
  refusals: 0,
  refused: () => undefined,
};
