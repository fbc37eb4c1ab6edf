/**
 * Interfaces for a thread's TCP and TLS sockets. `native-sockets.ts` implements them with the
 * addon, and `node-sockets.ts` with Node only, for hosts without the addon.
 */
import type { Server } from "node:net";
import type { Place } from "#routing/types.ts";
import type { PeerCertificate } from "./core/client-tls.ts";

export interface Sockets {
  readonly name: "native" | "node";
  /** TCP state functions. Available only with the addon. */
  readonly tcp?: TcpState;
  /**
   * Takes over accepting connections from a listening server. Returns a function that stops
   * accepting and closes the server.
   */
  accept(server: Server, options: AcceptOptions): () => void;
  /**
   * Like `accept`, for a bound descriptor that other threads also use and that stays open. Available only
   * with the addon.
   */
  acceptShared?(fd: number, options: AcceptOptions): () => void;
  /**
   * Makes the listening sockets refuse connections, even if other processes hold them, except for those with
   * the `spared` names. It first waits `handshakeMs` for TCP handshakes in progress, and accepts all queued
   * connections. Available only with the addon.
   */
  refuse?(spared: readonly string[], handshakeMs: number): Promise<void>;
  /** Calls `then` after all currently ready sockets have been served. */
  afterTurn(then: () => void): void;
  /**
   * Reports the bytes that each `SocketBridge` of this thread has moved since the previous call. Call it
   * periodically, before checking idle timeouts. Available only with the addon.
   */
  collectBridged?(): void;
  /** Creates a TLS server. Throws if the certificates are unusable. */
  createTlsServer(settings: TlsSettings): TlsServer;
  /**
   * Opens a TCP connection, whose owner gets `handleConnected` or `handleFailed`. If absent, use a
   * `net.Socket` instead.
   */
  readonly connect?: (place: Place) => SocketHandle;
  /**
   * Like `connect`, but with TLS. `handleSecured` follows once the server's certificate is
   * verified.
   */
  readonly connectTls?: (peer: TlsPeer, trust: TlsTrust) => SocketHandle;
}

/** Inspects and configures open TCP connections by their file descriptors. */
export interface TcpState {
  /**
   * Returns the milliseconds since the peer's last acknowledgement, or -1 if no acknowledgement is
   * outstanding.
   */
  unacknowledgedMs(fd: number): number;
  /** Makes the kernel probe a connection that has been idle for this long, and retry at a fifth of that. */
  setKeepAlive(fd: number, idleSeconds: number): void;
  /** Makes closing the connection drop unsent data, instead of delivering it when the network recovers. */
  discardOnClose(fd: number): void;
  /** Makes writes wait while the kernel holds this many bytes that it has not sent yet. */
  limitUnsent(fd: number, bytes: number): void;
  /** Returns the number of bytes that the kernel has accepted, but not sent yet. */
  unsentBytes(fd: number): number;
}

export interface AcceptOptions {
  /** The listener's name for `Sockets.refuse`, which ignores a socket without one. */
  readonly name?: string;
  /**
   * Whether to delay the ACK of a connection's first bytes until the response, which saves a
   * packet. An owner that needs more bytes before it can respond must call `acknowledge`. Defaults
   * to false.
   */
  readonly delaysAck?: boolean;
  /** Called with each accepted connection, which has TCP_NODELAY set. */
  readonly onConnection: (handle: SocketHandle) => void;
  /**
   * Called when a pending connection could not be accepted, for example because no file descriptor
   * is left.
   */
  readonly onAcceptError: (errno: number) => void;
}

/** A certificate chain and its PKCS #8 private key, in PEM. */
export interface TlsCertificate {
  readonly chain: string;
  readonly key: string;
}

/** The ALPN protocol of a connection to a TCP service. */
export type TcpAlpn = "postgresql" | "none";

export interface TlsSettings {
  readonly minVersion: "TLSv1.2" | "TLSv1.3";
  /** Whether ALPN offers HTTP/2 in addition to HTTP/1.1 and HTTP/1.0. */
  readonly speaksHttp2: boolean;
  /** Replaces the HTTP protocols in ALPN. `none` ignores the protocols that a client offers. */
  readonly alpn?: TcpAlpn | undefined;
  /**
   * The CA certificates, in PEM, that client certificates must chain to. Null if clients need no
   * certificate.
   */
  readonly clientAuthorities: Buffer | null;
  /**
   * Whether a handshake also succeeds without a valid certificate, so that the caller must check
   * `peerCertificate`. A chain may then end at a CA that is not a root. Defaults to false.
   */
  readonly acceptsAnyClient?: boolean;
}

export interface TlsPeer extends Place {
  /** Host name to send by SNI, if any. Never an IP address (RFC 6066 section 3). */
  readonly serverName: string | undefined;
  /** Host name or IP address that the peer's certificate must have. Null skips this check. */
  readonly identity: string | null;
  /** An IP address that the certificate may have instead of `identity`. */
  readonly otherIdentity?: string | undefined;
  /** Whether ALPN offers only HTTP/2. Otherwise it offers only HTTP/1.1. */
  readonly isHttp2: boolean;
}

/**
 * The CAs that a TLS client trusts and the certificate that it presents. Reuse one object for many
 * connections, because it is parsed only once.
 */
export interface TlsTrust {
  /** The trusted CA certificates, in PEM. */
  readonly authorities: string;
  /** Whether a chain may end at a trusted certificate that is not a root. */
  readonly allowsPartialChain: boolean;
  /** Whether a handshake succeeds with any certificate, so that the caller must verify it. */
  readonly acceptsAnyServer?: boolean;
  readonly certificate: TlsCertificate | null;
}

/** The settings of one server-side handshake. */
export interface TlsHandshake {
  /**
   * The certificates, one per key type. Their parsed form is cached by the identity of this array, so
   * reuse it, and only with the same kind of handshake.
   */
  readonly certificates: readonly TlsCertificate[];
  /** The client's server name, or "" without SNI. A session resumes only under that name, and never if this is null. */
  readonly resumptionName: string | null;
  /** Whether to negotiate `acme-tls/1` (RFC 8737) instead of HTTP. */
  readonly isAcmeChallenge: boolean;
  /** Called after the server has processed a ClientHello or another message of the handshake. */
  readonly onStep?: (() => void) | undefined;
}

/** An opaque reference to an OpenSSL `SSL_CTX`. */
export type TlsContext = { readonly kind: "context" };

/** Opaque references to parsed certificates. */
export type TlsIntermediate = { readonly kind: "intermediate" };
export type TlsCredential = { readonly kind: "credential" };

/** The objects of the sockets addon with which the HTTP/3 addon performs a handshake. */
export interface NativeHandshake {
  /** The context, which must be retained until the handshake has finished. */
  readonly context: TlsContext;
  /** The certificates, which must be used before the server parses any others. */
  readonly credentials: readonly TlsCredential[];
  readonly scope: Uint8Array;
}

export interface TlsServer {
  /** Prepares a QUIC handshake. Throws if a certificate cannot be parsed. Available only with the addon. */
  prepare?(handshake: TlsHandshake): NativeHandshake;
  /**
   * Starts TLS on an accepted connection and returns the handle that replaces it. `first` holds
   * bytes that were already read. The owner then gets `handleSecured`, `handleFailed` or
   * `handleClosed`. Throws, without touching the connection, if a certificate cannot be parsed.
   */
  secure(handle: SocketHandle, first: Buffer, handshake: TlsHandshake): SocketHandle;
  /**
   * Sets 1 to 16 session ticket keys, each consisting of a name, an HMAC key and an AES key of 16
   * bytes. The first key encrypts new tickets.
   */
  setTicketKeys(keys: Buffer): void;
}

/**
 * One connection. Errors are negative errno values. Methods never call the owner synchronously, and
 * only `close` may be called after a failure.
 */
export interface SocketHandle {
  /** Sets the owner and starts reading into `owner.readBuffer`. */
  start(owner: HandleOwner): void;
  readonly remoteAddress: string | undefined;
  /** The file descriptor; negative once the connection is closed. Absent for Node's handles. */
  readonly fd?: number;
  placeOf(side: "local" | "remote"): Place | undefined;
  /** Returns the peer's certificate after a TLS handshake, or null if it has sent none. */
  peerCertificate?(): PeerCertificate | null;
  /** Makes a FIN without a TLS close_notify count as a reset. Available only with the addon. */
  requireCloseNotify?(): void;
  pause(): void;
  resume(): void;
  /**
   * Sends a delayed ACK now. A peer that uses Nagle's algorithm holds back its next bytes until
   * then.
   */
  acknowledge?(): void;
  /**
   * Writes bytes. Returns 0 if all were accepted, a negative errno, or `WRITE_PENDING`. After
   * `WRITE_PENDING`, do not write again until `handleWritten` is called, and without TLS do not
   * modify the bytes either.
   */
  write(bytes: Uint8Array): number;
  /**
   * Like `write`, for the connection's final bytes. It may send the FIN with them, which saves a
   * packet.
   */
  writeLast?(bytes: Uint8Array): number;
  /** Like `write`, for the first `length` bytes of a buffer that the caller reuses immediately. */
  writeCopy?(bytes: Uint8Array, length: number): number;
  /** Like `write`, for two buffers in one system call. The caller may reuse `second` immediately. */
  writePair?(first: Uint8Array, second: Buffer): number;
  writeAll(pieces: readonly Uint8Array[]): number;
  /** Closes the sending side. No write may be pending. */
  shutdown(then: () => void): void;
  /**
   * Closes the connection, after which `handleClosed` is called. Node's TLS ignores `isReset`, so
   * only the missing close_notify signals an abort.
   */
  close(isReset: boolean): void;
}

export interface HandleOwner {
  /** The buffer for the next read. It may change after each `handleRead`. */
  readonly readBuffer: Buffer;
  handleConnected(): void;
  handleSecured(agreed: { readonly isHttp2: boolean; readonly isResumed: boolean }): void;
  /**
   * Called before each read. Returns a target to splice the bytes to, or null. The handle may read
   * them normally anyway.
   */
  nextSplice?(): Splice | null;
  /**
   * Called with the number of bytes spliced. Any that the target did not accept follow in
   * `handleRead`.
   */
  handleSpliced?(length: number, hasRest: boolean): void;
  handleRead(length: number): void;
  handleEnded(): void;
  /**
   * Called when a pending write has finished. It can also follow a write that returned 0, if that write
   * was queued and then failed or had to wait.
   */
  handleWritten(status: number): void;
  /** Called when the connection fails. For a TLS failure, `code` is more specific than `errno`. */
  handleFailed(errno: number, code?: string): void;
  handleClosed(): void;
}

export interface Splice {
  /** The destination, which must have no pending write. */
  readonly target: SocketHandle;
  /** Maximum number of bytes to splice, at least 1. */
  readonly bytesMax: number;
}

/** The write status that means that `handleWritten` will be called later. */
export const WRITE_PENDING = 1;

/**
 * The subset of `net.Socket` that the engine uses for a client connection, with the same semantics.
 */
export interface ClientSocket {
  readonly remoteAddress?: string | undefined;
  readonly alpnProtocol?: string | false | null;
  readonly destroyed: boolean;
  readonly writableLength: number;
  readonly writableNeedDrain: boolean;
  /** This member and the next five are not part of `net.Socket`. See `HandleSocket`. */
  readonly idleHandle?: SocketHandle | null;
  writeCopy?(bytes: Uint8Array): boolean;
  writeLast?(bytes: Uint8Array): boolean;
  writePair?(first: Uint8Array, second: Buffer): boolean | null;
  acknowledge?(): void;
  placeOf?(side: "local" | "remote"): Place | undefined;
  write(bytes: Uint8Array, whenWritten?: () => void): boolean;
  cork(): void;
  uncork(): void;
  end(whenEnded?: () => void): void;
  pause(): void;
  resume(): void;
  destroy(): void;
  resetAndDestroy(): void;
  /** Subscribes to an event. There is no `error` event, because an error only closes the socket. */
  on(event: "end" | "drain" | "close", listener: () => void): void;
}

/**
 * Node's `onread` option, which makes a socket read into the caller's buffer. Node's type
 * declarations omit it.
 */
export interface ReadInto {
  /**
   * Returns the buffer for the next read, or `undefined` to keep the current one. Called before the
   * first read and after each read.
   */
  readonly buffer: () => Uint8Array | undefined;
  /** Called when bytes have been read, with the socket as `this`. */
  readonly callback: (this: ClientSocket, length: number, bytes: Uint8Array) => boolean;
}
