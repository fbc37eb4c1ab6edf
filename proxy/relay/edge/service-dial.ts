/** An edge's attempt to connect to one service through its host's relay. */
import { type DialOptions, secureInside, type UpstreamSocket } from "../../upstream/dial.ts";
import type { HostDial, SharedPath } from "../../upstream/host-dialer.ts";
import type { Upstream } from "../../upstream/types.ts";

export interface ServiceDial {
  readonly upstream: Upstream;
  readonly options: DialOptions;
  readonly events: HostDial;
  /** Streams of different lanes use different sessions where possible. See `laneOf`. */
  readonly lane: string;
  /** Records the state of the host's relay for `patina status`. */
  readonly report: (code: string) => void;
  /** Number of further connections to try if the relay closes one before its reply. */
  redialsLeft: number;
}

/** Gives each app one lane for its requests and one for its tunnels, so that downloads do not delay messages. */
export function laneOf(appId: string, isTunnel: boolean): string {
  return `${isTunnel ? "t" : "r"}${appId}`;
}

export function isTunnelLane(lane: string): boolean {
  return lane[0] === "t";
}

/** Returns the time after which a relay without a response is considered unresponsive. */
export function patienceMsOf({ upstream }: ServiceDial): number {
  return UNRESPONSIVE_MS + 2 * upstream.rttMs;
}

/** Passes a connected socket to the dial's owner, and returns the receiver of its bytes. */
export function completeDial(
  { options, events }: ServiceDial,
  outer: { readonly socket: UpstreamSocket; readonly rttMs: number; readonly path?: SharedPath },
): DialOptions["onread"] {
  const { socket, onread } =
    options.tls === null
      ? { socket: outer.socket, onread: options.onread }
      : secureInside(outer.socket, options.tls, options);
  events.onSocket(socket, outer.path);
  events.onRelayed(outer.rttMs);
  return onread;
}

const UNRESPONSIVE_MS = 400;
