/** The interface through which the pool reaches upstreams that have a `via`. `proxy/relay/` implements it. */
import type { Place } from "../../routing/types.ts";
import type { DialOptions, UpstreamSocket } from "./dial.ts";
import type { Upstream } from "./types.ts";

export interface HostDialer {
  /** Returns the place that this edge connects to, or null if there is none that it may use. */
  firstHopOf(upstream: Upstream): Place | null;
  /** Calls either `onSocket` or `onFailure`, possibly before it returns. */
  dial(upstream: Upstream, options: DialOptions, events: HostDial): void;
}

export interface HostDial {
  /** Set by the dialer. Abandons an attempt that has no socket yet. */
  cancel?: () => void;
  /** Set by the dialer while the attempt waits behind other handshakes. It then calls `onWaitEnded`. */
  isWaiting?: boolean;
  readonly onWaitEnded: () => void;
  readonly onSocket: (socket: UpstreamSocket) => void;
  /** Replaces `DialOptions.onConnect` if a relay has connected to the service. */
  readonly onRelayed: (rttMs: number) => void;
  /** Called when the connection must get no further request. */
  readonly onRetired: () => void;
  /** Called after `onRetired` if the relay is draining, and is waiting for the connection to close. */
  readonly onDraining: () => void;
  readonly onFailure: (code: string) => void;
}
