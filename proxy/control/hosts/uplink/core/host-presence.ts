/**
 * Decides, on a host with a routing table, whether each restricted host is up and how far away it is.
 *
 * Normally the member that holds the lease decides. If that member is down and no other takes over, the
 * host may have died with it, or may be unable to reach another member. A TCP connection to one of its
 * machines then shows which it is, so the loss of a member never takes running machines out of service.
 */
import type { HeldLease } from "./leases.ts";

export type PresenceOutput =
  | { readonly kind: "status"; readonly host: string; readonly isDown: boolean }
  | { readonly kind: "rtt"; readonly host: string; readonly rttMs: number }
  /** The driver must try to connect to one of the host's machines, and then call `probed`. */
  | { readonly kind: "probe"; readonly host: string };

export interface MemberView {
  readonly isUp: (member: string) => boolean;
  /** Returns the round-trip time from here to a member, or null if it has not been measured. */
  readonly rttMs: (member: string) => number | null;
  /** Returns the round-trip time of an outbound-only host's session to this edge, if it has one. */
  readonly sessionRttMs?: (host: string) => number | undefined;
}

interface Presence {
  isDown: boolean | null;
  rttMs: number | null;
  /** When the next probe is due. Null unless the holder of the lease is down. */
  probeMs: number | null;
  failedProbes: number;
}

export class HostPresence {
  readonly #byHost = new Map<string, Presence>();
  #probes = 0;

  /** Evaluates one host. Call it when its lease changes, and every second. */
  review(host: string, lease: HeldLease, members: MemberView, nowMs: number): PresenceOutput[] {
    const fresh = { isDown: null, rttMs: null, probeMs: null, failedProbes: 0 };
    const presence = this.#byHost.getOrInsert(host, fresh);
    const outputs: PresenceOutput[] = [];
    if (!lease.isUp || members.isUp(lease.member)) {
      presence.probeMs = null;
      presence.failedProbes = 0;
    } else if (nowMs >= (presence.probeMs ??= nowMs + PROBE_MS) && this.#probes < PROBES_MAX) {
      presence.probeMs = nowMs + PROBE_MS;
      this.#probes += 1;
      outputs.push({ kind: "probe", host });
    }
    const isDown = !lease.isUp || presence.failedProbes >= FAILED_PROBES;
    if (isDown !== presence.isDown) outputs.push({ kind: "status", host, isDown });
    presence.isDown = isDown;
    // The path through the member is an upper bound. An edge lowers it when it connects to a machine.
    const toMemberMs = isDown ? null : members.rttMs(lease.member);
    const rttMs =
      members.sessionRttMs?.(host) ?? (toMemberMs === null ? null : toMemberMs + lease.rttMs);
    if (rttMs !== null && Math.abs(rttMs - (presence.rttMs ?? Infinity)) > Math.max(rttMs / 4, 1)) {
      presence.rttMs = rttMs;
      outputs.push({ kind: "rtt", host, rttMs });
    }
    return outputs;
  }

  probed(host: string, isReachable: boolean): void {
    this.#probes -= 1;
    const presence = this.#byHost.get(host);
    if (presence === undefined || presence.probeMs === null) return;
    presence.failedProbes = isReachable ? 0 : presence.failedProbes + 1;
  }

  forget(host: string): void {
    this.#byHost.delete(host);
  }
}

/** The time before the first probe, in which a live host normally switches, and between probes. */
const PROBE_MS = 4_000;
const FAILED_PROBES = 2;
/** Maximum number of concurrent probes. */
const PROBES_MAX = 64;
