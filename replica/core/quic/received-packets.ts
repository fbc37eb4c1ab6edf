/**
 * Tracks the received packets of one packet number space and decides when to acknowledge them (RFC
 * 9000, section 13.2).
 *
 * Packet numbers are stored as a bounded list of descending ranges. Numbers below the lowest
 * dropped range are treated as received, so no packet is processed twice. Ranges are also dropped
 * once the peer has acknowledged an ACK frame that listed them.
 *
 * An ACK is due immediately during the handshake, for every second ack-eliciting packet, and for an
 * out-of-order packet. Otherwise it is sent within the advertised `max_ack_delay`. One packet per
 * second is also acknowledged immediately. A peer's minimum RTT does not discount the ACK delay, so
 * without an undelayed sample it would consider us 20 ms away.
 */

/** Controls how long acknowledgements may be delayed. */
export interface AckPolicy {
  /** Maximum delay for the ACK of a single packet, in ms. 0 disables delayed ACKs. */
  readonly delayMs: number;
  /** Number of unacknowledged ack-eliciting packets that triggers an immediate ACK. */
  readonly packetsMax: number;
}

/** The received packets of one packet number space. */
export class ReceivedPackets {
  /** When an ACK must be sent, or `Infinity` if none is pending. */
  ackDueMs = Number.POSITIVE_INFINITY;
  /** Received packet numbers as flat (smallest, largest) pairs, highest range first. Not a copy. */
  readonly ranges: number[] = [];
  readonly #policy: AckPolicy;
  /** Packet numbers below this are treated as received. */
  #floor = 0;
  #largestAtMs = 0;
  /** Number of ack-eliciting packets received since the last ACK. */
  #owed = 0;
  /** Time of the last once-per-second immediate ACK. */
  #promptMs = Number.NEGATIVE_INFINITY;

  constructor(policy: AckPolicy) {
    this.#policy = policy;
  }

  /** The largest packet number received, or -1 if there is none. */
  get largest(): number {
    return this.ranges[1] ?? this.#floor - 1;
  }

  /**
   * Returns whether a packet number was already received, or is old enough to be treated as such.
   */
  has(number: number): boolean {
    if (number < this.#floor) return true;
    for (let at = 0; at < this.ranges.length; at += 2) {
      if (number > (this.ranges[at + 1] ?? 0)) return false;
      if (number >= (this.ranges[at] ?? 0)) return true;
    }
    return false;
  }

  /** Records a new packet number. The caller must first check that `has` returns false. */
  add(number: number, packet: { isAckEliciting: boolean; nowMs: number }): void {
    const isNext = this.ranges.length > 0 && number === this.largest + 1;
    const isInOrder = isNext || (this.ranges.length === 0 && number === this.#floor);
    if (number > this.largest) this.#largestAtMs = packet.nowMs;
    if (isNext) this.ranges[1] = number;
    else this.#insert(number);
    if (!packet.isAckEliciting) return;
    this.#owed += 1;
    const isPrompt = packet.nowMs - this.#promptMs >= PROMPT_PERIOD_MS;
    if (isPrompt) this.#promptMs = packet.nowMs;
    const isDue = isPrompt || !isInOrder || this.#owed >= this.#policy.packetsMax;
    const dueMs = isDue ? packet.nowMs : packet.nowMs + this.#policy.delayMs;
    this.ackDueMs = Math.min(this.ackDueMs, dueMs);
  }

  /** Handles IMMEDIATE_ACK by making a pending ACK due now. */
  onImmediateAck(nowMs: number): void {
    if (this.#owed > 0) this.ackDueMs = Math.min(this.ackDueMs, nowMs);
  }

  /** Whether any ack-eliciting packet has not been acknowledged yet. */
  get owesAck(): boolean {
    return this.#owed > 0;
  }

  /** Returns the ACK delay to report: the ms since the largest packet number arrived. */
  delayMs(nowMs: number): number {
    return Math.max(0, nowMs - this.#largestAtMs);
  }

  /** Records that an ACK for all ranges was sent. */
  acknowledged(): void {
    this.#owed = 0;
    this.ackDueMs = Number.POSITIVE_INFINITY;
  }

  /**
   * Drops ranges up to `largest`, after the peer has acknowledged an ACK frame that listed them.
   */
  forget(largest: number): void {
    let keep = this.ranges.length;
    while (keep > 2 && (this.ranges[keep - 1] ?? 0) <= largest) keep -= 2;
    this.#truncate(keep);
  }

  #insert(number: number): void {
    const { ranges } = this;
    let at = 0;
    while (at < ranges.length && (ranges[at] ?? 0) > number + 1) at += 2;
    // `at` is the first range that is adjacent to the number from above, or lies below it.
    const touchesAbove = at < ranges.length && ranges[at] === number + 1;
    const below = touchesAbove ? at + 2 : at;
    const touchesBelow = below < ranges.length && ranges[below + 1] === number - 1;
    if (touchesAbove && touchesBelow) {
      ranges[at] = ranges[below] ?? 0;
      ranges.splice(below, 2);
    } else if (touchesAbove) ranges[at] = number;
    else if (touchesBelow) ranges[below + 1] = number;
    else ranges.splice(at, 0, number, number);
    if (ranges.length > RANGES_MAX * 2) this.#truncate(RANGES_MAX * 2);
  }

  #truncate(length: number): void {
    if (length >= this.ranges.length) return;
    this.#floor = (this.ranges[length + 1] ?? 0) + 1;
    this.ranges.length = length;
  }
}

/** Interval between immediate ACKs. Corrosion samples round-trip times once per second. */
const PROMPT_PERIOD_MS = 1_000;
/**
 * Maximum stored ranges. More than heavy loss creates in one RTT, and about half a packet as an
 * ACK.
 */
const RANGES_MAX = 64;
