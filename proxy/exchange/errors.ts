/**
 * Defines the engine's errors. Each has a stable code, a message, its effect on the connections,
 * whether a retry can help, and an HTTP status. `error-response.ts` turns them into responses.
 */
import { OPTIONS_MAX } from "../http/core/connection-header.ts";
import type { RefusalCode } from "../http/core/refusal.ts";
import type { NoPickCode } from "../upstream/types.ts";
import { declareErrors, type ErrorDescription } from "../http/proxy-error.ts";

/** The code of any data-plane error that can reach a client. */
export type ProxyErrorCode = RefusalCode | NoPickCode | EngineErrorCode;

/** Codes of errors that the engine detects itself, as opposed to the parser or the router. */
type EngineErrorCode =
  | "ROUTE_QUEUE_TIMEOUT"
  | "ROUTE_WAKE_TIMEOUT"
  | "UPSTREAM_CONNECT"
  | "UPSTREAM_CONNECT_TIMEOUT"
  | "UPSTREAM_GATEWAY"
  | "UPSTREAM_RESET"
  | "UPSTREAM_RESPONSE"
  | "UPSTREAM_RESPONSE_TIMEOUT"
  | "UPSTREAM_STALLED"
  | "ACCESS_RULE_INVALID"
  | "APP_SETTINGS_MISSING"
  | "APP_SUSPENDED"
  | "TCP_DENIED"
  | "PROXY_LOOP"
  | "PROXY_TRANSFORM"
  | "PROXY_SHUTDOWN"
  | "PROXY_OVERLOAD"
  | "REQUEST_BODY_TOO_LARGE"
  | "APP_CONNECTIONS"
  | "CLIENT_CONNECTIONS"
  | "CLIENT_HEAD_TIMEOUT"
  | "CLIENT_BODY_TIMEOUT"
  | "CLIENT_BODY_STALLED"
  | "CLIENT_GONE"
  | "CLIENT_DEADLINE"
  | "LISTEN_FAILED";

const CLOSES = "The client connection is closed. Nothing was sent to a machine.";
const CLOSES_BOTH =
  "Both connections are closed. The machine may have received part of the request.";
const KEEPS = "The client connection stays open.";

/** The description of each error code. */
export const PROXY_ERRORS = declareErrors<ProxyErrorCode>({
  HEAD_SYNTAX: refused(400, "The message is not valid HTTP/1.1."),
  HEAD_TOO_LARGE: refused(431, "The headers are too large."),
  HEAD_TOO_MANY_LINES: refused(431, "There are too many header lines."),
  HEAD_CONNECTION: refused(400, `The Connection header lists more than ${OPTIONS_MAX} names.`),
  HEAD_FOLDED: refused(400, "A header line is folded or starts with whitespace."),
  HEAD_BARE_CR: refused(400, "The message contains a CR that is not followed by LF."),
  HEAD_BARE_LF: refused(400, "The message contains an LF that is not preceded by CR."),
  HEAD_SPACE_BEFORE_COLON: refused(400, "A header has whitespace between its name and the colon."),
  HEAD_NAME: refused(400, "A header name is empty or contains an invalid character."),
  HEAD_VALUE: refused(400, "A header value contains a control character."),
  REQUEST_PROTOCOL: refused(0, "The client sent data that is not HTTP."),
  REQUEST_LINE: refused(400, "The request line is malformed."),
  REQUEST_METHOD_REFUSED: refused(
    405,
    "The method is not allowed. CONNECT is not supported, and TRACE is disabled by default.",
  ),
  REQUEST_TARGET: refused(400, "The request target is malformed or has an unsupported form."),
  REQUEST_TARGET_TOO_LONG: refused(414, "The request path and query are too long."),
  REQUEST_VERSION: refused(505, "The HTTP version is not 1.0 or 1.1."),
  REQUEST_HOST_MISSING: refused(400, "The Host header is missing or empty."),
  REQUEST_HOST_DUPLICATE: refused(400, "The request has more than one Host header."),
  REQUEST_HOST: refused(400, "The Host header is not a valid host with an optional port."),
  REQUEST_EXPECT: refused(417, "The Expect header has a value other than 100-continue."),
  STATUS_LINE: refused(502, "The machine's response has a malformed status line."),
  STATUS_SWITCH: refused(
    502,
    "The machine switched protocols although the client did not request it.",
  ),
  STATUS_UPGRADE: refused(
    502,
    "The machine did not accept a WebSocket that was opened over HTTP/2.",
  ),
  FRAMING_BOTH: refused(400, "The message has both Content-Length and Transfer-Encoding."),
  FRAMING_LENGTH: refused(400, "The Content-Length header is malformed or repeated."),
  FRAMING_CODING: refused(
    400,
    "The Transfer-Encoding header must list chunked exactly once, as the last coding.",
  ),
  FRAMING_CODING_UNKNOWN: refused(501, "Transfer codings other than chunked are not supported."),
  REQUEST_BODY_TOO_LARGE: { ...bodyError("The request body is too large."), status: 413 },
  BODY_CHUNK_SIZE: bodyError("A chunk size is malformed or too large."),
  BODY_CHUNK_EXTENSION: bodyError("A chunk extension contains a control character."),
  BODY_CHUNK_END: bodyError("A chunk does not end with CRLF."),
  BODY_TRAILER: bodyError("A trailer is malformed or uses a name that is not allowed in trailers."),
  BODY_OVERHEAD: bodyError("The chunk extensions and trailers are too large."),
  HTTP2_SYNTAX: refusedOnStream("The HTTP/2 data violates RFC 9113 or RFC 7541."),
  HTTP2_STREAMS: {
    status: 0,
    meaning: "The client has too many concurrent streams on this connection.",
    effect: "The new stream is refused. Nothing was sent to a machine.",
    isRetryable: true,
  },
  HTTP2_UNREAD: {
    status: 0,
    meaning:
      "The responses that the app's HTTP/2 and HTTP/3 clients have not read, and their uploads that wait for a machine, use too much memory.",
    effect: "The stream is reset. The machine may have acted on the request.",
    isRetryable: true,
  },
  HTTP2_RESETS: refusedOnStream(
    "The client cancelled too many requests before their responses arrived.",
  ),
  HTTP2_SETTINGS: refusedOnStream("The client changed its HTTP/2 settings too often."),
  HTTP2_FRAMES: refusedOnStream(
    "The client sent too many HTTP/2 frames that carry no request or body data.",
  ),
  HTTP3_SYNTAX: refusedOnStream("The QUIC or HTTP/3 data violates RFC 9000, RFC 9114 or RFC 9204."),
  HTTP3_RESETS: refusedOnStream(
    "The client cancelled too many HTTP/3 requests before their responses arrived.",
  ),
  HTTP3_LOAD: refusedOnStream(
    "The client's HTTP/3 connection used too much memory, or sent too many useless frames.",
  ),
  ROUTE_NO_APP: {
    status: 404,
    meaning: "No app is configured for this hostname.",
    effect: KEEPS,
    isRetryable: true,
  },
  // A browser that has reused another hostname's HTTP/2 connection opens a new one after a 421.
  ROUTE_NOT_HTTP: {
    status: 421,
    meaning: "This hostname leads to a TCP service, which needs its own TLS connection.",
    effect: KEEPS,
    isRetryable: true,
  },
  ROUTE_NO_MACHINE: unavailable("The app has no machine that can serve requests."),
  ROUTE_NO_GATEWAY: unavailable(
    "The app runs only in other regions, and none of them has an available gateway.",
  ),
  ROUTE_REGION_UNKNOWN: unavailable(
    "The app is listed only in regions that no edge has announced.",
  ),
  ROUTE_REGION_LOOP: unavailable(
    "The request was forwarded to a region that has no machine for the app and lists other" +
      " regions for it.",
  ),
  ROUTE_ALL_FULL: unavailable(
    "All of the app's machines are at their hard limit, and the queue is full. Try again later.",
  ),
  ROUTE_QUEUE_TIMEOUT: unavailable(
    "The request timed out waiting for one of the app's machines to have free capacity. Try" +
      " again later.",
  ),
  ROUTE_WAKING: unavailable(
    "A machine is starting, and too many requests are already waiting for it. Try again later.",
  ),
  ROUTE_WAKE_TIMEOUT: unavailable(
    "The request timed out waiting for a machine to start. Try again later.",
  ),
  ROUTE_UNHEALTHY: unavailable("Too few of the app's machines are healthy."),
  ROUTE_HOST_DOWN: unavailable(
    "A gateway declined the request, because the app's machines in its region are on hosts that are down.",
  ),
  ROUTE_NOT_READY: unavailable("The edge has not loaded its routing table yet. Try again shortly."),
  UPSTREAM_CONNECT: upstream(502, "The edge could not connect to any of the app's machines."),
  UPSTREAM_CONNECT_TIMEOUT: upstream(504, "The edge timed out connecting to the app's machines."),
  UPSTREAM_GATEWAY: upstream(
    502,
    "The edge could not connect to a gateway in any region that runs the app.",
  ),
  UPSTREAM_RESET: upstream(502, "The machine closed the connection before sending a response."),
  UPSTREAM_RESPONSE: upstream(502, "The machine sent an invalid response."),
  UPSTREAM_RESPONSE_TIMEOUT: upstream(504, "The machine did not respond in time."),
  UPSTREAM_STALLED: {
    status: 0,
    meaning: "The machine stopped sending in the middle of a response.",
    effect: CLOSES_BOTH,
    isRetryable: true,
  },
  ACCESS_RULE_INVALID: {
    status: 403,
    meaning: "The app has an access rule that this edge cannot apply, so it denies all requests.",
    effect: KEEPS,
    isRetryable: false,
  },
  APP_SETTINGS_MISSING: {
    status: 403,
    meaning: "The edge requires each app's settings, and has not received any for this app.",
    effect: KEEPS,
    isRetryable: false,
  },
  APP_SUSPENDED: {
    status: 403,
    meaning: "The platform has suspended the app.",
    effect: KEEPS,
    isRetryable: false,
  },
  PROXY_TRANSFORM: {
    status: 0,
    meaning: "A filter failed while it was transforming the response body.",
    effect: CLOSES_BOTH,
    isRetryable: true,
  },
  PROXY_LOOP: {
    status: 508,
    meaning:
      "The request is in a loop: its CDN-Loop or Via header shows that it has returned to" +
      " this edge too often.",
    effect: KEEPS,
    isRetryable: false,
  },
  PROXY_OVERLOAD: unavailable("The edge is overloaded. Try again later."),
  PROXY_SHUTDOWN: unavailable(
    "A draining or standby process lacks the app's current access rules or hostnames.",
  ),
  CLIENT_HEAD_TIMEOUT: refused(408, "The request headers did not arrive in time."),
  CLIENT_BODY_TIMEOUT: {
    ...bodyError("The request body stopped arriving or arrived too slowly."),
    status: 408,
  },
  TCP_DENIED: {
    status: 403,
    meaning: "The app has HTTP access rules, which a TCP connection would bypass.",
    effect: CLOSES,
    isRetryable: false,
  },
  APP_CONNECTIONS: {
    status: 503,
    meaning: "The app has used up its share of the edge's client connections.",
    effect: CLOSES,
    isRetryable: true,
  },
  CLIENT_CONNECTIONS: {
    status: 503,
    meaning: "The client has too many open connections.",
    effect: "The connection is closed immediately. A TLS connection gets no response.",
    isRetryable: true,
  },
  CLIENT_BODY_STALLED: {
    ...bodyError("The client stopped reading the response, or read it too slowly."),
    status: 0,
  },
  CLIENT_DEADLINE: {
    status: 504,
    meaning: "The deadline that the client set with grpc-timeout has expired.",
    effect: "The connection to the machine is closed. The machine may have acted on the request.",
    isRetryable: true,
  },
  LISTEN_FAILED: {
    status: 0,
    meaning: "The listening socket could not be bound or inherited.",
    effect: "The data plane does not start.",
    isRetryable: true,
  },
  CLIENT_GONE: {
    ...bodyError("The client disconnected before the response was complete."),
    status: 0,
  },
});

/** The `[proxy]` keys whose limits can cause each error. */
export const LIMITS_BY_CODE = {
  HEAD_TOO_LARGE: ["head_bytes_max"],
  HEAD_TOO_MANY_LINES: ["header_lines_max"],
  REQUEST_TARGET_TOO_LONG: ["target_bytes_max"],
  REQUEST_BODY_TOO_LARGE: ["body_bytes_max"],
  ROUTE_ALL_FULL: ["queued_max", "queue_share"],
  ROUTE_QUEUE_TIMEOUT: ["queue_timeout_ms"],
  ROUTE_WAKING: ["wake_queued_max"],
  ROUTE_WAKE_TIMEOUT: ["wake_timeout_ms"],
  UPSTREAM_CONNECT_TIMEOUT: ["connect_timeout_ms", "connect_total_timeout_ms"],
  UPSTREAM_RESPONSE_TIMEOUT: ["response_timeout_ms"],
  UPSTREAM_STALLED: ["body_timeout_ms"],
  CLIENT_HEAD_TIMEOUT: ["head_timeout_ms"],
  CLIENT_BODY_TIMEOUT: ["body_timeout_ms", "body_bytes_per_second_min"],
  APP_CONNECTIONS: ["connections_max", "app_share_max"],
  CLIENT_CONNECTIONS: ["connections_per_client_max"],
  HTTP2_STREAMS: ["http2_streams_max"],
  HTTP2_UNREAD: ["http2_window_bytes_max"],
  CLIENT_BODY_STALLED: ["body_timeout_ms", "response_bytes_per_second_min"],
} as const satisfies Partial<Record<ProxyErrorCode, readonly string[]>>;

/** Returns the keys of `[proxy]` whose limits cause an error. */
export function limitKeysOf(code: string): readonly string[] {
  return (LIMITS_BY_CODE as Readonly<Record<string, readonly string[]>>)[code] ?? [];
}

/** Describes the app setting whose limit has caused an error, or returns "" if there is none. */
export function settingLimitText(
  code: string,
  settings: Readonly<Record<string, unknown>>,
): string {
  const name = limitKeysOf(code).find((key) => key in settings);
  return name === undefined ? "" : `app setting ${name} = ${String(settings[name])}`;
}

function refused(status: number, meaning: string): ErrorDescription {
  return { status, meaning, effect: CLOSES, isRetryable: false };
}

function refusedOnStream(meaning: string): ErrorDescription {
  const effect =
    "The client connection is closed, or only the stream if the error is limited to it.";
  return { status: 0, meaning, effect, isRetryable: false };
}

function bodyError(meaning: string): ErrorDescription {
  return { status: 400, meaning, effect: CLOSES_BOTH, isRetryable: false };
}

function unavailable(meaning: string): ErrorDescription {
  return { status: 503, meaning, effect: KEEPS, isRetryable: true };
}

function upstream(status: number, meaning: string): ErrorDescription {
  const effect =
    "The connection to the machine is closed. A machine that could not be reached is excluded" +
    " from routing.";
  return { status, meaning, effect, isRetryable: true };
}
