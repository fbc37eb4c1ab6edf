/** Monotonic counters of the SWIM state machine, for metrics and tests. */

/** The reason why a received packet was rejected. */
export type PacketRefusal =
  /** The packet exceeds the receive limit. */
  | "tooLarge"
  /** The source is this replica or the nil ID. */
  | "badSource"
  /** The packet is addressed to another identity, often one of our previous ones. */
  | "notForUs"
  /** The source identity is marked down, or is older than the known one. */
  | "fromDown"
  /** This replica has left the cluster. */
  | "afterLeaving";

/** SWIM counters since startup. */
export interface SwimStats {
  packetsReceived: number;
  packetsSent: number;
  packetsRefused: Record<PacketRefusal, number>;
  /**
   * Probes that were acknowledged directly. The next two counters cover indirect acks and failures.
   * A failure starts a suspicion.
   */
  probesAcked: number;
  probesAckedIndirectly: number;
  probesFailed: number;
  /** Suspicions about this replica that it refuted with a higher incarnation. */
  refutations: number;
  /** Number of times that this replica took a new identity. */
  renewals: number;
  /** Number of local stalls that were detected and not counted against any member. */
  oversleeps: number;
  /** Bootstrap entries that were not valid addresses. */
  badAddresses: number;
}

export function createSwimStats(): SwimStats {
  return {
    packetsReceived: 0,
    packetsSent: 0,
    packetsRefused: { tooLarge: 0, badSource: 0, notForUs: 0, fromDown: 0, afterLeaving: 0 },
    probesAcked: 0,
    probesAckedIndirectly: 0,
    probesFailed: 0,
    refutations: 0,
    renewals: 0,
    oversleeps: 0,
    badAddresses: 0,
  };
}
