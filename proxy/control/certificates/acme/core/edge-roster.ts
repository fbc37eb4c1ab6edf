/**
 * Tracks which live edges run ACME. Membership alone is not enough, because an edge may run an
 * older version or have no `[acme]` section. Each edge therefore pings the others, and counts those
 * from which it receives any ACME message.
 */

interface Peer {
  isPresent: boolean;
  /** Number of pings since the last message from the peer. */
  unanswered: number;
  pingAtMs: number;
}

export class EdgeRoster {
  readonly #peers = new Map<string, Peer>();

  /** Returns the other edges that run ACME. */
  present(): string[] {
    return [...this.#peers].flatMap(([id, { isPresent }]) => (isPresent ? id : []));
  }

  received(sender: string, nowMs: number): void {
    const periodMs = Math.max(PERIOD_MS, this.#peers.size * PERIOD_PER_PEER_MS);
    this.#peers.set(sender, { isPresent: true, unanswered: 0, pingAtMs: nowMs + periodMs });
  }

  /** Updates the list of live edges, and returns those to ping. */
  poll(liveEdges: readonly string[], nowMs: number): string[] {
    const live = new Set(liveEdges);
    for (const id of this.#peers.keys()) if (!live.has(id)) this.#peers.delete(id);
    const due: string[] = [];
    for (const id of live) {
      const peer = this.#peers.get(id) ?? { isPresent: false, unanswered: 0, pingAtMs: nowMs };
      this.#peers.set(id, peer);
      if (nowMs < peer.pingAtMs || due.length === PINGS_PER_POLL_MAX) continue;
      const isAbsent = peer.unanswered >= UNANSWERED_MAX;
      if (isAbsent) peer.isPresent = false;
      peer.unanswered += 1;
      peer.pingAtMs = nowMs + (isAbsent ? PERIOD_MS : RETRY_MS);
      due.push(id);
    }
    return due;
  }
}

const PERIOD_MS = 30_000;
/** Limits the pings to 20 per second in a large cluster. */
const PERIOD_PER_PEER_MS = 50;
const RETRY_MS = 1_000;
const UNANSWERED_MAX = 5;
const PINGS_PER_POLL_MAX = 200;
