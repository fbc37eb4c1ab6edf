/**
 * Measures for how long each host has been down, and decides which host this member expires next.
 *
 * Time is counted in ticks and never read from a row, so neither a wrong clock nor a suspended process can
 * expire a host. A member that has just started or reconnected copies the durations from its peers, because
 * otherwise a fleet whose members are replaced often would never reach a long expiry time.
 */

export interface WatchedHost {
  readonly name: string;
  /** Distinguishes a host from a successor with its name. */
  readonly actorId: string;
  readonly kind: string;
  readonly isUp: boolean;
  /** Time after which the host expires, or null if it never does. */
  readonly expiryMs: number | null;
}

export interface Absence extends WatchedHost {
  readonly downMs: number;
}

interface Observation {
  readonly hosts: readonly WatchedHost[];
  /** Whether this member is complete and not isolated. */
  readonly isReliable: boolean;
  /** This member's position in the order in which the live members expire hosts. */
  readonly rank: number;
}

interface Entry {
  host: WatchedHost;
  downMs: number;
  /** The part of `downMs` that this member has observed itself. */
  observedMs: number;
  hasBeenUp: boolean;
}

export class Absences {
  #entries = new Map<string, Entry>();
  #tickMs: number | null = null;
  #reliableMs: number | null = null;
  /** Time for which a host has been due without any member having expired one. */
  #waitedMs = 0;

  /** Time for which this member has been complete and not isolated, or null if it is not. */
  get reliableMs(): number | null {
    return this.#reliableMs;
  }

  /** Runs about every second. Returns the host to expire now, if there is one. */
  tick({ hosts, isReliable, rank }: Observation, nowMs: number): WatchedHost | null {
    const elapsedMs = Math.min(nowMs - (this.#tickMs ?? nowMs), TICK_MAX_MS);
    this.#tickMs = nowMs;
    // The hosts may have been up while this member could not see them.
    if (isReliable && this.#reliableMs === null) this.#entries.clear();
    this.#reliableMs = isReliable ? (this.#reliableMs ?? -elapsedMs) + elapsedMs : null;
    const before = this.#entries;
    this.#entries = new Map(
      hosts.map((host) => [keyOf(host), advance(before.get(keyOf(host)), host, elapsedMs)]),
    );
    const hasExpired = before
      .values()
      .some(({ host }) => host.expiryMs !== null && !this.#entries.has(keyOf(host)));
    const due = isReliable ? this.#entries.values().find(isDue) : undefined;
    this.#waitedMs = due === undefined || hasExpired ? 0 : this.#waitedMs + elapsedMs;
    return due !== undefined && this.#waitedMs >= rank * TURN_MS ? due.host : null;
  }

  /** Returns the hosts that have been down for at least `minMs`. */
  list(minMs: number): Absence[] {
    return this.#entries
      .values()
      .filter(({ host, downMs }) => !host.isUp && downMs >= minMs)
      .map(({ host, downMs }) => ({ ...host, downMs }))
      .toArray();
  }

  /** Copies a peer's durations, except for the hosts that this member has seen up. */
  adopt(downMsByActor: ReadonlyMap<string, number>): void {
    for (const entry of this.#entries.values()) {
      if (entry.hasBeenUp) continue;
      entry.downMs = Math.max(entry.downMs, downMsByActor.get(entry.host.actorId) ?? 0);
    }
  }
}

/** A renamed host has two rows with one actor ID. */
function keyOf({ name, actorId }: WatchedHost): string {
  return `${actorId} ${name}`;
}

function advance(entry: Entry | undefined, host: WatchedHost, elapsedMs: number): Entry {
  if (entry === undefined || host.isUp || entry.host.isUp)
    return { host, downMs: 0, observedMs: 0, hasBeenUp: host.isUp || entry !== undefined };
  const { downMs, observedMs } = entry;
  return { ...entry, host, downMs: downMs + elapsedMs, observedMs: observedMs + elapsedMs };
}

function isDue({ host: { isUp, expiryMs }, downMs, observedMs }: Entry): boolean {
  if (isUp || expiryMs === null) return false;
  return downMs >= expiryMs && observedMs >= Math.min(expiryMs, OBSERVED_MS);
}

/** A longer pause between two ticks means that the process was suspended. */
const TICK_MAX_MS = 2_000;
/** Time that a member leaves each member of a lower rank, so that normally only one of them writes. */
export const TURN_MS = 5_000;
/** Time in which a member that has just connected learns of every live member. */
export const OBSERVED_MS = 60_000;
