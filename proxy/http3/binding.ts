/**
 * Types and loader for the addon in `native/`. The addon never calls JavaScript from within one of these
 * functions. It queues events instead, and calls for a connection or stream that has closed do nothing.
 */
import { loadAddon } from "../sockets/binding.ts";
import type { TlsContext, TlsCredential } from "../sockets/types.ts";

export interface Http3Binding {
  /**
   * Starts serving QUIC on a duplicate of `options.fd`. Calls `onEvents` from the event loop, which must take
   * all events and then call `flush`. Throws if the descriptor is not a UDP socket.
   */
  openEndpoint(
    options: EndpointOptions,
    secret: Uint8Array,
    counters: Int32Array,
    onEvents: () => void,
  ): EndpointCalls;
  /** Attaches a classic BPF program to the socket's `SO_REUSEPORT` group. Returns 0 or a negative errno. */
  attachSteering(fd: number, program: Uint8Array): number;
}

export interface EndpointOptions {
  readonly fd: number;
  readonly steeringByte: number;
  /** Maximum number of concurrent requests on a connection. */
  readonly streamsMax: number;
  readonly headBytesMax: number;
  /** Initial receive window of a stream. */
  readonly windowBytes: number;
  readonly handshakeMs: number;
  /** Time without any packet after which a connection is dropped. */
  readonly idleMs: number;
  /** Number of handshakes with unvalidated addresses from which further clients get a Retry. */
  readonly unvalidatedMax: number;
  /** Number of handshakes from which further clients are ignored. */
  readonly handshakesMax: number;
  /** Time after a close for which the connection's packets get no stateless reset. */
  readonly resetDelayMs: number;
}

/** `id` is the number of a connection, and `stream` is a QUIC stream ID divided by four. */
export interface EndpointCalls {
  /** Moves complete events to `into` and returns their size, which is 0 if there are none. */
  takeEvents(into: Uint8Array): number;
  /** Sends the packets that earlier calls have caused. Returns 1 if there are events to take. */
  flush(): 0 | 1;
  /** Continues a handshake after its `hello` event. */
  startTls(
    id: number,
    context: TlsContext,
    scope: Uint8Array,
    credentials: readonly TlsCredential[],
  ): void;
  /** `offsets` has the start and end of the name and of the value for each of `count` fields. */
  sendFields(
    id: number,
    stream: number,
    section: (typeof SECTION)[keyof typeof SECTION],
    status: number,
    bytes: Uint8Array,
    offsets: Uint32Array,
    count: number,
  ): void;
  /**
   * Copies body bytes until the stream retains `limit` unacknowledged bytes, and returns the offset reached.
   * A `writable` event follows if that is before `end`.
   */
  send(
    id: number,
    stream: number,
    bytes: Uint8Array,
    end: number,
    start: number,
    isLast: 0 | 1,
    limit: number,
  ): number;
  returnCredit(id: number, stream: number, bytes: number): void;
  /** Resets a stream. With `HTTP3_ERROR.none`, only the request is stopped, and the response continues. */
  reset(id: number, stream: number, code: number): void;
  /** Returns the memory used by the response bytes that the client has not acknowledged. */
  retainedBytes(id: number, stream: number): number;
  /** Returns the shortest measured round-trip time, or 0 if there is none. */
  roundTripMicros(id: number): number;
  /** Makes the client acknowledge a new packet. A `pingAcknowledged` event follows when it has. */
  ping(id: number): void;
  /** Ignores the streams that the client opens from now on. The final GOAWAY rejects them. */
  holdRequests(id: number): void;
  /**
   * Begins a graceful shutdown, or continues it with the final GOAWAY. Returns 1 if that is also the first
   * GOAWAY, so that further requests may be in transit.
   */
  goAway(id: number, isFinal: 0 | 1): 0 | 1;
  /** Closes a connection with an error code of HTTP/3 or of QUIC. A `closed` event follows. */
  closeConnection(id: number, code: number, isQuicCode: 0 | 1): void;
  /** Allows the number of a closed connection to be reused. */
  release(id: number): void;
  /** Ignores new clients, unless they return with a Retry token. */
  stopAccepting(): void;
  /** Closes all connections and the socket, without further events. */
  close(): void;
}

/** The 32-bit fields of an event's header. `length` bytes of payload follow, padded to a multiple of four. */
export const EVENT_FIELD = { kind: 0, id: 1, stream: 2, value: 3, length: 4, fields: 5 } as const;

export const EVENT = {
  /** The payload is `REMOTE LOCAL`, as IP addresses. The value is 1 if a Retry has validated the client's. */
  opened: 0,
  /** The payload is the ClientHello message. */
  hello: 1,
  /**
   * The value is 1 for a resumed session. With a client certificate, the payload is the reason why it is
   * invalid (which may be empty), a zero byte and its DER form.
   */
  established: 2,
  /** The client has proved that it has another IP address. The payload is like that of `opened`. */
  moved: 3,
  /** The last event of a connection. The value is an index into `CLOSE_CAUSE`. */
  closed: 4,
  /**
   * The value has `FIELDS_FLAG` bits. The payload has, for each field, the 32-bit lengths of its name and
   * value and then its line, `name: value\r\n`.
   */
  request: 5,
  /** The payload is at most 16 KiB of the request body. The value is 1 if the request ends with it. */
  data: 6,
  /** Like `request`, for the trailers. */
  trailers: 7,
  /** The value is 1 if the stream has sent all that it has retained, so that its limit slows it down. */
  writable: 8,
  /** The client has cancelled a stream, possibly before its `request` event. */
  cancelled: 9,
  /** The last event of a stream that has had a `request` event. Its memory has been freed. */
  finished: 10,
  /** The request's body or trailers are invalid, and no more of it follows. */
  malformed: 11,
  /** The addon has dropped part of a request. The value is its size in bytes, or 0 at the request's end. */
  discarded: 12,
  /** The client has acknowledged a packet that was sent after the latest call of `ping`. */
  pingAcknowledged: 13,
} as const;

export const CLOSE_CAUSE = [null, "HTTP3_SYNTAX", "HTTP3_LOAD"] as const;
export const FIELDS_FLAG = {
  isLast: 1,
  isTooLarge: 2,
  isMalformed: 4,
  isFromChromium: 8,
  canRetryOverTcp: 16,
} as const;
export const SECTION = { interimHead: 0, finalHead: 1, onlyHead: 2, trailers: 3 } as const;
export const COUNTER = { retries: 0, resets: 1, versions: 2, sendFailures: 3, fields: 4 } as const;

/** Error codes of RFC 9114 section 8.1. */
export const HTTP3_ERROR = {
  none: 0x100,
  internal: 0x102,
  excessiveLoad: 0x107,
  cancelled: 0x10c,
  message: 0x10e,
  versionFallback: 0x110,
} as const;

/** Error codes of RFC 9000 section 20.1. The last is the TLS alert `unrecognized_name`. */
export const QUIC_ERROR = { internal: 0x1, refused: 0x2, unrecognizedName: 0x170 } as const;

/** Length of the edge's connection IDs: the steering byte, the marker and random bytes. */
export const CONNECTION_ID_BYTES = 16;
/** Bytes 1 to 4 of the edge's connection IDs. They distinguish them from the IDs that clients choose. */
export const CONNECTION_ID_MARKER = 0x70_74_6e_61;

/** Loads the addon. Throws `ERR_DLOPEN_FAILED` in the same cases as the loader of the sockets addon. */
export function loadHttp3Binding(path: string): Http3Binding {
  return loadAddon(path, BINDING_VERSION) as Http3Binding;
}

/** Increment this, here and in `native/addon.c`, when an addon function is added or changed. */
const BINDING_VERSION = 4;
