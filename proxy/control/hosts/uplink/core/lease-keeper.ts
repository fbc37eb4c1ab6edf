/**
 * Decides, on one member and for one restricted host, whether a connection is accepted, when it is
 * closed, and which lease is written.
 *
 * Timeouts are counted in ticks of one second. A member that was paused therefore reads its sockets
 * before it declares any host down.
 */
import { type HeldLease, type Lease, type LeaseBook, outranks, printLease } from "./leases.ts";

interface LeaseKeeperOptions {
  readonly host: string;
  readonly self: string;
  readonly book: LeaseBook;
  readonly isMemberUp: (member: string) => boolean;
}

export type Hello = Pick<Lease, "instance" | "isCertified" | "rttMs"> & {
  /** True for an outbound-only host's agent that has held the lease. Its instances sort by start time. */
  readonly isResuming?: boolean;
};

export type Admission =
  | { readonly kind: "accepted" }
  /** The host's lease changed less than a second ago. */
  | { readonly kind: "tooSoon" }
  /** Another run of the host's agent has the lease, through `member`. */
  | { readonly kind: "duplicate"; readonly member: string };

export class LeaseKeeper {
  readonly #options: LeaseKeeperOptions;
  /** The lease that this member's row must contain. Null if the member does not maintain one. */
  #lease: HeldLease | null = null;
  #isConnected = false;
  #silentTicks = 0;
  #ticksSincePong = 0;
  #openedMs = -Infinity;
  #rtt = { leastMs: Infinity, samples: 0, samplesDue: FIRST_SAMPLES };

  constructor(options: LeaseKeeperOptions) {
    this.#options = options;
  }

  /** The lease to write, or null if the stored one is current. */
  get unwritten(): Lease | null {
    const { book, host, self } = this.#options;
    const wanted = this.#lease;
    const stored = book.get(host, self);
    return wanted && (stored === undefined || printLease(stored) !== printLease(wanted))
      ? wanted
      : null;
  }

  get lease(): Lease | null {
    return this.#lease;
  }

  /** Returns the member through which another run of the agent keeps the lease from this one, or null. */
  rivalOf(
    { instance, isCertified, isResuming }: Omit<Hello, "rttMs">,
    nowMs: number,
  ): string | null {
    const { book, host, self, isMemberUp } = this.#options;
    const holder = this.#holder();
    if (holder === undefined || holder.instance === instance) return null;
    // An agent at the certified address takes priority, so that a copy cannot use the gap of its restart.
    if (isCertified && !holder.isCertified) return null;
    // The holder looked like a restart, but the earlier run still exists.
    if (isCertified && isResuming && instance < holder.instance) return null;
    const isLive = holder.isUp && isMemberUp(holder.member);
    const isReserved = holder.isCertified && !isCertified;
    const isHeld = isReserved
      ? isLive || nowMs - book.downMs(host) < RESERVED_MS
      : isLive && (holder.member !== self || this.#isConnected);
    return isHeld ? holder.member : null;
  }

  /** Handles a host's hello. An accepted connection replaces the current one. */
  open(hello: Hello, nowMs: number): Admission {
    const { instance, isCertified, rttMs } = hello;
    const { book, host, self } = this.#options;
    const holder = this.#holder();
    const member = this.rivalOf(hello, nowMs);
    if (member !== null) return { kind: "duplicate", member };
    if (holder?.member === self && holder.isUp && holder.instance === instance) {
      this.#lease = holder;
    } else {
      // This bounds the rows that a host can cause by moving between members.
      if (nowMs - Math.max(this.#openedMs, book.changedMs(host)) < EPOCH_MS)
        return { kind: "tooSoon" };
      const epoch = (holder?.epoch ?? 0) + 1;
      this.#lease = {
        member: self,
        epoch,
        instance,
        isCertified,
        isUp: true,
        rttMs: rounded(rttMs),
      };
      this.#openedMs = nowMs;
      this.#rtt = { leastMs: Infinity, samples: 0, samplesDue: FIRST_SAMPLES };
    }
    this.#isConnected = true;
    this.#silentTicks = 0;
    this.#ticksSincePong = 0;
    return { kind: "accepted" };
  }

  /** Records that a message has arrived from the host. */
  received(): void {
    this.#silentTicks = 0;
  }

  /** Records a round-trip time. The lease changes only if the minimum of many samples has moved far. */
  measured(rttMs: number): void {
    const rtt = this.#rtt;
    this.#ticksSincePong = 0;
    rtt.leastMs = Math.min(rtt.leastMs, rttMs);
    rtt.samples += 1;
    if (rtt.samples < rtt.samplesDue || this.#lease === null) return;
    const difference = Math.abs(rtt.leastMs - this.#lease.rttMs);
    if (difference > 1 && difference > this.#lease.rttMs / 4)
      this.#lease = { ...this.#lease, rttMs: rounded(rtt.leastMs) };
    this.#rtt = { leastMs: Infinity, samples: 0, samplesDue: LATER_SAMPLES };
  }

  /** Records the end of the connection. With `isFinal`, the host is declared down immediately. */
  closed({ isFinal }: { readonly isFinal: boolean }): void {
    this.#isConnected = false;
    if (isFinal && this.#lease !== null) this.#lease = { ...this.#lease, isUp: false };
  }

  /** Stops maintaining the lease, so that a deleted row is not written again. */
  forget(): void {
    this.#lease = null;
  }

  /** Compares the lease with the stored ones. Returns true if another member has taken over the host. */
  leasesChanged(): boolean {
    const { book, host, self } = this.#options;
    const holder = book.holders.get(host);
    const own = this.#lease;
    if (holder === undefined) {
      // An expiry's deletes are read one by one, so this member's former lease can briefly be the holder.
      if (!this.#isConnected) this.forget();
      return false;
    }
    if (holder.member !== self) {
      if (own === null || !outranks(holder, own)) return false;
      this.#lease = null;
      return true;
    }
    // The row is from before this member's restart, or a peer has returned it after a restore.
    if (own === null && holder.isUp) {
      this.#lease = holder;
      this.#silentTicks = 0;
    } else if (own !== null && holder.epoch > own.epoch)
      this.#lease = { ...own, epoch: holder.epoch };
    return false;
  }

  /** Returns true if the connection must be closed because the host is unresponsive. */
  tick(): boolean {
    this.#silentTicks += 1;
    this.#ticksSincePong += 1;
    if (this.#lease?.isUp === false && this.unwritten === null) this.#lease = null;
    if (this.#silentTicks >= DOWN_TICKS) this.closed({ isFinal: true });
    return (
      this.#isConnected && (this.#silentTicks >= CLOSE_TICKS || this.#ticksSincePong >= PONG_TICKS)
    );
  }

  #holder(): HeldLease | undefined {
    const { book, host } = this.#options;
    const known = [book.holders.get(host), this.#lease].filter(
      (one) => one !== undefined && one !== null,
    );
    return known.toSorted((one, other) => (outranks(one, other) ? -1 : 1))[0];
  }
}

function rounded(rttMs: number): number {
  return Math.round(rttMs * 10) / 10;
}

/** A pause of up to four seconds is tolerated, as it is for members. */
const CLOSE_TICKS = 6;
/** A host abandons a member after 3.5 s, which leaves it at least 4 s to get another member's lease here. */
const DOWN_TICKS = 9;
/** A pong can wait behind a long list. Without pongs, the member does not repair the host's rows. */
const PONG_TICKS = 60;
/** Time after which another address is accepted, because a host behind NAT can have several. */
const RESERVED_MS = 120_000;
const EPOCH_MS = 1_000;
/** The first sample is taken during a connection's setup, so it is corrected soon. */
const FIRST_SAMPLES = 3;
const LATER_SAMPLES = 300;
