/** The interface through which the pool reaches upstreams that have a `via`. `proxy/relay/` implements it. */
import type { Place } from "#routing/types.ts";
import type { DialOptions, UpstreamSocket } from "./dial.ts";
import type { Upstream } from "./types.ts";

export interface HostDialer {
  /** Returns the place that this edge connects to, or null if there is none that it may use. */
  firstHopOf(upstream: Upstream): Place | null;
  /**
   * Pings an outbound-only host, and resolves with the round-trip time, or with null if it does not respond.
   * Returns null for any other host.
   */
  probeSession(upstream: Upstream): Promise<number | null> | null;
  /** Calls either `onSocket` or `onFailure`, possibly before it returns. */
  dial(upstream: Upstream, options: DialOptions, events: HostDial): void;
}

export interface HostDial {
  /** The connection is for a WebSocket or a TCP service. */
  readonly isTunnel: boolean;
  /** Set by the dialer. Abandons an attempt that has no socket yet. */
  cancel?: () => void;
  /**
   * Set by the dialer. Returns whether the host's response may only be late, because it waits behind the
   * host's other data, its relay is being replaced, or it has not yet dialled an edge that is starting.
   */
  mayBeLate?: () => boolean;
  /**
   * Returns whether the request will try another host instead of waiting for this one. The dialer must then
   * fail the dial, and the request returns to this host if the others fail too.
   */
  readonly claimAlternative: () => boolean;
  /** `path` is set if the socket is a stream of a session. */
  readonly onSocket: (socket: UpstreamSocket, path?: SharedPath) => void;
  /** Replaces `DialOptions.onConnect` if a relay has connected to the service. */
  readonly onRelayed: (rttMs: number) => void;
  /** Called when the connection must get no further request. */
  readonly onRetired: () => void;
  /** Called when a connection without traffic holds window memory, which only closing it releases. */
  readonly onWindowIdle: () => void;
  /** Called after `onRetired` if the relay is stopping, and is waiting for the connection to close. */
  readonly onDraining: () => void;
  readonly onFailure: (code: string) => void;
}

/** One stream's access to the TCP connection that it shares with others. */
export interface SharedPath {
  descriptor(): number | undefined;
  /** Replaces `TcpState.unacknowledgedMs` if another process has the TCP connection. */
  readonly unansweredMs?: (() => number) | undefined;
  /** Requests a keepalive interval. The shortest one of all streams applies. */
  setKeepAlive(seconds: number): void;
  /** Makes new streams use another connection, because this one is unresponsive. */
  suspect(): void;
  /** Like `suspect`, and discards the connection's unsent bytes as soon as no stream needs it. */
  abort(): void;
}
