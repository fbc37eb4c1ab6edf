/**
 * Tracks which member carries each restricted host.
 *
 * A member that accepts a host writes a lease with a higher epoch than any that it knows for the host.
 * Each member has its own row per host, so concurrent leases never merge, and every replica that has the
 * same rows names the same holder.
 */
import { parseObject } from "#model/settings/setting-values.ts";

export interface Lease {
  readonly epoch: number;
  /** Identifies one run of the host's agent, to distinguish a reconnect from a copy of the host. */
  readonly instance: string;
  /** Whether the host has connected from the IP address in its certificate, which a copy cannot. See `priorityOf`. */
  readonly isCertified: boolean;
  /** False once the member has declared the host down. */
  readonly isUp: boolean;
  /** The round-trip time from the member to the host, as the member has measured it. */
  readonly rttMs: number;
}

export interface HeldLease extends Lease {
  readonly member: string;
}

export class LeaseBook {
  readonly #leasesByHost = new Map<string, Map<string, HeldLease>>();
  readonly #holderByHost = new Map<string, HeldLease>();
  readonly #downMsByHost = new Map<string, number>();
  /** The time of each host's last new epoch, and the number of epochs since a quiet period. */
  readonly #changesByHost = new Map<string, { readonly atMs: number; readonly count: number }>();

  /** The lease with the highest rank of each host. */
  get holders(): ReadonlyMap<string, HeldLease> {
    return this.#holderByHost;
  }

  get(host: string, member: string): HeldLease | undefined {
    return this.#leasesByHost.get(host)?.get(member);
  }

  /** Returns the time at which the host's highest epoch last changed here. */
  changedMs(host: string): number {
    return this.#changesByHost.get(host)?.atMs ?? -Infinity;
  }

  /** Returns the time at which the host was last declared down. */
  downMs(host: string): number {
    return this.#downMsByHost.get(host) ?? -Infinity;
  }

  /** Returns how many leases on a host have followed each other within ten minutes, until now. */
  recentLeases(host: string, nowMs: number): number {
    const { atMs, count } = this.#changesByHost.get(host) ?? { atMs: -Infinity, count: 0 };
    return nowMs - atMs < QUIET_MS ? count : 0;
  }

  /** Records a member's row. `lease` is null if the row was deleted or holds no lease. */
  set(host: string, member: string, lease: Lease | null, nowMs: number): void {
    const leases = this.#leasesByHost.getOrInsert(host, new Map());
    if (lease === null) leases.delete(member);
    else leases.set(member, { ...lease, member });
    const holder = leases
      .values()
      .reduce<HeldLease | null>((best, one) => (best && outranks(best, one) ? best : one), null);
    if (holder === null) {
      for (const map of [
        this.#leasesByHost,
        this.#holderByHost,
        this.#changesByHost,
        this.#downMsByHost,
      ])
        map.delete(host);
      return;
    }
    if (holder.epoch !== this.#holderByHost.get(host)?.epoch)
      this.#changesByHost.set(host, { atMs: nowMs, count: this.recentLeases(host, nowMs) + 1 });
    if (!holder.isUp && this.#holderByHost.get(host)?.isUp === true)
      this.#downMsByHost.set(host, nowMs);
    this.#holderByHost.set(host, holder);
  }
}

export function outranks(one: HeldLease, other: HeldLease): boolean {
  return one.epoch === other.epoch ? one.member > other.member : one.epoch > other.epoch;
}

export function printLease({ epoch, instance, isCertified, isUp, rttMs }: Lease): string {
  return JSON.stringify({ epoch, instance, certified: isCertified, up: isUp, rtt_ms: rttMs });
}

/** Reverses `printLease`. Returns null for any other string. */
export function parseLease(column: string): Lease | null {
  const { epoch, instance, certified, up, rtt_ms: rttMs } = parseObject(column) ?? {};
  if (!Number.isSafeInteger(epoch) || typeof instance !== "string") return null;
  if (typeof up !== "boolean" || typeof rttMs !== "number") return null;
  return { epoch: Number(epoch), instance, isCertified: certified === true, isUp: up, rttMs };
}

const QUIET_MS = 600_000;
