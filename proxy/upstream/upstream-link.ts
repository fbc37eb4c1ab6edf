/**
 * Defines the link that carries a request to a machine: a dedicated connection, or a stream on a
 * shared one.
 */
import type { ReadTarget } from "../sockets/read-buffers.ts";
import type { Trailers } from "../http/trailers.ts";
import type { Splice } from "../sockets/types.ts";
import type { Upstream } from "./types.ts";

/** Receives the events of a link while a request is using it. */
export interface UpstreamOwner {
  /** The app whose limits apply. */
  readonly appId: string;
  /** A request has been sent, or is being sent, and its response has not begun. */
  readonly isAwaitingResponse: boolean;
  /** See `HostDial.claimAlternative`. */
  claimAlternative?(): boolean;
  /** The TCP connect succeeded; `connectMs` is how long it took. */
  upstreamConnected(connectMs: number): void;
  /** Called with received HTTP/1.1 bytes, which are valid only during the call. */
  upstreamBytes(bytes: Buffer, start: number, end: number): void;
  /**
   * Called during a large body. Returns a destination that the next bytes may be spliced to without
   * parsing, or null.
   */
  nextSplice?(): Splice | null;
  /** Called with the number of bytes that were spliced. */
  upstreamSpliced?(length: number): void;
  /**
   * Called repeatedly while the link is unresponsive and probes of its upstream fail. The link stays open,
   * because the network may recover.
   */
  upstreamUnreachable?(): void;
  /** Called repeatedly while the link is unresponsive although its upstream accepts new connections. */
  upstreamForgotten?(): void;
  /**
   * Called before a link to a silent host is closed. Returns true to keep it open for the responses that have
   * begun, after failing the other requests with `cause`.
   */
  abortUnanswered?(cause: string): boolean;
  /** Called when the relay that carries the link is about to stop. */
  relayDraining?(): void;
  /** The upstream closed its sending side. `upstreamClosed` may follow. */
  upstreamEnded(): void;
  /** The link is closed. `code` is the system's error code, a `CLOSE_CAUSE` or "". Called at most once. */
  upstreamClosed(code: string): void;
  /** Called when all queued writes have been sent. */
  upstreamDrained(): void;
}

export interface UpstreamLink {
  readonly upstream: Upstream;
  /** The request that is using the link, or null. */
  owner: UpstreamOwner | null;
  /** The keep-alive timeout that the machine announced, in milliseconds. */
  keptIdleMs: number;
  /** A large body is being received, so reads use a dedicated buffer. */
  isStreaming: boolean;
  /** The link can still be written to after the upstream has closed its sending side. Default false. */
  allowsHalfOpen?: boolean;
  /** The socket's read buffer. Absent if received bytes always have to be copied. */
  readonly readTarget?: ReadTarget;
  /** The socket, if it carries only this link, so that a tunnel can be relayed in the addon. */
  readonly socket?: object;
  /** Returns whether a link that is still connecting deserves more time. See `HostDial.mayBeLate`. */
  mayBeLate?(): boolean;
  /** True if earlier writes are still queued. */
  readonly isCongested: boolean;
  /** A link that is not congested copies the bytes of a write, even those that have to wait. Default false. */
  readonly copiesWrites?: boolean;
  /** The machine may still refuse the request without processing it. HTTP/2 only. */
  readonly mayBeRefused?: boolean;
  /** The trailers that follow a response body with a Content-Length. HTTP/2 only. */
  readonly trailers?: Trailers;
  /** Sets the trailers that follow a request body with a Content-Length. HTTP/2 only. */
  setTrailers?(trailers: Trailers): void;
  /** Notes that a request is about to be sent on a pooled link. See `path-monitor.ts`. */
  expectResponse(): void;
  /** Notes that the client has given up waiting, which may be the only sign of an unreachable upstream. */
  suspectPath(): void;
  /**
   * Writes HTTP/1.1 bytes. Returns false on backpressure, after which the caller must wait for
   * `upstreamDrained`.
   */
  write(bytes: Uint8Array): boolean;
  /**
   * Like `write`, for the head of a request whose body has yet to arrive. The head may wait until the end of
   * this event-loop iteration, to be sent together with the start of the body.
   */
  writeBeforeBody?(head: Uint8Array): void;
  /**
   * Like `write`, for bytes that may change after the call. Unless `isLast` is set, they may wait until the
   * end of this event-loop iteration, to be sent together with the next ones.
   */
  writeCopy(bytes: Buffer, isLast: boolean): boolean;
  pause(): void;
  resume(): void;
  /** Half-closes the link after the pending writes. */
  end(): void;
  /** Closes the link without notifying its owner. Idempotent. */
  destroy(isResponseComplete?: boolean): void;
}

/** Causes for `upstreamClosed` that affect the retry decision or the error response. */
export const CLOSE_CAUSE = {
  /** The machine has not processed the request (RFC 9113 section 8.7). */
  refused: "REFUSED_STREAM",
  /**
   * The request was not processed because this connection was full or used up. The machine is
   * healthy.
   */
  connectionFull: "STREAM_LIMIT",
  /** The request was not sent, because its head exceeds the limit that the machine has announced. */
  headTooLarge: "MAX_HEADER_LIST_SIZE",
  /** The upstream's host has stopped acknowledging packets. It may have processed the request. */
  silent: "HOST_SILENT",
  /** Only this connection is unresponsive, as when a NAT or firewall has dropped its state. */
  forgotten: "CONNECTION_SILENT",
  /** The response breaks the rules of HTTP/2. */
  malformed: "MALFORMED_RESPONSE",
  responseHeadTooLarge: "RESPONSE_HEAD_TOO_LARGE",
} as const;
