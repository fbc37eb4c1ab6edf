/**
 * The events that the HTTP engine reports to metrics, the access log and the watchdog.
 *
 * The data-plane thread reports them for every request. An observer must not throw or block, and should not
 * allocate. Its arguments are reused objects that are valid only during the call.
 */
import type { LoggedHeaders } from "../http/core/logged-headers.ts";
import type { CacheResult } from "./filter.ts";
import type { Window } from "../http/types.ts";
import type { RefusalCode } from "../http/core/refusal.ts";
import type { Upstream } from "../upstream/types.ts";

/** The result of one upstream attempt. The set is small and fixed, so it can be a metric label. */
export type AttemptResult =
  | "answered"
  | "aborted"
  | "connect-failed"
  | "connect-timeout"
  | "reset-before-response"
  | "reset-mid-response"
  | "bad-response"
  | "no-machine-there"
  | "timeout";

/**
 * A finished request. The object is reused, so read it only during the call. Strings are decoded on
 * access.
 */
export interface RequestSummary {
  readonly method: string;
  /** The normalized host, as in `PickRequest`. */
  readonly host: string;
  /** The routing table key of the host's app. It differs from `host` only at a gateway. */
  readonly hostRoute: string;
  readonly target: string;
  /** Minor HTTP version of the client: 0 or 1. */
  readonly httpMinor: number;
  /** Whether the client used HTTP/2 or HTTP/3. Sizes are then those of the equivalent HTTP/1.1 messages. */
  readonly isHttp2: boolean;
  /** Whether the client used HTTP/3. Default false. */
  readonly isHttp3?: boolean;
  /**
   * Whether this is a connection to a TCP service. `host` is then its server name or port claim, and
   * `status` is 101 if it has reached a machine. Sizes count only the relayed bytes.
   */
  readonly isTcp: boolean;
  /** The IP address of the direct peer, which may be a trusted proxy or an edge of another region. */
  readonly clientAddress: string;
  /** The client's address if the peer is trusted, and `logsClients` is on or the request is pinned. */
  readonly proxiedClient?: string;
  readonly requestId: string;
  /**
   * The raw head, for observers that copy the method, target or request ID as bytes. It starts with
   * the method, a space, and the target up to `targetEnd`. `methodEnd` is 0 if a rejected head had
   * no readable method.
   */
  readonly head: Uint8Array;
  readonly methodEnd: number;
  readonly targetEnd: number;
  /**
   * The client's original method and target, to use instead of those in `head` if a filter has
   * rewritten the target.
   */
  readonly clientLine?: Buffer | null;
  /**
   * The head as the client sent it, in the first `clientHeadLength` bytes. The length is 0 if the
   * head was rejected.
   */
  readonly clientHead: Uint8Array;
  readonly clientHeadLength: number;
  /** The positions of the logged headers in `clientHead`. */
  readonly loggedHeaders: LoggedHeaders;
  readonly idStart: number;
  readonly idEnd: number;
  /** The final status sent to the client, or 0 if none was sent. */
  readonly status: number;
  /**
   * The error code (`proxy/exchange/errors.ts`), or empty if there was no error. It is also set if
   * a response was aborted.
   */
  readonly errorCode: string;
  /**
   * The underlying cause of the error, such as a system error (`ECONNREFUSED`) or a parse error in
   * the response (`FRAMING_LENGTH`). Empty if there is nothing to add to the code.
   */
  readonly cause: string;
  /** The last upstream that was tried, or null if none was picked. */
  readonly upstream: Upstream | null;
  /** Why the router chose the last upstream, or empty if it chose none. */
  readonly pickReason: string;
  /** Whether the request came from another edge, and must be served in this region. */
  readonly isLocal?: boolean;
  /** Number of upstream attempts. */
  readonly attempts: number;
  /** Whether a hedge has sent the request to a second machine, whichever response was used. */
  readonly isHedged?: boolean;
  /** Number of responses that made a filter reroute the request. */
  readonly reroutes: number;
  /** Whether a filter took the route from a cache. */
  readonly isRouteCached: boolean;
  readonly cacheResult?: CacheResult;
  /** The app whose cached response was sent, or empty. */
  readonly storedApp?: string;
  /** Why a failed attempt was not retried (`core/retry.ts`), or empty if no retry was skipped. */
  readonly retrySkipped: string;
  /** Whether the last attempt used a pooled connection. */
  readonly wasReused: boolean;
  /**
   * `bytesIn` is the size of the request and `bytesOut` that of the response, both including the
   * head.
   */
  readonly bytesIn: number;
  readonly bytesOut: number;
  /** Time from parsing the head to the end of the response, in fractional milliseconds. */
  readonly durationMs: number;
  /** Time spent in the queue, or 0 if the request was not queued. */
  readonly queueMs: number;
  /**
   * Time from the start of the request to a usable upstream connection, or -1 if there was none.
   */
  readonly connectMs: number;
  /**
   * Time from the start of the request to the first byte of the final response head, or -1 if none
   * arrived.
   */
  readonly firstByteMs: number;
}

/** Receives the engine's events. Every method must be cheap and synchronous. */
export interface EngineObserver {
  /**
   * Called when a request's head has been parsed and is about to be routed, so that a stall report
   * can name the request.
   */
  turnStarted(head: Readonly<Window>): void;
  /** Called when the synchronous work that followed `turnStarted` has finished. */
  turnEnded(): void;
  /**
   * Called exactly once for each request whose head was parsed or rejected. Used for the access log
   * and histograms.
   */
  requestFinished(summary: RequestSummary): void;
  /** Called once per upstream attempt, before `requestFinished`. */
  upstreamAttempt(upstream: Upstream, result: AttemptResult): void;
  /** Called when an attempt has connected to an upstream that uses TLS. */
  upstreamSecured?(): void;
  /** Called when a client or an upstream sends invalid HTTP. */
  parseRefused(side: "client" | "upstream", code: RefusalCode): void;
  /** Called when a client connection is accepted. `connectionClosed` follows when it closes. */
  connectionOpened(): void;
  connectionClosed(): void;
  /** Called with the new number of queued requests. */
  queueChanged(count: number): void;
  /**
   * Called when bytes are relayed in either direction, which shows the watchdog that requests are
   * making progress.
   */
  progressed(bytes: number): void;
}
