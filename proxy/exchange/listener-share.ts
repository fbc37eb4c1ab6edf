/**
 * Defines the state shared by all client connections of one listener, and the per-client data that
 * is determined when a connection is accepted.
 */
import { clientAddress } from "../sockets/core/client-address.ts";
import type { ClientTls } from "../sockets/core/client-tls.ts";
import type { ClientSocket } from "../sockets/types.ts";
import type { ListenerBlock, PeerBlock } from "../http/core/forwarding-lines.ts";
import type { RequestHead } from "../http/core/request-head.ts";
import type { EngineParts } from "./engine-parts.ts";
import type { FreeList } from "./free-list.ts";
import type { Window } from "../http/types.ts";
import type { Exchange } from "./exchange.ts";
import type { LastInstances } from "../sockets/last-instances.ts";

export interface ListenerShare {
  readonly parts: EngineParts;
  /** The pool of exchanges. A connection holds one only while a request is in progress. */
  readonly exchanges: FreeList<Exchange>;
  /** Request parsers with the limits that apply to this listener. */
  readonly requestHeads: FreeList<RequestHead>;
  /**
   * Retains this listener's last connection and stream. Each listener needs its own, because their
   * socket types differ.
   */
  readonly last: LastInstances;
  /**
   * Whether the clients are edges of other regions. They are authenticated by certificate, so their
   * headers are trusted.
   */
  readonly isGateway: boolean;
  /** The listener's values for the forwarding headers. */
  readonly block: ListenerBlock;
  /** Replaces `block` for clients whose TLS was terminated by a load balancer. */
  readonly tlsBlock: ListenerBlock;
  readonly isTls: boolean;
  /** Header lines that the listener adds to every response. */
  readonly addedLines: Uint8Array;
  /**
   * Hands an HTTP/2 client's socket and first bytes over to the HTTP/2 code. Null if HTTP/2 is
   * disabled.
   */
  readonly speakHttp2: ((socket: ClientSocket, client: ClientFacts, first: Window) => void) | null;
  /**
   * Hands a socket over to the TCP code and returns true, if the request that another edge has sent on it
   * stands for a TCP connection. Null unless `isGateway` is set.
   */
  readonly forwardTcp:
    | ((socket: ClientSocket, client: ClientFacts, head: RequestHead, window: Window) => boolean)
    | null;
  /** Called once when a connection closes. */
  readonly onClosed: (peer: PeerBlock) => void;
}

/** The client that a PROXY protocol header identifies. */
export interface NamedClient {
  readonly address: string;
  /** Whether the client used TLS, which the load balancer terminated. */
  readonly isTls: boolean;
  /** The header itself, which also has the ports and the destination. */
  readonly header?: Uint8Array;
}

/** The client data that every request on a connection needs. */
export interface ClientFacts {
  readonly address: string;
  readonly peer: PeerBlock;
}

/**
 * Determines the client's address and trust. Uses `client` if there was a PROXY header, and
 * otherwise the socket's peer.
 */
export function clientFacts(
  share: ListenerShare,
  socket: Pick<ClientSocket, "remoteAddress" | "placeOf">,
  client: NamedClient | undefined,
  tls?: ClientTls,
): ClientFacts {
  const { forwarding } = share.parts.settings;
  const address = clientAddress(client?.address ?? socket.remoteAddress ?? "");
  const isTrusted = share.isGateway || forwarding.isTrusted(address);
  const isTlsAhead = client?.isTls === true;
  return {
    address,
    peer: {
      isTrusted,
      isEdge: share.isGateway,
      keepsRequestId: isTrusted || forwarding.keepRequestId,
      address: address === "" ? "unknown" : address,
      listener: isTlsAhead ? share.tlsBlock : share.block,
      writesForwarded: forwarding.writesForwarded,
      isAdmitted: false,
      tls,
      local: socket,
    },
  };
}
