/** Configuration and statistics of the Plumtree state machine. */

/** Settings of the `plumtree` broadcast method. See `PLUMTREE_DEFAULTS`. */
export interface PlumtreeConfig {
  /**
   * How eager peers, which are sent full messages, are chosen (see `overlay.ts`). `bands` picks a
   * random mix of near, mid-range and far peers, as Corrosion does. `elders` orders nearby peers by
   * actor ID, so that the replicas at a site agree on a tree without coordinating.
   */
  readonly overlay: "bands" | "elders";
  /**
   * Whether the two neighbours in actor ID order are always eager peers (sent full messages), or
   * are permanently kept at least as lazy peers (sent only message IDs).
   */
  readonly lockedNeighbours: "eager" | "lazy";
  /**
   * Maximum number of elders, the fully interconnected replicas, per site. Used by the `elders`
   * overlay.
   */
  readonly eldersMax: number;
  /**
   * Average number of children per replica in a full level of a site's tree. Used by the `elders`
   * overlay.
   */
  readonly childrenMax: number;
  /** Average number of links from one site to each other site. Used by the `elders` overlay. */
  readonly farLinksPerPlace: number;
  /** Maximum number of links from one replica to other sites. Used by the `elders` overlay. */
  readonly farLinksMax: number;
  /**
   * Whether the first peer to deliver a message becomes an eager peer, which is sent full messages.
   */
  readonly adoptsSenders: boolean;
  /**
   * Number of duplicates of a message above which the latest sender is pruned (asked to send only
   * message IDs).
   */
  readonly pruneThreshold: number;
  /**
   * Tolerated number of duplicates per message and replica, below which no peer is pruned. With 0,
   * a peer that exceeds `pruneThreshold` is always pruned, as in Corrosion.
   */
  readonly duplicatesPerReplica: number;
  /** Minimum number of messages received from a peer before it is considered for pruning. */
  readonly sampleMin: number;
  /**
   * Minimum interval between two Prune messages (requests to send only message IDs) to the same
   * peer.
   */
  readonly pruneThrottleMs: number;
  /** Time after a Graft (a request for full messages) during which that peer is not pruned. */
  readonly graftGraceMs: number;
  /**
   * Delay between the announcement of a missing message and the first request for it (Graft).
   * Retries wait half as long.
   */
  readonly graftAfterMs: number;
  /** Maximum number of announcers from which a missing message is requested. */
  readonly graftTriesMax: number;
  /** Time that non-urgent frames to a busy peer wait in order to share a stream. */
  readonly coalesceMs: number;
  /** Time for which announcements are collected before they are sent together. */
  readonly lazyTickMs: number;
  /**
   * Number of hops that an announced path must save for its link to be added to the tree (grafted).
   * 0 disables this optimization.
   */
  readonly optimizationThreshold: number;
  /** Interval at which peers are chosen again. */
  readonly maintenanceMs: number;
  /** Maximum number of messages cached for responding to requests for missing messages (Grafts). */
  readonly cacheMax: number;
  /** Maximum total size of the cached messages. */
  readonly cacheBytesMax: number;
}

/** Plumtree's counters and gauges, in addition to those common to all broadcast methods. */
export interface PlumtreeStats {
  readonly eagerPeers: number;
  readonly lazyPeers: number;
  readonly knownPeers: number;
  readonly cacheEntries: number;
  /** Changesets remembered as already received. */
  readonly seenEntries: number;
  /** Announcements waiting for the next tick. */
  readonly lazyQueued: number;
  readonly missing: number;
  /** Missing messages that no announcer delivered. */
  readonly givenUp: number;
  readonly gossipReceived: number;
  readonly iHavesReceived: number;
  /**
   * Number of times that a peer became eager (a receiver of full messages) in response to a
   * message. `demotions` counts the reverse.
   */
  readonly promotions: number;
  readonly demotions: number;
  readonly gossipSent: number;
  readonly iHavesSent: number;
  readonly graftsSent: number;
  readonly prunesSent: number;
  readonly graftsReceived: number;
  readonly prunesReceived: number;
  readonly pruneSuppressed: number;
  readonly payloadNotCached: number;
  /** Messages received from replicas that are not members. */
  readonly fromNonMembers: number;
  readonly rebalances: number;
}

/** The settings that reproduce Corrosion's behaviour. See docs/internals/wire-protocol.md. */
export const PLUMTREE_CORROSION: PlumtreeConfig = {
  overlay: "bands",
  lockedNeighbours: "eager",
  eldersMax: 0,
  childrenMax: 0,
  farLinksPerPlace: 0,
  farLinksMax: 0,
  adoptsSenders: false,
  pruneThreshold: 5,
  duplicatesPerReplica: 0,
  sampleMin: 0,
  pruneThrottleMs: 1000,
  graftGraceMs: 180_000,
  graftAfterMs: 150,
  graftTriesMax: 2,
  coalesceMs: 0,
  lazyTickMs: 150,
  optimizationThreshold: 0,
  maintenanceMs: 60_000,
  cacheMax: 20_000,
  cacheBytesMax: 64 * 1024 * 1024,
};

/** Patina's defaults, which use the same messages as Corrosion but choose peers differently. */
export const PLUMTREE_DEFAULTS: PlumtreeConfig = {
  ...PLUMTREE_CORROSION,
  overlay: "elders",
  lockedNeighbours: "lazy",
  eldersMax: 8,
  childrenMax: 16,
  farLinksPerPlace: 3,
  farLinksMax: 16,
  adoptsSenders: true,
  pruneThreshold: 1,
  duplicatesPerReplica: 1,
  // Shorter than with the gossip method, because the delay applies at every hop and paths are
  // longer.
  coalesceMs: 3,
  sampleMin: 32,
  // A peer is pruned only after it was redundant for many messages, so a short grace period does
  // not cause flapping.
  graftGraceMs: 5000,
  graftTriesMax: 4,
};
