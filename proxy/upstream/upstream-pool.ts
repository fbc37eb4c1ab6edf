/**
 * The upstream connection pool of one data-plane thread. It reuses idle connections and dials new
 * ones. `core/idle-pool.ts` decides which idle connections to keep, and this file closes the rest.
 *
 * Connections are kept by pool key. That is the upstream's key, except for the private connections of an
 * `AuthSession`. Limits count both kinds by upstream.
 */
import type { ConnectAs } from "#model/rows/source-address.ts";
import { LastInstances } from "../sockets/last-instances.ts";
import type { ReadBuffers } from "../sockets/read-buffers.ts";
import type { Sockets } from "../sockets/types.ts";
import type { ConnectionCounts, DelayEmulation, Upstream } from "./types.ts";
import type { AuthSession } from "./auth-sessions.ts";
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

/** The facts about a request that decide which connections it can use. */
interface ConnectionUse {
  /** The request is an upgrade, which needs HTTP/1.1. */
  readonly wantsUpgrade: boolean;
  readonly authSession: AuthSession | null;
}

/** A pool of HTTP/2 connections, each of which several requests share. Its keys are pool keys. */
export interface SharedLinks {
  /** Returns true if an established or pending connection has capacity for a request. */
  has(key: string): boolean;
  /** Returns a stream on an established connection, or null. */
  take(key: string): UpstreamLink | null;
  /** Returns a stream on a connection that is still being established, or null. */
  join(key: string): UpstreamLink | null;
  /** Adds a new connection to the pool and returns its first stream. */
  add(connection: UpstreamConnection): UpstreamLink;
  /** Closes the idle connections of deleted machines and returns their number. */
  dropGone(isGone: (upstream: Upstream) => boolean): number;
  expire(nowMs: number, idleMs: number): number;
  clear(): void;
  /** Closes one idle connection, and returns whether there was one. */
  closeIdle(key: string): boolean;
  /** Sends no new requests on a key's current connections. */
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

  /** Whether the pool has no connection and probes no upstream. */
  get isIdle(): boolean {
    return this.#openByKey.size === 0 && !this.#paths.isProbing;
  }

  get idleCount(): number {
    return this.#idle.count;
  }

  /**
   * Makes sure that an upstream has a free connection, or counts a new one against its limit and the app's
   * share. After `reserved`, call `take` and then `dial` if that returns null, or call `unreserve`.
   */
  reserve(upstream: Upstream, appId: string, session: AuthSession | null): Reservation {
    const { key, isGateway } = upstream;
    const poolKey = session?.poolKeyOf(upstream) ?? key;
    if (this.#idle.has(poolKey) || this.shared?.has(poolKey) === true) return "reserved";
    // Gateways have no per-upstream limit, because one app could use it up for all the others.
    while (!this.#count(key, isGateway ? 0 : this.#openMax)) {
      if ((session !== null && this.#closeIdle(key)) || this.#closeIdlePrivate(key)) continue;
      this.#counts.refused();
      return "upstream-full";
    }
    while (!this.#counts.byApp.take(appId)) {
      // Close an idle connection to make space for one that is needed now.
      const idle = this.#idle.takeAny();
      idle?.destroy();
      if (idle !== null || this.#closeIdlePrivate(key)) continue;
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
   * Returns a free connection to the upstream, or null if the caller must `dial`. Unless `isRetriable` is
   * set, a connection that the machine may be about to close is replaced.
   */
  take(
    upstream: Upstream,
    { wantsUpgrade: isTunnel, authSession }: ConnectionUse,
    isRetriable: boolean,
    nowMs: number,
  ): UpstreamLink | null {
    const { shared } = this;
    if (upstream.isTls) this.#followTls(upstream);
    if (isTunnel && upstream.via !== undefined && authSession === null) {
      // A relay keeps tunnels on separate sessions, so a new stream replaces the idle one.
      this.#idle.take(upstream.key)?.destroy();
      return null;
    }
    const isShared = shared !== null && upstream.isHttp2 && !isTunnel;
    const key = authSession?.poolKeyOf(upstream) ?? upstream.key;
    const link = isShared ? shared.take(key) : this.#takeIdle(key, isRetriable, nowMs);
    if (link === null) return null;
    this.stats.reused += 1;
    link.expectResponse();
    return link;
  }

  #takeIdle(key: string, isRetriable: boolean, nowMs: number): UpstreamConnection | null {
    const connection = this.#idle.take(key);
    if (connection === null) return null;
    const mayBeClosing = this.#timeouts.observeOpen(connection, nowMs);
    if (isRetriable || !mayBeClosing) return connection;
    this.stats.expired += 1;
    connection.destroy();
    return null;
  }

  /** Starts a connection. The link's owner is notified of the result. */
  dial(upstream: Upstream, use: ConnectionUse, appId: string): UpstreamLink {
    const { shared } = this;
    if (upstream.isTls) this.#followTls(upstream);
    if (shared === null || !upstream.isHttp2 || use.wantsUpgrade)
      return this.#connect(upstream, use, false, appId);
    const key = use.authSession?.poolKeyOf(upstream) ?? upstream.key;
    const link = shared.join(key) ?? shared.add(this.#connect(upstream, use, true, appId));
    this.unreserve();
    if (use.authSession?.isClosed === true) shared.retire(key);
    return link;
  }

  #connect(
    upstream: Upstream,
    { wantsUpgrade, authSession }: ConnectionUse,
    isHttp2: boolean,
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
      isHttp2,
      isTunnel: wantsUpgrade,
      authSession,
      onIdleBroken: this.#forget,
      paths: this.#paths,
      hosts: this.#hosts,
      tcpConnectAs: this.#tcpConnectAs,
      onRetired: (poolKey) => this.retire(poolKey),
      onGone: (connection) => {
        authSession?.connections.delete(connection);
        this.#openByKey.get(upstream.key)?.privates?.delete(connection);
        this.#uncount(this.#last.keep(connection).upstream.key);
        this.#counts.byApp.give(chargedApp);
      },
    });
    if (machineTls !== undefined) this.#tlsByConnection.set(dialled, machineTls);
    if (authSession !== null) {
      authSession.connections.add(dialled);
      ((this.#openByKey.get(upstream.key) as Open).privates ??= new Set()).add(dialled);
    }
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
    else if (link.authSession?.isClosed === true) link.destroy();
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
    for (const { poolKey } of this.#openByKey.get(key)?.privates ?? []) this.retire(poolKey);
    this.retire(key);
  }

  /** Closes the idle connections with a pool key, and sends no new requests on its HTTP/2 connections. */
  retire(poolKey: string): void {
    for (let idle = this.#idle.take(poolKey); idle !== null; idle = this.#idle.take(poolKey))
      idle.destroy();
    this.shared?.retire(poolKey);
  }

  /** Closes one idle connection with a pool key, and returns whether there was one. */
  #closeIdle(poolKey: string): boolean {
    const idle = this.#idle.take(poolKey);
    idle?.destroy();
    return idle !== null || this.shared?.closeIdle(poolKey) === true;
  }

  /** Any client can start a session, so idle private connections must not keep others from an upstream. */
  #closeIdlePrivate(key: string): boolean {
    const privates = this.#openByKey.get(key)?.privates;
    return privates?.values().some(({ poolKey }) => this.#closeIdle(poolKey)) === true;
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
      const isFull = this.#counts.count(slot) >= this.#openMax;
      if (isFull && !this.#closeIdlePrivate(key)) this.#idle.take(key)?.destroy();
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
      privates: null,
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
  /** The connections that belong to a session, oldest first. */
  privates: Set<UpstreamConnection> | null;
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
