/**
 * Response bodies of the API routes behind the dashboard. The page imports this file, so it has no
 * imports. Times are in Unix milliseconds. Only edges serve these routes, except for `/v1/whoami`.
 *
 * An app token may request `/v1/whoami`, `/v1/search`, `/v1/history` and the routes under its own
 * `/v1/apps/ID`, and sees only its app there.
 */

/** `GET /v1/whoami`: the host, and the permissions of the request's token. */
export interface Whoami {
  readonly node: string;
  readonly region: string;
  readonly kind: "edge" | "worker";
  /** False if the API has no token, in which case every request has the scope `admin`. */
  readonly has_auth: boolean;
  readonly scope: "admin" | "read" | "app";
  /** The only app that the token may see, or null if it may see all. */
  readonly app: string | null;
  /** The name of a scoped token, or null. */
  readonly token_name: string | null;
  readonly expires_at: number | null;
}

/**
 * `GET /v1/search?q=TEXT&limit=N`: the apps whose ID, name or hostname contains the text, ignoring
 * ASCII case. An exact match comes first. Without `q`, the first apps by ID.
 */
export interface AppSearch {
  readonly apps: readonly AppMatch[];
  /** Whether more apps match than `limit`, which defaults to 50 and can be up to 200. */
  readonly has_more: boolean;
}

export interface AppMatch {
  readonly id: string;
  /** The display name, which may be empty. */
  readonly name: string;
  /** Up to three hostnames, with the one that matched first. */
  readonly hostnames: readonly string[];
  /** Number of machines in this edge's cluster. Counting stops at 10,000. */
  readonly machines: number;
  /** Number of the counted machines that are in the state `started`. */
  readonly started: number;
}

/** `GET /v1/apps/ID/detail`. The status is 404 if no app, hostname or machine has this app ID. */
export interface AppDetail {
  readonly id: string;
  readonly name: string;
  /** The host that owns the app's row, or null if there is no such row. */
  readonly node: string | null;
  readonly default_service: string | null;
  readonly updated_at: number | null;
  /** The first 100 hostnames in alphabetical order. */
  readonly hostnames: readonly AppHostname[];
  readonly has_more_hostnames: boolean;
  /** The `routes` setting, in the order in which the rules are tried. */
  readonly rules: readonly AppRule[];
  /** The other settings in effect. Secrets are replaced, and long values are truncated. */
  readonly settings: readonly AppSetting[];
  /** Descriptions of the settings that this edge cannot apply. */
  readonly warnings: readonly string[];
}

export interface AppHostname {
  readonly hostname: string;
  readonly service: string | null;
  /** The preferred stored certificate, or null. Certificates from files are not listed. */
  readonly certificate: {
    readonly source: "uploaded" | "acme";
    readonly validity: "valid" | "expiring" | "expired" | "damaged";
    readonly issuer: string;
    readonly not_after: number;
  } | null;
  /** The progress of ACME, or null if it does not manage the hostname. */
  readonly acme: { readonly state: string; readonly reason: string } | null;
}

export interface AppRule {
  readonly name: string | null;
  /** The rule's conditions as text, such as `path_prefix /api`. Empty if it matches everything. */
  readonly match: string;
  /** The rule's effect as text. */
  readonly action: string;
}

export interface AppSetting {
  readonly name: string;
  /** The value as JSON text. */
  readonly value: string;
  readonly from: "app" | "proxy.app_defaults";
}

/**
 * `GET /v1/apps/ID/machines?after=ID&limit=N`: the app's machines by ID, as this edge routes to
 * them. `limit` defaults to 100 and can be up to 500.
 */
export interface AppMachines {
  readonly machines: readonly AppMachine[];
  /** Other regions that can serve the app, if there is a cluster per region. */
  readonly regions: readonly { readonly region: string; readonly rtt_ms: number }[];
  readonly total: number;
  /** The value of `after` for the next page, or null. */
  readonly next: string | null;
}

export interface AppMachine {
  readonly id: string;
  readonly node: string;
  readonly region: string;
  readonly state: string;
  readonly version: string;
  readonly address: string | null;
  /** A `standby` machine gets requests when the `active` ones are busy or fail. */
  readonly traffic: "active" | "standby" | "none";
  /** Why the machine does or does not get traffic, such as `the machine is cordoned`. */
  readonly reason: string;
  readonly rtt_ms: number | null;
  /** Requests in flight from this edge. */
  readonly in_flight: number;
  /** Limits on requests in flight, where 0 means unlimited. */
  readonly soft_limit: number;
  readonly hard_limit: number;
}

/**
 * `GET /v1/apps/ID/traffic`: the app's running totals on this edge. Poll the route and subtract to
 * get rates. A total that decreases has been reset. The status is 404 if `usage.enabled` is false.
 */
export interface AppTraffic {
  readonly time: number;
  readonly requests: number;
  /** Responses with a 4xx status. */
  readonly client_errors: number;
  /** Responses with a 5xx status. */
  readonly errors: number;
  readonly bytes_in: number;
  readonly bytes_out: number;
  readonly in_flight: number;
  /** `counts` is not cumulative, and has one more entry for durations above the last bound. */
  readonly latency: { readonly bounds_ms: readonly number[]; readonly counts: readonly number[] };
}

/**
 * `GET /v1/explain?url=URL&method=GET&header=NAME:VALUE&client=IP`: the routing decision for a
 * request. `url` may be a bare hostname, and `header` may be repeated.
 */
export interface RouteExplanation {
  readonly host: string;
  /** Null if no app has the hostname. */
  readonly app: string | null;
  /** The rule that matches, by its position in `routes`. */
  readonly rule: { readonly index: number; readonly name: string | null } | null;
  /** The edge's own response, if a rule gives one. No machine is then contacted. */
  readonly response: { readonly status: number; readonly lines: readonly string[] } | null;
  /** The path and query that the machine receives. */
  readonly target: string;
  readonly filters: readonly {
    readonly app: string;
    readonly name: string;
    readonly effect: string;
  }[];
  /** Sorted by `share`, which is from 0 to 1, with the largest first. */
  readonly destinations: readonly {
    readonly app: string;
    readonly service: string;
    readonly version: string;
    readonly share: number;
    /** The destination's `route_from` does not allow the request, so it gets 502. */
    readonly is_forbidden: boolean;
  }[];
  /** Up to 100 machines of the first destination, in the order in which they are tried. */
  readonly machines: readonly AppMachine[];
  readonly regions: AppMachines["regions"];
  readonly total: number;
  readonly warnings: readonly string[];
}

/** `GET /v1/fleet`: the state of all edges. Poll it at most every `step_ms`. */
export interface Fleet {
  readonly time: number;
  /** The edge that collected this overview. */
  readonly node: string;
  /** Sorted with the critical ones first, and limited to 200. */
  readonly problems: readonly FleetProblem[];
  /** The sum over the edges that responded. A request that crosses regions counts on both edges. */
  readonly totals: TrafficFigures;
  readonly step_ms: number;
  /** The fleet's last five minutes, oldest first, with one point per `step_ms`. */
  readonly series: TrafficSeries;
  readonly edges: readonly FleetEdge[];
  readonly regions: readonly FleetRegion[];
  readonly links: readonly RegionLink[];
  /** Worker hosts in this edge's cluster. */
  readonly workers: { readonly up: number; readonly down: number };
}

export interface FleetProblem {
  readonly kind:
    | "edge-stale"
    | "edge-silent"
    | "edge-fault"
    | "edge-stalled"
    | "host-down"
    | "quarantine"
    | "writer-throttled"
    | "certificate";
  readonly severity: "critical" | "warning";
  /** The host or hostname that the problem is about. */
  readonly subject: string;
  /** A complete sentence. */
  readonly message: string;
}

/** Averages over the last ten seconds. Latencies are null if there was no request. */
export interface TrafficFigures {
  readonly requests_per_second: number;
  /** Responses with a 5xx status. */
  readonly errors_per_second: number;
  readonly p50_ms: number | null;
  readonly p99_ms: number | null;
}

/** Columns of equal length. Null marks a point without data. */
export interface TrafficSeries {
  readonly time: readonly number[];
  readonly requests_per_second: readonly (number | null)[];
  readonly errors_per_second: readonly (number | null)[];
  readonly p50_ms: readonly (number | null)[];
  readonly p99_ms: readonly (number | null)[];
}

export interface FleetEdge {
  readonly node: string;
  readonly region: string;
  /** A `silent` edge is a live member that does not respond, such as one of an earlier release. */
  readonly state: "ok" | "stale" | "silent" | "down";
  /** Null if the edge did not respond. */
  readonly traffic: TrafficFigures | null;
  readonly connections: number | null;
  /** Requests per second at the times in `Fleet.series.time`. Empty if the edge did not respond. */
  readonly recent: readonly (number | null)[];
}

export interface FleetRegion {
  readonly region: string;
  /** Null if the location is unknown. Such a region can be listed, but not drawn. */
  readonly latitude: number | null;
  readonly longitude: number | null;
  /** The number of edges, which is 0 in a region that has only worker hosts. */
  readonly edges: number;
  /** The number of edges whose state is `ok`. */
  readonly edges_ok: number;
  readonly traffic: TrafficFigures;
}

/** Traffic from one region's edges to a region's machines. `from` equals `to` for local traffic. */
export interface RegionLink {
  readonly from: string;
  readonly to: string;
  /** The lowest measured round-trip time, or null if there is no measurement. */
  readonly rtt_ms: number | null;
  readonly requests_per_second: number;
}

/**
 * `GET /v1/history?app=ID&since=TIME&before=TIME&limit=N&cursor=C`: the routing changes that this
 * edge has applied, newest first. A time is in Unix milliseconds or ISO 8601. `limit` defaults to
 * 100 and can be up to 1,000.
 */
export interface History {
  readonly changes: readonly HistoryEntry[];
  /** The value of `cursor` for the next page, or null. */
  readonly next: number | null;
}

export interface HistoryEntry {
  /** Increases with every entry on this edge. */
  readonly id: number;
  /** When this edge applied the change. */
  readonly time: number;
  /** Empty if the change belongs to no single app. */
  readonly app: string;
  /** A `bulk` entry stands for changes that were too many to record one by one. */
  readonly kind: "app" | "hostname" | "machine" | "service" | "check" | "region" | "bulk";
  /** The object's ID, such as `shop-1` or `shop-1/web`. For `bulk`, a text such as `5000 changes`. */
  readonly object: string;
  readonly action: "added" | "changed" | "removed";
  /** The fields that changed. Null stands for an absent value, and secrets are replaced. */
  readonly fields: readonly {
    readonly name: string;
    readonly old: string | null;
    readonly new: string | null;
  }[];
  /** The name of the host that wrote the change, or its actor ID if the name is unknown. */
  readonly writer: string;
}

/** `GET /v1/stalls`: this edge's stall and crash reports, newest first. */
export interface Stalls {
  readonly stalls: readonly Stall[];
}

export interface Stall {
  readonly id: string;
  readonly kind: "stall" | "crash" | "silence";
  readonly time: number;
  /** The thread that stalled, or `edge` for the whole process. */
  readonly thread: string;
  /** How long the thread had been unresponsive. */
  readonly silent_ms: number;
  /** The message of the error that caused a crash, or why there is no stack trace. */
  readonly error: string | null;
  /** The work that was in progress, as text, or null. */
  readonly work: string | null;
  /** The innermost frame is first. */
  readonly stack: readonly {
    readonly function: string;
    readonly url: string;
    readonly line: number;
    readonly column: number;
  }[];
}

/**
 * `GET /v1/quarantine`: the changes that this edge withholds. `POST /v1/quarantine/ID/release` needs
 * an admin token, and returns `{}` or 404.
 */
export interface QuarantineList {
  readonly entries: readonly QuarantineEntry[];
}

export interface QuarantineEntry {
  readonly id: string;
  /** One row, all rows from one writer, or one transaction. */
  readonly kind: "change" | "origin" | "changeset";
  /** A description such as `machines shop-1`. */
  readonly what: string;
  readonly app: string | null;
  /** The name of the host that wrote the change, or its actor ID if the name is unknown. */
  readonly writer: string;
  /** The ID of the report that blamed the change, or null. */
  readonly stall: string | null;
  readonly since: number;
  /** Null if an operator has dropped the change permanently. */
  readonly expires_at: number | null;
}
