/**
 * Measures round-trip times from SWIM's pings and their acks.
 *
 * QUIC's estimate is an average, and quiche's is too high on a connection that sends little. If the
 * handshake was slow, it may never come close to the real value. Edges compare it with the exact
 * connect times of the hosts that they already use, and would keep preferring a more distant host.
 */
import type { Address } from "../../types.ts";
import type { SwimMessage } from "./packet.ts";

export class PingTimes {
  /** Oldest first. Entries outlive their acks, because an ack can be repeated. */
  readonly #sentMsByPing = new Map<string, number>();

  /** Records a message that is sent to `target`, if it is a ping. */
  sent(target: Address, message: SwimMessage, nowMs: number): void {
    if (message.kind !== "ping") return;
    for (const [ping, sentMs] of this.#sentMsByPing) {
      if (nowMs - sentMs < RETENTION_MS) break;
      this.#sentMsByPing.delete(ping);
    }
    // The ack of a repeated ping may belong to the first one, so the first time is retained.
    const ping = `${target}/${message.probe}`;
    if (this.#sentMsByPing.has(ping) || this.#sentMsByPing.size >= PINGS_MAX) return;
    this.#sentMsByPing.set(ping, nowMs);
  }

  /**
   * Returns the RTT in whole milliseconds if `message` is an ack that arrived clearly sooner than
   * `knownRttMs` predicts. Otherwise returns null.
   */
  received(
    source: Address,
    message: SwimMessage,
    { nowMs, knownRttMs }: { readonly nowMs: number; readonly knownRttMs: number },
  ): number | null {
    if (message.kind !== "ack") return null;
    const sentMs = this.#sentMsByPing.get(`${source}/${message.probe}`);
    if (sentMs === undefined) return null;
    const rttMs = Math.floor(nowMs - sentMs);
    return rttMs < knownRttMs * CLEARLY_LESS ? rttMs : null;
  }
}

/** Far longer than a ping is repeated or a packet is in flight. */
const RETENTION_MS = 30_000;
/** A replica sends a few pings per second. */
const PINGS_MAX = 1_024;
/** Routing treats RTTs within 10% as tied, so a smaller improvement would change nothing. */
const CLEARLY_LESS = 0.9;
