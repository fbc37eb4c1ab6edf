/**
 * Decides when to acknowledge a peer's packets: immediately after two full packets' worth of data,
 * and otherwise after a short delay.
 *
 * RFC 9000, section 13.2.1, allows a delay of up to the advertised `MAX_ACK_DELAY_MS`. The delay
 * lets all replicas on a host apply and forward a change first, and lets several packets share one
 * ACK. In return, the peer detects loss later. When one connection's ACK is due, the transport
 * sends all pending ACKs, because waking up costs more than sending.
 *
 * quiche adds an ACK to whatever it sends next, so delaying an ACK means not sending at all.
 */

export class DelayedAck {
  /** When the ACK is due, or `Infinity` if none is pending. */
  dueMs = Number.POSITIVE_INFINITY;
  #bytes = 0;

  /** Whether an ACK is pending. */
  get isPending(): boolean {
    return this.#bytes > 0;
  }

  /** Records a received packet. */
  received(bytes: number, nowMs: number): void {
    if (this.#bytes === 0) this.dueMs = nowMs + WAIT_MS;
    this.#bytes += bytes;
    if (this.#bytes >= BYTES_MAX) this.dueMs = nowMs;
  }

  /** Clears the pending ACK after quiche's packets have been sent. */
  settled(): void {
    this.#bytes = 0;
    this.dueMs = Number.POSITIVE_INFINITY;
  }

  /** Returns whether an ACK is pending but not yet due. */
  mayWait(nowMs: number): boolean {
    return this.isPending && nowMs < this.dueMs;
  }

  /** Makes a pending ACK due now, so that it is sent together with those of other connections. */
  makeDue(nowMs: number): void {
    if (this.isPending) this.dueMs = Math.min(this.dueMs, nowMs);
  }
}

/**
 * The `max_ack_delay` that we advertise. A peer waits this much longer before it considers the last
 * packet of a burst lost. The default in RFC 9000 is 25 ms.
 */
export const MAX_ACK_DELAY_MS = 75;

/**
 * The actual delay. It exceeds the batch window, so that two batches share an ACK, and leaves a margin
 * for event loop lag.
 */
const WAIT_MS = 58;
/** Acknowledge after two full-size packets (RFC 9000, section 13.2.2). */
const BYTES_MAX = 2 * 1_200;
