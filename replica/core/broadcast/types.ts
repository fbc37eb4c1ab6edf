/** Inputs, outputs, configuration and statistics of the broadcast state machines. */
import type { StateMachine } from "#base/state-machine.ts";
import type { ActorId, Address, Changeset } from "../../types.ts";
import type { PlumtreeMessage } from "../wire/types.ts";
import { PLUMTREE_DEFAULTS, type PlumtreeConfig, type PlumtreeStats } from "./plumtree-types.ts";

/**
 * A broadcast state machine: `Broadcast` for the `gossip` method, or `Plumtree` for the `plumtree`
 * method.
 */
export interface Broadcaster extends StateMachine<BroadcastInput, BroadcastOutput> {
  /**
   * Whether this changeset was already received by broadcast, so that it can be dropped as a
   * duplicate.
   */
  hasSeen(changeset: Changeset): boolean;
  /** Forgets a changeset that could not be applied, so that its next copy is treated as new. */
  forget(changeset: Changeset): void;
  readonly stats: BroadcastStats;
  /**
   * The current eager peers (sent full messages) and lazy peers (sent only message IDs), or null if
   * the broadcast method has no such links.
   */
  readonly links: { readonly eager: readonly ActorId[]; readonly lazy: readonly ActorId[] } | null;
}

/** Another replica to which changes may be sent. */
export interface BroadcastMember {
  readonly actorId: ActorId;
  readonly address: Address;
  readonly clusterId: number;
  /** RTT band, where 0 is nearest. Null if not measured yet. */
  readonly ring: number | null;
  /** Minimum measured RTT. Absent or null if not measured yet. */
  readonly rttMs?: number | null;
}

/** A decoded changeset, with the encoded form in which it was received. */
export interface BroadcastArrival {
  readonly changeset: Changeset;
  /**
   * The original plain broadcast frame, which can be relayed unchanged. Null if the changeset
   * arrived in another kind of message.
   */
  readonly payload: Uint8Array | null;
  /**
   * The encoded `BroadcastV1`, plain or compressed. If absent or null, the changeset is encoded
   * again.
   */
  readonly body?: Uint8Array | null;
  /** The last hop, if the changeset arrived in a Plumtree Gossip message. */
  readonly gossip?: GossipOrigin | null;
}

export type BroadcastInput =
  /**
   * Local transactions have committed. All chunks of a version arrive in one input. `bodies`
   * contains each changeset's `BroadcastV1` if it is already encoded (compressed). Empty changesets
   * represent versions that were superseded while the write rate limit delayed them.
   */
  | {
      readonly kind: "committed";
      readonly changesets: readonly Changeset[];
      readonly bodies?: EncodedBodies;
      /** True for a batch from a steady stream, which must not wait again to share a stream. */
      readonly isBatch?: boolean;
    }
  /**
   * A changeset of this cluster was received by broadcast. `isNew` is true if it was not yet
   * recorded as received.
   */
  | (BroadcastArrival & { readonly kind: "received"; readonly isNew: boolean })
  /** A Plumtree control message of this cluster was received. The `gossip` method ignores it. */
  | { readonly kind: "plumtree"; readonly message: PlumtreeControl }
  /** This replica is about to stop. */
  | { readonly kind: "leave" }
  /** The current list of active members. This replica and members of other clusters are ignored. */
  | { readonly kind: "members"; readonly members: readonly BroadcastMember[] }
  /** The replica at `address` has restarted, and may have lost what it was recently sent. */
  | { readonly kind: "peerRenewed"; readonly address: Address }
  /** The result of a `send` output. The driver must report exactly one result per send. */
  | { readonly kind: "sent"; readonly id: number; readonly ok: boolean }
  | { readonly kind: "tick" };

/** The encoded `BroadcastV1` of each changeset, or null for a changeset that is not encoded yet. */
export type EncodedBodies = readonly (Uint8Array | null)[];

/** The last hop of a Gossip message. */
export interface GossipOrigin {
  readonly sender: ActorId;
  readonly round: number;
}

/** A Plumtree message that carries no changeset: IHave, Graft or Prune. */
export type PlumtreeControl = Exclude<PlumtreeMessage, { kind: "gossip" }>;

/** An effect of a broadcast state machine. Effects must be performed in order. */
export type BroadcastOutput =
  /**
   * Send these `UniPayload` frames, which have no length prefix yet, on one unidirectional stream
   * ending with FIN. Report the result with a `sent` input. `drain` returns urgent sends first.
   */
  | {
      readonly kind: "send";
      readonly id: number;
      readonly target: Address;
      readonly frames: readonly Uint8Array[];
      readonly isUrgent: boolean;
    }
  /** Reports changesets that were dropped for some or all peers. Sync will deliver them. */
  | { readonly kind: "drop"; readonly reason: BroadcastDropReason; readonly count: number };

/**
 * Why a changeset was dropped: the total backlog was full (`backlog-full`), one peer's queue was
 * full (`lane-full`), or the peer is no longer a member (`peer-gone`).
 */
export type BroadcastDropReason = "backlog-full" | "lane-full" | "peer-gone";

/** Broadcast settings. See `BROADCAST_DEFAULTS`. */
export interface BroadcastConfig {
  /** The broadcast method, from `gossip.broadcast.method` in the config. */
  readonly method: "gossip" | "plumtree";
  readonly plumtree: PlumtreeConfig;
  readonly actorId: ActorId;
  readonly clusterId: number;
  /**
   * Columns whose updates are urgent because they can take a machine out of service, by table. Row
   * deletions are urgent in every table.
   */
  readonly urgentColumns: Readonly<Record<string, readonly string[]>>;
  /** Maximum number of other members for which local changes are sent directly to all of them. */
  readonly smallClusterMembers: number;
  /** Maximum time that a change waits in order to share a stream with others. */
  readonly coalesceMs: number;
  /** Payload bytes at which a stream is sent without further waiting. */
  readonly flushBytes: number;
  /**
   * Byte budget per second across all peers, which is also the burst size. Urgent changes may
   * borrow one more second.
   */
  readonly budgetBytesPerSecond: number;
  /**
   * Maximum number of queued or in-flight changesets. Above it, the most-sent are dropped first,
   * then the oldest local ones.
   */
  readonly backlogEntriesMax: number;
  /** Maximum total payload size of the queued and in-flight changesets. */
  readonly backlogBytesMax: number;
  /**
   * Maximum payload bytes queued for one peer. Urgent changesets are subject only to the backlog
   * limits.
   */
  readonly laneBytesMax: number;
  /** Maximum number of streams in flight across all peers. */
  readonly inFlightMax: number;
  /** Maximum number of streams in flight to one peer. Urgent streams may exceed it. */
  readonly laneInFlightMax: number;
  /** Maximum age of the broadcasts that are resent to a restarted peer. */
  readonly replayMs: number;
  /** Maximum payload bytes retained for resending to restarted peers. */
  readonly replayBytesMax: number;
  /** Maximum number of received changesets that are remembered to detect duplicates. */
  readonly seenMax: number;
}

/** Broadcast counters since startup, and the current queue sizes. */
export interface BroadcastStats {
  readonly transmissions: number;
  readonly transmissionsFailed: number;
  readonly framesSent: number;
  readonly bytesSent: number;
  readonly urgentFramesSent: number;
  /** Received changesets that were relayed. */
  readonly relayed: number;
  /** Received changesets that had been seen before or were written by this replica. */
  readonly duplicates: number;
  /** Frames resent to restarted peers. */
  readonly replayed: number;
  /** Number of times that the byte budget delayed a send. */
  readonly rateLimited: number;
  readonly dropped: number;
  readonly backlogEntries: number;
  readonly backlogBytes: number;
  readonly inFlight: number;
  /** Present only with the `plumtree` method. */
  readonly plumtree?: PlumtreeStats;
}

/**
 * Patina's default broadcast settings. They match Corrosion's values where it has an equivalent.
 */
export const BROADCAST_DEFAULTS: Omit<BroadcastConfig, "actorId" | "clusterId"> = {
  method: "gossip",
  plumtree: PLUMTREE_DEFAULTS,
  urgentColumns: { machines: ["state"], checks: ["status"] },
  // Sending 64 streams of 1 KB takes about 1 ms of uplink time. In larger clusters, trees are more
  // efficient.
  smallClusterMembers: 64,
  coalesceMs: 10,
  flushBytes: 64 * 1024,
  budgetBytesPerSecond: 10 * 1024 * 1024,
  backlogEntriesMax: 20_000,
  // An upper bound that fits one transaction with a few hundred thousand column changes.
  backlogBytesMax: 64 * 1024 * 1024,
  laneBytesMax: 32 * 1024 * 1024,
  inFlightMax: 500,
  // With a 100 ms RTT, 16 streams of 64 KiB are enough to use the whole byte budget.
  laneInFlightMax: 16,
  replayMs: 5000,
  replayBytesMax: 8 * 1024 * 1024,
  seenMax: 40_000,
};
