/**
 * Opens a socket to an upstream, with the native addon if possible and with Node otherwise. Node's
 * sockets are always used for Unix sockets, emulated latency, and for the system's CAs, which depend on Node's
 * flags and environment.
 */
import { connect, type Socket } from "node:net";
import { Duplex } from "node:stream";
import { connect as connectTls, type ConnectionOptions, type TLSSocket } from "node:tls";
import { connectOptionsOf, isSocketPlace } from "#model/rows/service-via.ts";

import { HandleSocket, type Splicer } from "../sockets/handle-socket.ts";
import { KEEPALIVE_RETRIES, KEEPALIVE_SECONDS } from "../sockets/keepalive.ts";
import { identityError } from "../sockets/peer-identity.ts";
import type { SocketHandle, Sockets, ClientSocket, ReadInto } from "../sockets/types.ts";
import type { Place } from "#routing/types.ts";
import { delayedSocket } from "./delayed-socket.ts";
import type { UpstreamTls } from "../tls/upstream-tls.ts";

/** The local and remote addresses of a connection. */
export type ConnectionEnds = Pick<SocketHandle, "placeOf">;

/** A `HandleSocket` or a Node socket. */
export type UpstreamSocket = Omit<ClientSocket, "resetAndDestroy" | "on"> &
  Pick<HandleSocket, "on">;

export interface DialOptions {
  readonly sockets: Sockets;
  readonly upstream: Place;
  /** TLS settings, or null for plain TCP. */
  readonly tls: UpstreamTls | null;
  readonly offersHttp2: boolean;
  /** Emulated one-way latency for fault injection. It is 0 in production. */
  readonly oneWayMs: number;
  readonly onread: Pick<ReadInto, "buffer"> & {
    readonly callback: OmitThisParameter<ReadInto["callback"]>;
  };
  readonly splicer: Splicer | null;
  readonly onConnect: (ends: ConnectionEnds) => void;
  /**
   * Called after `onConnect` once the TLS certificate is verified. If verification fails, the
   * socket emits an error.
   */
  readonly onSecure: (isHttp2: boolean) => void;
}

export function dial(options: DialOptions): UpstreamSocket {
  if (options.oneWayMs > 0) return dialDelayed(options);
  const handle = dialHandle(options);
  if (handle === undefined) return dialByNode(options);
  const socket = new HandleSocket(handle, options.onread);
  socket.readsAfterReset = true;
  socket.on("connect", () => options.onConnect(socket));
  if (options.tls === null) socket.splicer = options.splicer;
  else socket.whenSecure(() => options.onSecure(socket.alpnProtocol === "h2"));
  return socket;
}

/** Starts TLS with a machine inside an open connection, whose reads the caller must pass to `onread`. */
export function secureInside(
  outer: UpstreamSocket,
  tls: UpstreamTls,
  options: DialOptions,
): { socket: UpstreamSocket; onread: DialOptions["onread"] } {
  const stream = new Duplex({
    read: () => outer.resume(),
    write: (bytes: Buffer, _encoding, done) => void outer.write(bytes, () => done()),
    final: (done) => outer.end(() => done()),
  });
  const socket = secureStream(stream, tls, options);
  let hasEnded = false;
  outer.on("end", () => {
    hasEnded = true;
    stream.push(null);
  });
  outer.on("close", () => {
    if (!hasEnded) socket.destroy(Object.assign(new Error("reset"), { code: "ECONNRESET" }));
  });
  socket.on("close", () => outer.destroy());
  const callback = (length: number, bytes: Uint8Array): boolean => {
    if (!stream.push(Buffer.copyBytesFrom(bytes, 0, length))) outer.pause();
    return true;
  };
  return { socket, onread: { buffer: () => undefined, callback } };
}

/** Starts TLS on a connected Node stream. */
export function secureStream(stream: Duplex, tls: UpstreamTls, options: DialOptions): Socket {
  const socket = secure({ ...tcpOptionsOf(options.upstream), socket: stream }, tls, options);
  return socket.on("data", (bytes: Buffer) => options.onread.callback(bytes.length, bytes));
}

/** Returns the file descriptor of a socket's TCP connection, or undefined if it is closed or emulated. */
export function descriptorOf(socket: UpstreamSocket): number | undefined {
  const fd =
    socket instanceof HandleSocket
      ? socket.fd
      : (socket as { _handle?: { fd?: number } })._handle?.fd;
  return fd !== undefined && fd >= 0 && !socket.destroyed ? fd : undefined;
}

/** Returns the peer's DER certificate after a TLS handshake. */
export function certificateOf(socket: UpstreamSocket): Uint8Array | undefined {
  if (socket instanceof HandleSocket) return socket.peerCertificate()?.der;
  return (socket as TLSSocket).getPeerX509Certificate()?.raw;
}

export function endsOf(socket: Socket): ConnectionEnds {
  return {
    placeOf: (side) => ({ host: socket[`${side}Address`] ?? "", port: socket[`${side}Port`] ?? 0 }),
  };
}

function dialHandle({
  sockets,
  upstream,
  tls,
  offersHttp2,
}: DialOptions): SocketHandle | undefined {
  if (isSocketPlace(upstream)) return undefined;
  if (tls === null) return sockets.connect?.(upstream);
  if (tls.trust === null) return undefined;
  const { host, port, sourceIp } = upstream;
  const { serverName, identity = host, otherIdentity } = tls;
  return sockets.connectTls?.(
    {
      host,
      port,
      sourceIp,
      serverName,
      identity: tls.trust.acceptsAnyServer ? null : identity,
      otherIdentity,
      isHttp2: offersHttp2,
    },
    tls.trust,
  );
}

function dialByNode(options: DialOptions): Socket {
  const { upstream, tls, onread, onConnect } = options;
  // Returning `undefined` as the buffer means "keep the previous one", which Node's types do not
  // allow.
  const how = { ...tcpOptionsOf(upstream), onread: onread as never };
  const socket = tls === null ? connect(how) : secure(how, tls, options);
  readAfterReset(socket);
  // With the addon, the path monitor controls keepalive.
  if (options.sockets.connect === undefined) {
    const { seconds, count } = KEEPALIVE_RETRIES;
    socket.once("connect", () =>
      socket.setKeepAlive(true, KEEPALIVE_SECONDS * 1_000, seconds * 1_000, count),
    );
  }
  return socket.on("connect", () => onConnect(endsOf(socket)));
}

function dialDelayed(options: DialOptions): Duplex {
  const { upstream, tls, oneWayMs, onread, onConnect } = options;
  const tcp = connect(tcpOptionsOf(upstream));
  const delayed = delayedSocket(tcp, oneWayMs).on("connect", () => onConnect(endsOf(tcp)));
  const socket =
    tls === null ? delayed : secure({ ...tcpOptionsOf(upstream), socket: delayed }, tls, options);
  return socket.on("data", (bytes: Buffer) => onread.callback(bytes.length, bytes));
}

function secure(how: ConnectionOptions, tls: UpstreamTls, options: DialOptions): Socket {
  const { secureContext, serverName, identity = options.upstream.host, otherIdentity } = tls;
  const ALPNProtocols = [options.offersHttp2 ? "h2" : "http/1.1"];
  const socket = connectTls({
    ...how,
    ...((tls.skipsVerification ?? tls.trust?.acceptsAnyServer) && { rejectUnauthorized: false }),
    secureContext,
    servername: serverName,
    ALPNProtocols,
    checkServerIdentity: (_name, certificate) =>
      identityError(certificate, identity, otherIdentity),
  });
  return socket.on("secureConnect", () => options.onSecure(socket.alpnProtocol === "h2"));
}

function tcpOptionsOf(place: Place) {
  return {
    ...connectOptionsOf(place),
    noDelay: true,
    allowHalfOpen: true,
    autoSelectFamily: false,
  };
}

/**
 * Makes a socket report a closed peer through reads instead of writes, until reading has ended.
 *
 * Lets the edge read what a machine sent before it reset the connection. A machine that rejects an
 * upload responds and closes while the body is still being sent. The next write then fails, and
 * Node destroys the socket with the response still unread in its receive buffer.
 *
 * A write that fails with EPIPE or ECONNRESET is treated as successful. Reading then returns
 * the remaining bytes, followed by the same error. It replaces an undocumented Node function,
 * `onwrite` of the stream's writable state. The Node version is pinned, and the tests of early
 * responses fail if this stops working.
 */
function readAfterReset(socket: Socket): void {
  const { _writableState: state } = socket as unknown as { readonly _writableState: WritingState };
  const { onwrite } = state;
  state.onwrite = (error) => {
    const isGone = error?.code === "EPIPE" || error?.code === "ECONNRESET";
    onwrite(isGone && !socket.readableEnded ? null : error);
  };
}

/** The part of Node's internal writable state that is patched. */
interface WritingState {
  onwrite: (error?: NodeJS.ErrnoException | null) => void;
}
