/**
 * The interfaces through which the HTTP engine chooses upstreams and counts its connections to them.
 *
 * The data-plane thread calls them for every request. Implementations must not throw or block, and should
 * not allocate. Their arguments are reused objects that are valid only during the call.
 */
import type { RouteParts } from "#routing/table/app-routes.ts";
import type { SourceChoice } from "#model/rows/source-address.ts";
import type { FairLimit } from "#base/shared-memory/fair-limit.ts";
import type { AttemptFacts } from "#routing/pick/attempt-facts.ts";
import type { SessionRequest } from "#routing/pick/failing-sessions.ts";
import type { Steering } from "#routing/pick/steering.ts";
import type { StoredSettings, Via } from "#routing/types.ts";

/**
 * A service of a machine that can receive requests. The engine compares upstreams by `key` and
 * keeps the object for the duration of a request. A router returns the same object for the same
 * service every time.
 */
export interface Upstream {
  /** The connection pool's key. It is unique and stable for each machine, service and address. */
  readonly key: string;
  /**
   * An IPv4 or IPv6 literal without brackets. A host name would need a DNS lookup per connection.
   */
  readonly host: string;
  /** TCP port, or 0 if `host` is the path of a Unix socket. */
  readonly port: number;
  /** Set if the address is local to one host. Only a `HostDialer` may then connect to it. */
  readonly via?: Via | undefined;
  /** Set if connections to this loopback address may need another source address. */
  readonly source?: SourceChoice | undefined;
  /** The upstream uses HTTPS. */
  readonly isTls: boolean;
  /** Set if the upstream's certificate is not verified. Such an upstream has a different `key`. */
  readonly skipsVerification?: true | undefined;
  /** The DNS name under which a TLS service was published. */
  readonly serverName?: string | undefined;
  /** The upstream uses HTTP/2, so requests share connections. */
  readonly isHttp2: boolean;
  /** The upstream is an edge in another region, which picks the machine. */
  readonly isGateway: boolean;
  readonly machineId: string;
  /** The app that the machine belongs to. */
  readonly appId: string;
  readonly serviceName: string;
  /** The host that has published the machine. Empty if it is unknown. */
  readonly nodeId: string;
  /** That host's slot in the routing table, or 0 if the machine is known to run elsewhere. */
  readonly hostCell?: number;
  /** The region of the machine's host. */
  readonly region: string;
  /** The known round-trip time to the machine, in milliseconds. */
  readonly rttMs: number;
}

/**
 * The request details that a router needs to pick an upstream. The object is reused, so do not keep
 * it.
 */
export interface PickRequest extends Partial<SessionRequest> {
  /**
   * The host in lower case, without port or trailing dot. Empty for an HTTP/1.0 request without
   * Host.
   */
  readonly host: string;
  /**
   * The routing table key. It is the hostname or, after a `fly-replay` to another app, that app's
   * key.
   */
  readonly route: string;
  /** The method as received, with its original case. */
  readonly method: string;
  /** The origin-form target, including the query. It is decoded only when first read. */
  readonly target: string;
  /** The attempt number, starting at 0. */
  readonly attempt: number;
  /**
   * Keys of the upstreams that have failed for this request. On the first pick, this is a shared
   * empty array.
   */
  readonly excluded: readonly string[];
  /** The request came from another region's edge, so it may only go to a machine in this region. */
  readonly isLocal: boolean;
  /** At a gateway, whether a pick fails instead of using a host that is down. Reading it is slow. */
  readonly mayDecline?: boolean;
  readonly steering: Steering;
  /** The request opens a WebSocket or a TCP connection. */
  readonly isTunnel?: boolean;
  /** The request may go to a farther region if the nearest one is overloaded. */
  readonly mayOverflow?: boolean;
  /** The request cannot be hedged, and leaves retests of slow machines to requests that can. */
  readonly defersRetest?: boolean;
  /** The pick only predicts an upstream, and must not affect later picks or metrics. */
  readonly isDryRun?: boolean;
  /** The result of `performance.now()` if the caller has just read it, and otherwise 0. */
  readonly threadNowMs?: number;
}

/** The reason why no upstream could be picked. */
export type NoPickCode =
  | "ROUTE_NO_APP"
  | "ROUTE_NOT_HTTP"
  | "ROUTE_NO_MACHINE"
  | "ROUTE_NO_GATEWAY"
  | "ROUTE_REGION_UNKNOWN"
  | "ROUTE_REGION_LOOP"
  | "ROUTE_ALL_FULL"
  | "ROUTE_WAKING"
  | "ROUTE_UNHEALTHY"
  | "ROUTE_HOST_DOWN"
  | "ROUTE_NOT_READY";

/**
 * Replaces the router's pick for apps with `auto_start_machines`. `ROUTE_WAKING` means that the
 * request should wait for a machine to start.
 */
export interface Waker {
  pick(request: PickRequest): Pick;
  /**
   * Returns the reason why a request that queues after others has to wait. Never returns an
   * upstream.
   */
  pickBehind(request: PickRequest): Pick;
  /**
   * Requests that the machine's host check whether the machine has exited. With a forwarded port,
   * connects succeed even after an exit.
   */
  closedWithoutResponse(request: PickRequest, upstream: Upstream): void;
}

/**
 * A routing decision and its reason. Prepare these objects when the table changes, one per
 * (upstream, reason), so that a pick returns one without allocating.
 */
export type Pick =
  | {
      readonly kind: "upstream";
      readonly upstream: Upstream;
      readonly reason: string;
      /** For a gateway, the app that it was picked for. If absent, use `Router.appOf`. */
      readonly appId?: string;
      /** For a gateway, whether the request could be served elsewhere if the gateway declined it. */
      readonly hasAlternative?: boolean;
    }
  | { readonly kind: "none"; readonly code: NoPickCode };

/**
 * The outcome of an attempt on an upstream.
 *
 * - `answered`: a complete response was received, with any status.
 * - `aborted`: the client disconnected or cancelled.
 * - `failed`: a reset, a timeout or an invalid response.
 * - `retried`: a pooled connection was stale, and another attempt follows.
 */
export type AttemptOutcome = "answered" | "aborted" | "failed" | "retried";

/**
 * Chooses upstreams. For each attempt, the engine calls `pick` and `started`, and repeats both
 * while `started` returns false. It may then call `connectRtt` or `connectFailed`. It calls
 * `finished` exactly once for each `started` that returned true.
 */
export interface Router {
  /** Picks the upstream for one attempt. Never returns one whose key is in `excluded`. */
  pick(request: PickRequest): Pick;
  /**
   * Returns an upstream that `pick` could return and that is healthy, or null. `excluded` replaces the
   * request's own list. It reports no panic.
   */
  findHealthy(request: PickRequest, excluded: readonly string[]): Upstream | null;
  /**
   * Counts an attempt as in flight, before it connects. Returns false, counting nothing, if the
   * upstream has filled up since the pick. The next pick takes that into account.
   */
  started(upstream: Upstream): boolean;
  /** Ends an attempt and decrements the upstream's in-flight count. */
  finished(upstream: Upstream, outcome: AttemptOutcome): void;
  /** Records the start of an attempt for load balancing. `recordEnd` must follow, with the same `facts`. */
  recordStart(upstream: Upstream, facts: AttemptFacts): void;
  /** Records a response head that a stream or a tunnel follows. */
  recordOpen(upstream: Upstream, facts: AttemptFacts): void;
  /** Records bytes of a stream. `facts.latencyMs` is negative unless they are the first of its body. */
  recordBody(facts: AttemptFacts): void;
  recordEnd(upstream: Upstream, facts: AttemptFacts): void;
  /** Returns the ID of the app that a host belongs to, or `""` if there is none. */
  appOf(host: string): string;
  /** Returns the app and service of a host that only a deep wildcard or the catch-all matches, or null. */
  broadRouteOf(host: string): RouteParts | null;
  /** Returns the service that a host names, or else its app's default service, or else `""`. */
  serviceOf(host: string): string;
  /** Like `appOf`, but also returns "" for a route that names an app which does not exist. */
  existingAppOf(route: string): string;
  /**
   * Returns the settings of a host's app, or null if it has none. The same object is returned until
   * they change.
   */
  settingsOf(host: string): StoredSettings | null;
  /** Returns a number that changes whenever an app is suspended. */
  suspensionSerial(): number;
  /**
   * Reports that a TCP connect failed before any byte was sent. `code` is the system's error code,
   * such as `ECONNREFUSED`, or `ETIMEDOUT`. The edge should avoid the machine immediately.
   * `finished` is called afterwards.
   */
  connectFailed(upstream: Upstream, code: string): void;
  /**
   * Reports a successful TCP connect, with its duration in fractional milliseconds as an RTT
   * sample.
   */
  connectRtt(upstream: Upstream, ms: number): void;
  /** Reports that a connection has recently carried a request. It is called from the engine's tick. */
  noteUse?(upstream: Upstream): void;
  /**
   * Returns true if an upstream has left service, so that its idle connections can be closed.
   * Polled every 100 ms.
   */
  isGone(upstream: Upstream): boolean;
  /** Whether gossip reports the upstream's host as down. */
  isHostDown(upstream: Upstream): boolean;
  /** Returns whether a request came from another region's edge, and other regions also run its app. */
  canOriginFailOver(request: PickRequest): boolean;
  /**
   * Records that a gateway has responded with the error `code`. Returns the keys that the request
   * should exclude.
   */
  keysElsewhere(gateway: Upstream, route: string, code: string): readonly string[];
}

/**
 * Fault injection for the demo, which emulates extra latency between this edge and an upstream. It
 * is absent in production.
 */
export interface DelayEmulation {
  /**
   * Returns the one-way delay in milliseconds for connects and for data in each direction, or 0 for
   * none.
   */
  readonly oneWayDelayMs: (upstream: Upstream) => number;
}

/** Per-upstream connection counters in memory that all data-plane threads share. */
export interface ConnectionCounts {
  /**
   * Returns a key's slot, which is valid until `release`. Returns slot 0, which counts nothing, if
   * the table is full.
   */
  hold(key: string): number;
  release(slot: number): void;
  /**
   * Counts a connection, or returns false if there are already `max`. A `max` of 0 means no limit.
   */
  take(slot: number, max: number): boolean;
  give(slot: number): void;
  /** Returns a slot's connection count, which is always 0 for slot 0. */
  count(slot: number): number;
  /** Counts the connections of the whole process by app. */
  readonly byApp: Omit<FairLimit, "total">;
  /** The process is so close to its connection limit that idle connections block new ones. */
  readonly isScarce: boolean;
  /** A counter that changes whenever any thread is denied a connection. */
  readonly refusals: number;
  refused(): void;
}
