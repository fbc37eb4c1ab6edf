/** The limits and forwarding options of the HTTP engine. `data-plane/engine-config.ts` has their values. */

/** Options for the forwarding headers. */
export interface ForwardingOptions {
  /**
   * The edge's name in `CDN-Loop` on requests and `Via` on responses. It must be an HTTP token.
   * `loop-detection.ts` counts it in both headers.
   */
  readonly viaName: string;
  /**
   * Whether requests also get a `Via` header. It is off by default, because nginx does not compress
   * responses to such requests (`gzip_proxied`).
   */
  readonly sendsVia: boolean;
  /**
   * Returns whether to keep and extend a peer's X-Forwarded-*, X-Real-IP, Forwarded and
   * X-Request-Id headers, instead of replacing or removing them. Called once per connection.
   */
  readonly isTrusted: (peerAddress: string) => boolean;
  /** The lower-case name of the header in which trusted proxies send the client's address, or "". */
  readonly clientHeader: string;
  /** Whether to find the client behind a trusted peer for every request, as the access log needs. */
  readonly logsClients: boolean;
  /** Whether to keep a well-formed X-Request-Id from any peer. */
  readonly keepRequestId: boolean;
  /** Whether to add Forwarded (RFC 7239) in addition to X-Forwarded-*. */
  readonly writesForwarded: boolean;
  /** Whether to start a trace for requests without a valid `traceparent`. */
  readonly startsTraces: boolean;
  /** Whether to forward TRACE requests. */
  readonly passesTrace: boolean;
}

/** Timeouts in milliseconds. One shared timer checks them every 100 ms. */
export interface TimeLimits {
  /** Timeout for receiving a request head, from its first byte or from accepting the connection. */
  readonly requestHeadMs: number;
  /** Timeout for an idle client connection between requests. */
  readonly clientIdleMs: number;
  /** Timeout for a request or response body that makes no progress. */
  readonly stalledBodyMs: number;
  /**
   * Grace period during which a client may be slower than `bodyBytesPerSecondMin` or
   * `responseBytesPerSecondMin`.
   */
  readonly bodyGraceMs: number;
  /** Maximum wait for a machine that is below its hard limit. */
  readonly queueMs: number;
  /** Maximum wait for a machine to start. */
  readonly wakeMs: number;
  /** Timeout for one attempt to connect to an upstream. */
  readonly connectMs: number;
  /** Timeout for all connection attempts of one request together. */
  readonly connectTotalMs: number;
  /** Timeout for the final response head, measured from when the complete request has been sent. */
  readonly responseHeadMs: number;
  /** Timeout for an idle pooled connection. It must be below the upstreams' own idle timeout. */
  readonly upstreamIdleMs: number;
  /** Timeout for a tunnel without data in either direction. */
  readonly tunnelIdleMs: number;
  /** How long a WebSocket may stay open after the edge has sent it a "going away" close frame. */
  readonly tunnelCloseMs: number;
  /**
   * How long the response may be idle if the client half-closed right after its request. Such a
   * client may still be waiting or may have disconnected.
   */
  readonly halfClosedMs: number;
  /**
   * How long the response may be idle if the client half-closed some time after its request, and so
   * has almost certainly disconnected.
   */
  readonly leavingMs: number;
  /**
   * How long to wait for the client's FIN after the last response byte, while the client sends
   * nothing.
   */
  readonly lingerMs: number;
  /** Maximum total wait for the client's FIN while it keeps sending data, which is discarded. */
  readonly lingerTotalMs: number;
}

/** Limits on sizes and counts. Sizes are in bytes. */
export interface SizeLimits {
  /** Maximum size of a request or response head, including its final CRLF. */
  readonly headBytesMax: number;
  /** Maximum size of a request target. */
  readonly targetBytesMax: number;
  /** Maximum number of header lines in one head. */
  readonly headerLinesMax: number;
  /**
   * Maximum bytes of pipelined requests to buffer during a response. Beyond that, the socket is
   * paused.
   */
  readonly pipelinedBytesMax: number;
  /** Maximum size of a request body, including chunk framing. 0 means unlimited. */
  readonly bodyBytesMax: number;
  /** Minimum upload rate of a request body. 0 disables the check. */
  readonly bodyBytesPerSecondMin: number;
  /**
   * Minimum rate at which a client must read a response that is waiting for it. 0 disables the
   * check.
   */
  readonly responseBytesPerSecondMin: number;
  /** Largest body of an idempotent request that is kept for a retry, or 0 to keep none. */
  readonly retryBodyBytesMax: number;
  /** Maximum number of requests on one client connection. */
  readonly requestsPerConnectionMax: number;
  /** Maximum combined size of the chunk extensions and trailers of one body. */
  readonly chunkOverheadBytesMax: number;
  /** The share of the request queue that one app may use. */
  readonly queueShare: number;
  /** The largest `queue_share` that an app's own settings may specify. */
  readonly appShareMax: number;
  /**
   * Budget for retrying requests that a machine may have acted on, as a fraction of all requests.
   */
  readonly retryShare: number;
  /** Number of retries per second that are allowed regardless of `retryShare`. */
  readonly retriesPerSecond: number;
  /** Maximum number of upstream attempts per request. */
  readonly attemptsMax: number;
  /** Maximum number of idle pooled connections per upstream. */
  readonly idlePerUpstreamMax: number;
  /**
   * Maximum number of idle and active connections per upstream. At the limit, the upstream is
   * treated as full.
   */
  readonly openPerUpstreamMax: number;
  /** Maximum number of concurrent streams per client connection. 0 disables HTTP/2 for clients. */
  readonly http2StreamsMax: number;
  /** Number of data-plane threads that share the retry budget. */
  readonly threads: number;
}
