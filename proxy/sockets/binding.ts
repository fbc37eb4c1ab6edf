/**
 * Types and loader for the addon in `native/`. Its socket functions return a negative errno on
 * failure.
 */
import type { Place } from "#routing/types.ts";
import type { TcpState, TlsContext, TlsCredential, TlsIntermediate } from "./types.ts";

export interface Binding extends TcpState {
  /**
   * Creates this thread's poller. It writes a `[descriptor, epoll flags]` pair to `events` for each
   * ready socket, then calls `onEvents` with the number of pairs. Bridges use small reads while
   * `isCautious[0]` is set, and set it themselves when a write falls short.
   */
  openPoller(
    events: Int32Array,
    onEvents: (count: number) => void,
    isCautious: Int32Array,
  ): PollerCalls;
  /**
   * Creates this thread's TLS functions. Each call on a connection writes its `TLS_STATE` fields to
   * `state`, and any bytes to send to the start of `output`.
   */
  openTls(state: Int32Array, output: Uint8Array): TlsCalls;
  /** Returns a close-on-exec copy of a file descriptor, or a negative errno. */
  duplicateFd(fd: number): number;
  /** Sets whether a socket that does not listen yet keeps other servers off its port. Clear it to listen. */
  reservePort(fd: number, isReserved: 0 | 1): void;
  /** Makes a listening socket drop SYNs, but finish the handshakes in progress. Returns 0 if it cannot. */
  dropHandshakes(fd: number): number;
  /** Makes a listening socket refuse connections in all processes, and resets those in its accept queue. */
  shutDownListener(fd: number): void;
  /** Starts an incremental, compacting garbage collection of this thread's heap. */
  shrinkHeap(): void;
  /** Calls `malloc_trim` to return the free pages of all threads to the operating system. */
  trimAllocator(): void;
  /**
   * Requests a time slice for the thread with this kernel ID, or the default slice if `sliceUs` is 0.
   * Returns 0 or a negative errno. Linux ignores the request before version 6.12.
   */
  setTimeSlice(threadId: number, sliceUs: number): number;
  /** Creates a Unix datagram socket at `path`, which must be shorter than 107 bytes, and returns it. */
  openMailbox(path: string): number;
  /** Queues a duplicate of the socket `fd`, together with `note`, in the mailbox at `path`. Returns 0. */
  sendSocket(path: string, fd: number, note: Uint8Array): number;
  /** Returns the next socket in a mailbox and copies its note, or returns -EAGAIN if there is none. */
  receiveSocket(mailbox: number, note: Uint8Array): number;
}

/**
 * Socket system calls of one poller. Connections are edge-triggered: they are reported only when
 * they become ready.
 */
export interface PollerCalls {
  /**
   * Listens on a bound descriptor and returns a copy, which is reported as long as connections are
   * pending.
   */
  listen(fd: number, delaysAck: 0 | 1): number;
  stopListening(fd: number): void;
  accept(fd: number): number;
  /** Returns the IP address of the most recently accepted client. */
  acceptedHost(): string;
  /**
   * Starts a non-blocking connect and returns the descriptor. `host` must be an IP address. `sourceIp` is
   * an IPv4 address, or empty to let the kernel choose.
   */
  connect(host: string, port: number, sourceIp: string): number;
  errorOf(fd: number): number;
  receive(fd: number, into: Uint8Array, lengthMax: number): number;
  /**
   * Like `receive`, but splices as many bytes as `target` accepts without blocking. Stores the
   * spliced count in `passed[0]`, and returns the number of remaining bytes that were read into
   * `into`.
   */
  splice(
    fd: number,
    target: number,
    into: Uint8Array,
    lengthMax: number,
    passed: Int32Array,
  ): number;
  send(fd: number, bytes: Uint8Array, length: number): number;
  /** Like `send`, but if all bytes are accepted, also sends the FIN in the same packet. */
  sendLast(fd: number, bytes: Uint8Array, length: number): number;
  /** Like `send`, for two complete buffers. */
  sendPair(fd: number, first: Uint8Array, second: Uint8Array): number;
  /**
   * Calls `send` for each of `count` entries of the form `[descriptor, length, result]`, and stores its
   * result. `bytes` holds the data of all entries in order.
   */
  sendAll(entries: Int32Array, count: number, bytes: Uint8Array): void;
  acknowledge(fd: number): void;
  shutdown(fd: number): number;
  close(fd: number, isReset: 0 | 1): void;
  placeOf(fd: number, isLocal: 0 | 1): Place | undefined;
  /**
   * Starts bridging between two sockets that have no pending writes. A socket that uses TLS is given with
   * the functions that opened it. If `hasFrames` is set, the bridge tracks the machine's WebSocket frames
   * from the cursor in `state`. Set `hasUnread` if epoll has reported bytes that were not read.
   */
  startBridge(
    client: number,
    clientTls: TlsCalls | null,
    machine: number,
    machineTls: TlsCalls | null,
    state: Float64Array,
    hasFrames: 0 | 1,
    hasUnread: 0 | 1,
  ): number;
  /**
   * Removes a socket from its bridge and writes its `BRIDGE_STATE` fields. Returns the bytes that it has not
   * accepted yet, which are already encrypted if it uses TLS.
   */
  stopBridge(fd: number, state: Float64Array): Buffer | undefined;
  /** Returns a bridged socket with an uncollected byte count, which it moves to `state`, or -1. */
  nextBridged(state: Float64Array): number;
}

/**
 * Fields of a bridged socket's state. `bytes` counts plaintext read from the socket. `outcome` is 0, a
 * negative errno, or 1 after a TLS close_notify. `cursor` is the first of a frame cursor's four fields.
 */
export const BRIDGE_STATE = { bytes: 0, outcome: 1, cursor: 2, fields: 6 } as const;

export interface TlsCalls {
  createServerContext(options: ServerContextOptions): TlsContext;
  createClientContext(options: ClientContextOptions): TlsContext;
  /** See `TlsServer.setTicketKeys`. */
  setTicketKeys(context: TlsContext, keys: Uint8Array): void;
  /** Parses a DER certificate that many credentials can share. Throws if it is invalid. */
  parseIntermediate(der: Uint8Array): TlsIntermediate;
  /** Parses a PKCS #8 key and its certificate, both in DER. Throws if one is invalid. */
  createCredential(key: Uint8Array, leaf: Uint8Array, chain: TlsIntermediate[]): TlsCredential;
  /** Frees a credential without waiting for garbage collection. Open connections are not affected. */
  releaseCredential(credential: TlsCredential): void;
  /**
   * Opens a server connection. `id` is a small integer that no open connection uses. An empty `scope`
   * disables session resumption. Returns 0 if out of memory.
   */
  openAsServer(id: number, context: TlsContext, scope: Uint8Array, isChallenge: 0 | 1): number;
  /** Gives a server connection its certificate for one key type. */
  useCredential(id: number, credential: TlsCredential): void;
  /**
   * Opens a client connection, like `openAsServer`. An empty `serverName` sends no SNI. Call
   * `decrypt` with no bytes to produce the ClientHello.
   */
  openAsClient(id: number, context: TlsContext, serverName: string, isHttp2: 0 | 1): number;
  /**
   * Consumes `length` bytes of ciphertext and returns the number of plaintext bytes written to
   * `into`, which must have space for `length` bytes plus one record.
   */
  decrypt(id: number, bytes: Uint8Array, length: number, into: Uint8Array): number;
  /** If `isLast` is set, a close_notify alert follows the encrypted bytes. */
  encrypt(id: number, bytes: Uint8Array, isLast: 0 | 1): void;
  /** Encrypts two buffers as if they were one. `first` must fit into one record. */
  encryptPair(id: number, first: Uint8Array, second: Uint8Array): void;
  /** Returns the peer's certificate in DER. Its names have not been checked. */
  peerCertificate(id: number): Buffer | undefined;
  /**
   * Returns why the last `decrypt` failed: OpenSSL's uppercase name for a certificate error, or its
   * lowercase reason string.
   */
  failureOf(id: number): string | undefined;
  /** Writes a close_notify alert to the output buffer, unless one has been written. */
  end(id: number): void;
  close(id: number): void;
}

export interface ContextOptions {
  /** The CA certificates, in PEM, that the peer's certificate must chain to. */
  readonly authorities: Uint8Array | null;
  readonly speaksTls12: boolean;
  /**
   * OpenSSL cipher list for TLS 1.2. `cipherSuites` is the list for TLS 1.3. An empty string
   * selects OpenSSL's default.
   */
  readonly ciphers: string;
  readonly cipherSuites: string;
}

interface ServerContextOptions extends ContextOptions {
  readonly speaksHttp2: boolean;
  /** Replaces the HTTP protocols in ALPN with `postgresql`. */
  readonly speaksPostgres: boolean;
  readonly ignoresAlpn: boolean;
  readonly verifiesClients: boolean;
  /** See `TlsSettings`. */
  readonly acceptsAnyClient: boolean;
}

interface ClientContextOptions extends ContextOptions {
  /** One PEM buffer per certificate, with the private key followed by the chain. */
  readonly certificates: readonly Uint8Array[];
  readonly allowsPartialChain: boolean;
  readonly acceptsAnyServer?: boolean;
}

export const TLS_STATE = { outputLength: 0, flags: 1, fields: 2 } as const;
/**
 * Bits of the `flags` state field. `secure` means that the handshake completed in this call, and
 * `resumed`, `http2` and `unverified` (the peer's chain is invalid) then describe it.
 */
export const TLS_FLAG = {
  secure: 1,
  resumed: 2,
  http2: 4,
  peerEnded: 8,
  failed: 16,
  unverified: 32,
} as const;

/**
 * Loads the addon. Throws `ERR_DLOPEN_FAILED` if it cannot be loaded, was built for another OpenSSL
 * version, or belongs to another Patina version, as happens after the code was replaced in place.
 */
export function loadBinding(path: string): Binding {
  return loadAddon(path, BINDING_VERSION) as Binding;
}

/** Like `loadBinding`, for any of Patina's addons. */
export function loadAddon(path: string, version: number): object {
  const module = { exports: { version: 0 } };
  process.dlopen(module, path);
  if (module.exports.version === version) return module.exports;
  const error = new Error(
    `${path} was built for a different version of Patina; run \`patina upgrade\` to load` +
      " the matching addon",
  );
  throw Object.assign(error, { code: "ERR_DLOPEN_FAILED" });
}

/** Increment this, here and in `native/addon.c`, when an addon function is added or changed. */
const BINDING_VERSION = 15;
