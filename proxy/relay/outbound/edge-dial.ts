/** Opens an outbound-only host's TLS connection to an edge, directly or through the forward proxy. */
import { splitHostPort } from "#base/net/host-port.ts";
import { connectOutbound, proxyOf } from "../../sockets/outbound-socket.ts";
import { HandleSocket } from "../../sockets/handle-socket.ts";
import type { Sockets } from "../../sockets/types.ts";
import type { Host } from "../../tls/host-verifier.ts";
import {
  certificateOf,
  dial,
  type DialOptions,
  secureStream,
  type UpstreamSocket,
} from "../../upstream/dial.ts";
import { OUTBOUND_SERVER_NAME } from "../protocol.ts";
import type { RelayPeers } from "../relay-peers.ts";
import type { EdgeAddress } from "../topics.ts";

interface EdgeDial {
  readonly edge: EdgeAddress;
  readonly sockets: Sockets;
  readonly peers: RelayPeers;
  readonly proxy: string | undefined;
  /** Closes the connection at any stage. */
  readonly signal: AbortSignal;
  readonly onread: DialOptions["onread"];
  /** Called when the TCP connection or the proxy's tunnel is open. */
  readonly onConnect: () => void;
  /** Called before the first read, once the edge has proved its identity. */
  readonly onVerified: (socket: UpstreamSocket, peer: Host) => void;
}

/** Resolves when the connection has closed, and rejects if it has failed. */
export async function runEdgeConnection(parts: EdgeDial): Promise<void> {
  const { edge, sockets, peers, proxy, signal, onread, onConnect, onVerified } = parts;
  const upstream = splitHostPort(edge.address);
  const tunnel = proxyOf(upstream, proxy) && (await connectOutbound(upstream, { signal, proxy }));
  if (tunnel) onConnect();
  const { promise, resolve, reject } = Promise.withResolvers<void>();
  const tls = { ...peers.tls.current, serverName: OUTBOUND_SERVER_NAME };
  const options: DialOptions = {
    sockets,
    upstream,
    tls,
    offersHttp2: true,
    oneWayMs: 0,
    onread,
    splicer: null,
    onConnect: () => {
      peers.onProgress();
      onConnect();
    },
    onSecure: (isHttp2) => {
      const peer = peers.admit(socket, certificateOf(socket));
      if (socket instanceof HandleSocket) socket.requireCloseNotify();
      if (isHttp2 && peer?.role === "edge" && peer.name === edge.name) onVerified(socket, peer);
      else reject(new Error("the server is not the relay of that edge"));
    },
  };
  const socket: UpstreamSocket = tunnel ? secureStream(tunnel, tls, options) : dial(options);
  socket.on("error", ({ code }) => reject(new Error(code)));
  socket.on("end", () => socket.destroy());
  socket.on("close", () => resolve());
  signal.addEventListener("abort", () => reject(signal.reason));
  try {
    signal.throwIfAborted();
    await promise;
  } finally {
    socket.destroy();
    tunnel?.destroy();
  }
}
