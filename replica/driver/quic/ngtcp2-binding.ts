/**
 * Types and loader for the native half of the ngtcp2 backend, in `native/`. It is linked into the HTTP/3
 * addon, which contains ngtcp2. Calls for a connection that has ended do nothing.
 */

/** The TLS context and transport parameters of a client or a server. */
export type Role = { readonly isRole: unique symbol };
/** A native connection. */
export type Link = { readonly isLink: unique symbol };

export interface RoleOptions {
  readonly isServer: boolean;
  /** Makes the endpoint treat ALPN as Corrosion does. See `FaultInjection`. */
  readonly isCorrosion: boolean;
  readonly checksPeer: boolean;
  /** Each PEM is empty if it is absent. */
  readonly authoritiesPem: Uint8Array;
  readonly certificatePem: Uint8Array;
  readonly keyPem: Uint8Array;
  readonly resetSecret: Uint8Array;
  /** ALPN protocols in their wire format, in order of preference. */
  readonly protocols: Uint8Array;
  readonly maxUdpPayload: number;
  readonly idleTimeoutMs: number;
  readonly maxAckDelayMs: number;
  readonly connectionWindow: number;
  readonly streamWindow: number;
  readonly streamWindowMax: number;
  readonly streamsBidi: number;
  readonly streamsUni: number;
}

export interface Ngtcp2Binding {
  /** Throws if OpenSSL rejects a certificate or key. */
  createRole(options: RoleOptions): Role;
  /** `originalId` is the destination ID of the client's first packet. Only a server uses `peerId`. */
  open(
    role: Role,
    id: Uint8Array,
    originalId: Uint8Array,
    peerId: Uint8Array,
    offersAlpn: boolean,
  ): Link;
  receive(link: Link, packet: Uint8Array): void;
  /** Writes the next UDP payload and returns its length, or 0 if there is none. */
  send(link: Link, into: Uint8Array): number;
  expire(link: Link): void;
  /**
   * Returns the events that `receive`, `send` and `expire` have caused. Each has a kind (int32), a
   * length (int32) and a value (double), followed by that many bytes.
   */
  takeEvents(link: Link): Buffer | undefined;
  stat(link: Link, which: (typeof STAT)[keyof typeof STAT]): number;
  ping(link: Link): void;
  /** Starts a key update. Returns 0 if the handshake or the previous update is not confirmed yet. */
  updateKeys(link: Link): 0 | 1;
  /** Returns the number of bytes accepted, or -1 if the stream can no longer be written. */
  streamSend(link: Link, id: number, bytes: Uint8Array, isFin: boolean): number;
  streamPrioritize(link: Link, id: number, isUrgent: boolean): void;
  streamAbort(link: Link, id: number, isWriting: boolean, code: number): void;
  /** Returns flow control credit for bytes that were read or discarded. */
  streamConsume(link: Link, id: number, bytes: number): void;
  datagramSend(link: Link, bytes: Uint8Array): void;
  /** Ends the connection and returns its CONNECTION_CLOSE packet, if it can send one. */
  writeClose(link: Link, isApp: boolean, code: number, reason: Uint8Array): Buffer | undefined;
  /** Frees the connection's memory without waiting for garbage collection. */
  release(link: Link): void;
}

/** The kinds of events. The value is a stream ID for stream events, and an error code for closes. */
export const EVENT = {
  streamData: 0,
  /** The last data of a stream. */
  streamEnd: 1,
  streamReset: 2,
  datagram: 3,
  idIssued: 4,
  idRetired: 5,
  /** The peer's leaf certificate as DER. */
  certificate: 6,
  /** The bytes are the ALPN protocol, and are empty if there is none. */
  established: 7,
  peerClosed: 8,
  peerAppClosed: 9,
  /** A local error, which `writeClose` must send to the peer. */
  failed: 10,
  timedOut: 11,
  /** The connection ended without an error code, after a stateless reset or an invalid first packet. */
  dropped: 12,
} as const;

/** Size of the kind, length and value that precede the bytes of an event. */
export const EVENT_HEADER_BYTES = 16;

/** The numbers that `stat` returns. A duration is -1 if there is none. */
export const STAT = {
  packetsAccepted: 0,
  timeoutMs: 1,
  probeTimeoutMs: 2,
  minRttMs: 3,
  bidiLeft: 4,
  uniLeft: 5,
  datagramsQueued: 6,
  datagramBytesMax: 7,
} as const;

/** Loads the addon at `path`, or throws an error whose message names the fix. */
export function loadNgtcp2Binding(path: string | undefined): Ngtcp2Binding {
  if (path === undefined) {
    throw new Error(
      "the HTTP/3 addon, which contains ngtcp2, is not built or is disabled; unset" +
        " PATINA_HTTP3_ADDON and run `patina --version` to build it",
    );
  }
  const module: { exports: { gossip?: Ngtcp2Binding } } = { exports: {} };
  process.dlopen(module, path);
  if (module.exports.gossip !== undefined) return module.exports.gossip;
  throw new Error(
    `${path} was built for a different version of Patina; run \`patina upgrade\` to load the` +
      " matching addon",
  );
}
