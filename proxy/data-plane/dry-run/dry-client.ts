/** The client of a dry run, which sends no body and discards the response. */
import type { ExchangeClient, TcpClient } from "../../exchange/exchange-client.ts";
import type { ClientFacts } from "../../exchange/listener-share.ts";
import type { PeerBlock } from "../../http/core/forwarding-lines.ts";

export type TcpRoute = Pick<TcpClient, "name" | "route">;

/** `onEnd` is called when the exchange has finished. `tcp` is null for an HTTP request. */
export function createDryClient(
  { address, peer }: ClientFacts,
  tcp: TcpRoute | null,
  onEnd: () => void,
): ExchangeClient {
  // An admitted connection is not counted against its app's share of connections.
  const ownPeer: PeerBlock = { ...peer, isAdmitted: true };
  return {
    address,
    peer: ownPeer,
    ...(tcp && { tcp: { ...tcp, ...UNOPENED_TUNNEL } }),
    isHttp2: false,
    isGrpc: false,
    expiresAtMs: Infinity,
    isLastRequest: true,
    addedLines: new Uint8Array(0),
    pendingBytes: 0,
    holdsBytes: false,
    hasHeld: false,
    isLeaving: false,
    write: () => true,
    flushHeld: ignore,
    setReading: ignore,
    setDeadline: ignore,
    exchangeDone: onEnd,
    abort: onEnd,
    end: onEnd,
  };
}

function ignore(): void {
  // A dry run has no socket.
}

const UNOPENED_TUNNEL = {
  pinned: null,
  hasOutputEnded: false,
  tunnelOpening: ignore,
  upstreamClosed: ignore,
};
