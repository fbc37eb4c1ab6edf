/**
 * The interface between an exchange and its client connection. It keeps the two from importing each
 * other.
 */
import type { Steering } from "#routing/pick/steering.ts";
import type { ClientSocket, SocketHandle } from "../sockets/types.ts";
import type { PeerBlock } from "../http/core/forwarding-lines.ts";
import type { AuthSession } from "../upstream/auth-sessions.ts";
import type { ReadTarget } from "../sockets/read-buffers.ts";
import type { Trailers } from "../http/trailers.ts";
import type { BackgroundOptions, Header } from "./filter.ts";
import type { AppPolicy } from "./app-policy.ts";
import type { ConnectionRate } from "./core/connection-rate.ts";
import type { HeadEdits } from "./views/head-edits.ts";
import type { RequestTrace } from "./request/request-trace.ts";

export interface SubrequestFacts {
  /** Replaces the host for routing. */
  readonly route: string;
  /** Headers to add. */
  readonly headers: readonly Header[];
  /** The trace of the request that has sent this one, or null if that request is not sampled. */
  readonly parentTrace: RequestTrace | null;
  /** The session of the request that has sent this one. */
  readonly authSession: AuthSession | null;
}

/** The results of a request's filters, which a background request takes over. */
export interface RequestCopy {
  readonly options: BackgroundOptions;
  readonly route: string;
  readonly policy: AppPolicy;
  readonly steering: Steering;
  readonly upstreamTarget: string;
  readonly edits: HeadEdits;
  readonly slots: unknown[] | null;
  readonly namedClient: string | null;
}

/** The additional operations of a client whose connection is relayed to a TCP service. */
export interface TcpClient {
  /** The server name or port claim that the client has connected to. */
  readonly name: string;
  /** The routing table key of the service. */
  readonly route: string;
  /** Overrides the app's steering, for a connection that must reach one machine or region. */
  readonly pinned: Partial<Steering> | null;
  /** Whether the upstream has closed its sending side. */
  readonly hasOutputEnded: boolean;
  /** Called before the first bytes are relayed. Everything written after it is the machine's output. */
  tunnelOpening(): void;
  /** Called when the upstream has closed after all of its output. */
  upstreamClosed(): void;
}

/** The operations that an exchange needs from an HTTP/1.1 connection or an HTTP/2 stream. */
export interface ExchangeClient {
  readonly address: string;
  readonly peer: PeerBlock;
  /** Set if a filter has sent the request. */
  readonly subrequest?: SubrequestFacts;
  /** Set if the request is a background copy of another one. */
  readonly copy?: RequestCopy;
  /** Set if the request stands for a TCP connection. */
  readonly tcp?: TcpClient;
  /** Whether the request arrived over HTTP/2. */
  readonly isHttp2: boolean;
  /**
   * Whether the request is a gRPC call. Errors are then reported in `grpc-status`, and a pause in
   * the request body is normal.
   */
  readonly isGrpc: boolean;
  /**
   * Time at which the client's `grpc-timeout` expires, on the engine's monotonic clock, or
   * Infinity.
   */
  readonly expiresAtMs: number;
  /** The request is an extended CONNECT, for which any 2xx response opens a tunnel. HTTP/2 only. */
  readonly isConnect?: boolean;
  /**
   * Validates a machine's 101 response for an HTTP/2 client, which never sees that response's
   * headers.
   */
  acceptsUpgrade?(valuesOf: (name: string) => readonly string[]): boolean;
  /** The trailers of a request body with a Content-Length. HTTP/2 only. */
  readonly trailers?: Trailers;
  /** Sets the trailers of a response body with a Content-Length. HTTP/2 only. */
  setTrailers?(trailers: Trailers): void;
  /** Ends a gRPC call whose response has begun with these trailers. Replaces `exchangeDone`. */
  failCall?(trailers: Buffer): void;
  /** Makes the client send further requests on a new connection. HTTP/2 only. */
  retireConnection?(): void;
  /** The upload rate of the stream's connection, or null before its first body bytes. HTTP/2 only. */
  readonly connectionRate?: ConnectionRate | null;
  /** Whether the current request is the last one allowed on this connection. */
  readonly isLastRequest: boolean;
  /** Header lines to add to every response. May be empty. */
  readonly addedLines: Uint8Array;
  /**
   * Writes response bytes. Returns false on backpressure, after which the caller waits for
   * `clientDrained`. `isLast` means that these bytes end both the response and the connection.
   */
  write(bytes: Uint8Array, isLast?: boolean): boolean;
  /**
   * Like `write`, for two buffers in one system call. Returns null, and writes nothing, if it cannot. It
   * keeps no reference to `second`.
   */
  writePair?(first: Uint8Array, second: Buffer): boolean | null;
  /** Number of written bytes that have not been sent yet. */
  readonly pendingBytes: number;
  /**
   * The socket handle to splice a body to, or null if that is not possible right now. Absent if the
   * client never supports splicing.
   */
  readonly idleHandle?: SocketHandle | null;
  /** The socket, if it carries only this exchange, so that a tunnel can be relayed in the addon. */
  readonly socket?: ClientSocket;
  /**
   * Whether the socket still references the last write's memory, which must then not be modified.
   */
  readonly holdsBytes: boolean;
  /** Like `write`, for bytes that are valid only during the call. Returns undefined if it is unsupported. */
  writeCopy?(bytes: Uint8Array): boolean | undefined;
  /** Whether there are received bytes that have not been processed yet. */
  readonly hasHeld: boolean;
  /**
   * Whether the client half-closed some time after its last request, which almost always means that
   * it has disconnected.
   */
  readonly isLeaving: boolean;
  /** The socket's read buffer. Absent if received bytes always have to be copied. */
  readonly readTarget?: ReadTarget;
  /**
   * Passes buffered body bytes to `requestBytes`, then calls `clientEnded` if the client has
   * half-closed.
   */
  flushHeld(): void;
  /** Pauses or resumes reading, for backpressure. */
  setReading(isReading: boolean): void;
  /** Sets the timeout of the current phase, in milliseconds from now. */
  setDeadline(ms: number): void;
  /**
   * Signals that the response has been written. The connection then closes unless `isPersistent` is
   * true.
   */
  exchangeDone(isPersistent: boolean): void;
  /**
   * Aborts the connection or stream, so that the client cannot mistake a partial response for a
   * complete one.
   */
  abort(): void;
  /** Closes the sending side after the pending writes. */
  end(): void;
}
