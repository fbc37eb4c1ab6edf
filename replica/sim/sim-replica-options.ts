/** Options and observer callbacks of a simulated replica. */
import type { Prng } from "#base/prng.ts";
import type { BrakeConfig } from "../core/brake/brake.ts";
import type { BroadcastConfig } from "../core/broadcast/types.ts";
import type { CollectionEvent } from "../core/collection/collection-types.ts";
import type { SwimConfig } from "../core/swim/config.ts";
import type { SwimEvent } from "../core/swim/events.ts";
import type { SwimPacket } from "../core/swim/packet.ts";
import type { SyncClientEvent } from "../core/sync/client-types.ts";
import type { SessionMessage } from "../core/sync/messages.ts";
import type { ActorId, Address, ApplyOutcome, LocalCommit } from "../types.ts";
import type { EventQueue } from "./event-queue.ts";
import type { FrameDecoder } from "./sim-codec.ts";
import type { SimNetwork } from "./sim-network.ts";
import type { Trace } from "./trace.ts";

/** A replica's identity and its simulated environment. */
export interface SimReplicaOptions {
  readonly actorId: ActorId;
  readonly address: Address;
  readonly bootstrap: readonly Address[];
  readonly queue: EventQueue;
  readonly network: SimNetwork<SwimPacket, SessionMessage>;
  readonly trace: Trace;
  readonly prng: Prng;
  /**
   * A separate random generator for the change stream reader, so that the reader does not affect
   * the run.
   */
  readonly readerPrng: Prng;
  readonly traits: SimReplicaTraits;
  /** Shared by all replicas of a simulation. */
  readonly frames: FrameDecoder;
  /** How far this replica's wall clock is ahead of the simulation's. */
  readonly skewMs: number;
  readonly observer: SimReplicaObserver;
}

/** Behaviour and timing of a replica. */
export interface SimReplicaTraits {
  /** Timing of SWIM, sync and the transport. Default: `lan`, which keeps runs short. */
  readonly preset?: "lan" | "wan";
  /** Overrides of the preset's SWIM settings. */
  readonly swim?: Partial<SwimConfig>;
  /** Maximum virtual duration of one store operation. */
  readonly storeMs: number;
  /** Additional virtual time for each changeset that is applied or read. */
  readonly changesetMs: number;
  /** Overrides `changesetMs` for reads. */
  readonly readMs?: number;
  /** If true, changes wait for a batch during a steady stream, as in production. */
  readonly batchesChanges?: boolean;
  /** Maximum number of versions in one sync request. */
  readonly pieceVersions: number;
  /**
   * A sync client stops requesting while more than this many column changes are waiting for the
   * store.
   */
  readonly pendingChangesMax: number;
  /** If true, messages are encoded and decoded in transit. */
  readonly isEncoding: boolean;
  /** Chunk size of local transactions. */
  readonly chunkBytes: number;
  /** Overrides of the broadcast defaults. */
  readonly broadcast: Partial<Pick<BroadcastConfig, "method" | "budgetBytesPerSecond">>;
  /** The write rate limit for each origin. */
  readonly brake: BrakeConfig;
}

/** Callbacks for a replica's store, membership and sync events. */
export interface SimReplicaObserver {
  readonly onCommit: (commit: LocalCommit) => void;
  readonly onApplied: (outcomes: readonly ApplyOutcome[]) => void;
  /** Recovery has finished, and local versions continue after `head`. */
  readonly onSettled: (head: number) => void;
  /** The replica has a new actor ID, and has republished the changes that it made as `former`. */
  readonly onRenewed: (former: ActorId, commit: LocalCommit | null) => void;
  readonly onSwimEvent?: (event: SwimEvent) => void;
  readonly onCollectionEvent?: (event: CollectionEvent) => void;
  readonly onSyncEvent?: (event: SyncClientEvent) => void;
}
