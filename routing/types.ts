/**
 * Shared routing types: the edge's location, candidate upstreams, load-balancing results and
 * explanations.
 */
import type { SourceChoice } from "#model/rows/source-address.ts";
import type { TcpMode } from "#model/rows/tcp-claims.ts";
import type { RowChange } from "#replica/types.ts";

/** Geographic coordinates in degrees. North and east are positive. */
export interface Coordinates {
  readonly latitude: number;
  readonly longitude: number;
}

/**
 * The location of this edge, used to estimate the distance to hosts that have no RTT sample yet.
 */
export interface EdgeLocation {
  /** This edge's region code. */
  readonly region: string;
  /** If omitted, distances are estimated only by comparing region names. */
  readonly coordinates?: Coordinates;
}

/**
 * A service on a machine that a request can be sent to. The object is immutable, so later routing
 * table changes do not affect a request that holds it.
 */
export interface Candidate {
  /**
   * Unique, stable key in the form `machineId/serviceName@address`, with `+tls` appended for HTTPS.
   * A service that changes its address gets a new key.
   */
  readonly key: string;
  readonly appId: string;
  readonly machineId: string;
  readonly serviceName: string;
  /** The machine's version. Absent if it has none. */
  readonly version?: string | undefined;
  /** IP address, without brackets for IPv6, or the path of a Unix socket. */
  readonly host: string;
  readonly port: number;
  readonly via?: Via | undefined;
  /** Set if connections to this loopback address may need another source address. */
  readonly source?: SourceChoice | undefined;
  /** Whether connections to the service use TLS. */
  readonly isTls: boolean;
  /** Set if the service's certificate is not verified. */
  readonly skipsVerification?: true | undefined;
  /** The DNS name under which a TLS service was published. */
  readonly serverName?: string | undefined;
  /** Whether the service uses HTTP/2. */
  readonly isHttp2: boolean;
  /**
   * Whether the candidate represents another region. The request is then sent to one of that
   * region's gateways (edges that accept forwarded requests).
   */
  readonly isRegion: boolean;
  /** Whether the candidate is a gateway, that is, an edge in another region. */
  readonly isGateway: boolean;
  readonly nodeId: string;
  readonly region: string;
  /**
   * Number of in-flight requests at which other candidates are preferred. At least 1, or `Infinity`
   * if there is no soft limit.
   */
  readonly softLimit: number;
  /** Maximum number of in-flight requests, or 0 if there is no hard limit. */
  readonly hardLimit: number;
  /** RTT to the machine in milliseconds, as of the time the candidates were sorted. */
  readonly rttMs: number;
  /** True if `rttMs` was measured, and false if it was estimated from the host's location. */
  readonly isMeasured: boolean;
  /**
   * The shared-memory slot that counts in-flight requests. `generation` is that slot's version. See
   * `table/cells/service-cells.ts`.
   */
  readonly cell: number;
  readonly generation: number;
  /** The shared-memory slot that holds the host's RTT samples. See `table/cells/host-cells.ts`. */
  readonly hostCell: number;
}

/** A network endpoint: a canonical IP address (see `base/net/ip-address.ts`) and a port. */
export interface Place {
  readonly host: string;
  readonly port: number;
  /** The IPv4 address from which to connect to this endpoint. If absent, the kernel chooses it. */
  readonly sourceIp?: string | undefined;
}

/** The only host that can connect to a service's address. */
export interface Via {
  readonly name: string;
  /** The address of the host's relay. Without one, other edges reach only an outbound-only host. */
  readonly relay: Place | undefined;
}

/** The final address of a service. A Unix socket has its path in `host`, and the port 0. */
export interface ServicePlace extends Place {
  readonly via?: Via | undefined;
}

/** A listener of this edge. */
export interface OwnListener extends Place {
  /** Display name, such as `API` or `metrics`. */
  readonly name: string;
}

/** This edge's own listeners and addresses, which must never be used as upstreams. */
export interface OwnAddresses {
  readonly listeners: readonly OwnListener[];
  /** IP addresses of the host's network interfaces. */
  readonly hostAddresses: ReadonlySet<string>;
  readonly bridges?: readonly OwnBridge[];
}

/** A bridge that leads only to containers and virtual machines on this edge's computer. */
export interface OwnBridge {
  /** The name of the interface. */
  readonly name: string;
  readonly network: string;
  /** The parts of `network` that a more specific route leads elsewhere. */
  readonly except: readonly string[];
}

/** A candidate's load: below its soft limit, between its soft and hard limits, or full. */
export type LoadBand = "belowSoft" | "softToHard" | "full";

/** The reason why load balancing chose an upstream. */
export type PickReason =
  /** The candidate is among the nearest ones and is below its soft limit. */
  | "nearest"
  /** A nearer candidate is at its soft limit. */
  | "spill"
  /** The nearer candidates are overloaded or failing. */
  | "overflow"
  /** All candidates are at their soft limit, and this is the nearest one below its hard limit. */
  | "overSoft"
  /**
   * Too few healthy candidates are left, so this one may have failed recently or be on a host that
   * is down.
   */
  | "lastResort";

/** The reason why load balancing found no upstream. */
export type NoPickReason =
  /** No app has this hostname. */
  | "noApp"
  /** The app has no routable machine, or the request has already tried all of them. */
  | "noMachine"
  /** The request came from another region, but the app has no machines in this region. */
  | "onlyElsewhere"
  /** Every machine is at its hard limit. */
  | "allFull";

/** A machine that is not receiving traffic and that its worker host can be asked to start. */
export interface DormantMachine {
  readonly candidate: Candidate;
  /** Actor ID of the machine's worker host. */
  readonly host: string;
  /**
   * False if the machine is starting, stopping, failing its health checks or refusing connections.
   */
  readonly isStopped: boolean;
}

/** An upstream's current load and health, as shown by `patina explain`. */
export interface CandidateView {
  readonly candidate: Candidate;
  readonly inFlight: number;
  readonly band: LoadBand;
  /**
   * The reason why load balancing avoids the candidate, or empty if it does not. A `denied`
   * candidate receives no traffic, and one that is `slow`, `unsuccessful` or in `slowStart` receives a
   * reduced share.
   */
  readonly avoidedFor:
    | ""
    | "connectFailed"
    | "hostDown"
    | "ejected"
    | "slowStart"
    | "slow"
    | "unsuccessful"
    | "denied";
  /** Approximate number of requests from this edge in the last five seconds. */
  readonly recentRequests: number;
  /** Time by which responses are later than usual, or 0 if chance can explain the difference. */
  readonly delayMs: number;
  readonly failureShare: number;
  /** Whether the candidate has recently responded with 503 because of its load. */
  readonly isShedding: boolean;
  /** The last connect has failed. Unlike `avoidedFor`, this stays true after the backoff. */
  readonly isUnreachable: boolean;
  /** Whether requests have recently overflowed from or to the candidate. */
  readonly isInOverflow: boolean;
}

/** A machine that receives no traffic, with the reason. */
export interface ExcludedMachine {
  readonly machineId: string;
  readonly serviceName: string;
  readonly reason: string;
  /** The machine lacks the route's service or protocol, so it may serve another route of its app. */
  readonly isMismatch?: true;
}

/** The service that receives a hostname's requests, and how it was selected. */
export interface ServiceChoice {
  /**
   * The selected service names. There are several if no service is configured and the chosen group has
   * several names, and none if no service can be chosen.
   */
  readonly names: readonly string[];
  /**
   * The source of the selection. `onlyOne` means that the app has no other HTTP service. `order`
   * means that the fallback order in `pick/service-choice.ts` was used.
   */
  readonly saidBy: "hostname" | "app" | "onlyOne" | "order";
  /** Set if the service receives TCP connections instead of requests. */
  readonly tcp?: TcpMode;
}

/** The full explanation of how a hostname is routed, as shown by `patina explain`. */
export interface Explanation {
  readonly host: string;
  readonly appId: string | null;
  /** Null if the hostname belongs to no app. */
  readonly service: ServiceChoice | null;
  /** Candidates, sorted nearest first. */
  readonly candidates: readonly CandidateView[];
  readonly excluded: readonly ExcludedMachine[];
}

/** A row from one of the SQL tables that routing reads, reduced to the columns it uses. */
export interface TableRow {
  readonly table: string;
  readonly key: readonly string[];
  readonly row: ImageRow;
}

/** The columns of a row that routing uses, as JSON-compatible values. */
export type ImageRow = Readonly<Record<string, string | number | null>>;

/**
 * Identifies one of the routing table's change streams: 0 is the regional cluster and 1 is the
 * global cluster. If both have a row with the same key, stream 0 wins (see
 * `table/stream-choice.ts`).
 */
export type StreamNumber = 0 | 1;

/** A row change from the replica's change stream. */
export type { RowChange };

/** An app's `settings` column. A reader returns the same object until the column changes. */
export interface StoredSettings {
  readonly column: string;
  /** Differs each time that the column is written to a routing table, even with an earlier value. */
  readonly serial?: number;
}
