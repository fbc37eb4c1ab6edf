/**
 * The responses of `GET /v1/requests` and `GET /v1/requests/{id}`. This file imports nothing, so
 * that the dashboard can use it in the browser.
 */

/** The response of `GET /v1/requests?app=&kind=&limit=`. */
export interface RecentRequests {
  /** The edge that responded. Each edge records only the requests that it has handled. */
  readonly node: string;
  /** A request is slow if its response takes at least this long to begin. */
  readonly slowMs: number;
  /** Newest first. */
  readonly requests: readonly RecordedRequest[];
}

/** A request that both failed and was slow is `failed`. */
export type RequestKind = "slow" | "failed";

/** A slow or failed request, and the response of `GET /v1/requests/{id}`. */
export interface RecordedRequest {
  /** The request ID, as in the `X-Request-Id` header and the access log. */
  readonly id: string;
  readonly kind: RequestKind;
  /** When the request arrived, in ISO 8601 UTC. */
  readonly time: string;
  /** The app that owns the hostname, or null if there is none. */
  readonly app: string | null;
  /** `method`, `host` and `path` are empty if the request could not be parsed. */
  readonly method: string;
  readonly host: string;
  /** The path without its query string, truncated to 256 characters. */
  readonly path: string;
  readonly protocol: "HTTP/1.0" | "HTTP/1.1" | "HTTP/2.0" | "TCP";
  /** Null if no response was sent. */
  readonly status: number | null;
  /** The edge's error code, such as `UPSTREAM_CONNECT`. Null if the edge reported no error. */
  readonly error: string | null;
  /** The underlying cause of `error`, such as `ECONNREFUSED`. */
  readonly cause: string | null;
  /** Why the last failed attempt was not retried. */
  readonly retrySkipped: string | null;
  readonly durationMs: number;
  /** Time spent waiting for a machine with free capacity, or for one to start. */
  readonly queueMs: number;
  readonly bytesIn: number;
  readonly bytesOut: number;
  /** The ID of the exported trace, or null if the request was not sampled. */
  readonly traceId: string | null;
  /** In order. Empty if no machine was tried. */
  readonly attempts: readonly RecordedAttempt[];
}

/** A request on its way from a data plane to the API. The requests of a group displace each other. */
export interface QueuedRequest {
  readonly group: string;
  readonly request: RecordedRequest;
}

/** One attempt to get a response. All times are milliseconds since the request arrived. */
export interface RecordedAttempt {
  readonly app: string;
  /** The machine or, if `isGateway` is true, the edge of another region. */
  readonly machine: string;
  readonly region: string;
  readonly isGateway: boolean;
  readonly outcome: AttemptOutcomeName;
  /** The status that the machine sent, or null if it sent none. */
  readonly status: number | null;
  /** The underlying cause of a failure, such as `ECONNREFUSED`. */
  readonly cause: string | null;
  /** Whether the previous attempt's response asked for the request to be replayed. */
  readonly isReplay: boolean;
  /** Whether the attempt used a pooled connection. */
  readonly wasReused: boolean;
  readonly startMs: number;
  /** Null if the connection was pooled or could not be established. */
  readonly connectedMs: number | null;
  /** Null if no response head arrived. */
  readonly firstByteMs: number | null;
  readonly endMs: number;
}

/** The values of the `result` label of `patina_upstream_attempts_total`. */
export type AttemptOutcomeName =
  | "answered"
  | "aborted"
  | "connect-failed"
  | "connect-timeout"
  | "reset-before-response"
  | "reset-mid-response"
  | "bad-response"
  | "no-machine-there"
  | "timeout";
