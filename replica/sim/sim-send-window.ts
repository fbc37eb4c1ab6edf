/**
 * Models how a QUIC connection behaves during and after an outage. Unacknowledged packets fill its
 * congestion window. From then on it sends only probes, at doubling intervals, and it stays blocked until
 * the first probe after the healing is acknowledged.
 */

/** State of the path at one moment. */
export interface PathState {
  readonly nowMs: number;
  /** Whether packets or their acknowledgements are dropped. */
  readonly isPartitioned: boolean;
  /** When the network last changed. */
  readonly changedMs: number;
}

export class SendWindow {
  #unansweredSinceMs = Number.POSITIVE_INFINITY;
  #unansweredPackets = 0;

  /** Sends a packet. Returns false if the window is full. */
  send(path: PathState): boolean {
    this.#probe(path);
    if (this.#unansweredPackets >= WINDOW_PACKETS) return false;
    if (!path.isPartitioned) {
      this.#acknowledge();
    } else {
      this.#unansweredSinceMs = Math.min(this.#unansweredSinceMs, path.nowMs);
      this.#unansweredPackets += 1;
    }
    return true;
  }

  /** Returns the time since the oldest unacknowledged packet was sent, or 0 if there is none. */
  unansweredMs(path: PathState): number {
    this.#probe(path);
    return Math.max(0, path.nowMs - this.#unansweredSinceMs);
  }

  #probe({ nowMs, isPartitioned, changedMs }: PathState): void {
    if (isPartitioned || this.#unansweredPackets === 0) return;
    let waitedMs = PROBE_TIMEOUT_MS;
    while (this.#unansweredSinceMs + waitedMs < changedMs)
      waitedMs = 2 * waitedMs + PROBE_TIMEOUT_MS;
    if (this.#unansweredSinceMs + waitedMs <= nowMs) this.#acknowledge();
  }

  #acknowledge(): void {
    this.#unansweredSinceMs = Number.POSITIVE_INFINITY;
    this.#unansweredPackets = 0;
  }
}

/** After earlier loss, the window holds about this many gossip packets. */
const WINDOW_PACKETS = 8;
const PROBE_TIMEOUT_MS = 300;
