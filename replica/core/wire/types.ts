/**
 * Types of the messages that replicas exchange on QUIC streams. See
 * docs/internals/wire-protocol.md.
 */
import type { Result } from "#base/result.ts";
import type {
  ActorId,
  Changeset,
  FullChangeset,
  SeqRange,
  SyncNeed,
  VersionRange,
} from "../../types.ts";
import type { CollectionMessage, CollectionStamp } from "../collection/messages.ts";

/**
 * Why decoding failed, such as `truncated`, `unknown-tag` or `number-too-large`. The values are
 * stable and few, so they can be used as a metric label.
 */
type DecodeReason = string;

/**
 * Result of a decoder. Malformed input is returned as a failure to be counted, and never throws.
 */
export type Decoded<Value> = Result<Value, DecodeReason>;

/**
 * The contents of one frame on a unidirectional stream. `changesets` has one element, except that a
 * legacy EmptySet yields one `empty` changeset per range.
 */
export type UniPayload =
  | {
      readonly kind: "change";
      readonly changesets: readonly Changeset[];
      readonly clusterId: number;
    }
  /** A zstd-compressed change. Decompress it, then call `decodeChange`. */
  | {
      readonly kind: "compressedChange";
      readonly compressed: Uint8Array;
      readonly clusterId: number;
    }
  | {
      readonly kind: "plumtree";
      readonly message: PlumtreeMessage;
      readonly clusterId: number;
    };

/** The change inside a Plumtree Gossip message. */
export type BroadcastBody =
  | { readonly kind: "change"; readonly changesets: readonly Changeset[] }
  | { readonly kind: "compressedChange"; readonly compressed: Uint8Array };

/** A message of Corrosion's Plumtree broadcast protocol. */
export type PlumtreeMessage =
  | {
      readonly kind: "gossip";
      /** Number of hops from the origin. */
      readonly round: number;
      readonly sender: ActorId;
      readonly id: ChangeId;
      readonly body: BroadcastBody;
    }
  | { readonly kind: "iHave"; readonly sender: ActorId; readonly digests: readonly ChangeDigest[] }
  | {
      readonly kind: "graft";
      readonly sender: ActorId;
      /** True to request the listed payloads, false to only ask for future messages in full. */
      readonly wantsPayloads: boolean;
      readonly requests: readonly ChangeDigest[];
    }
  | { readonly kind: "prune"; readonly sender: ActorId; readonly triggeredBy: ChangeId | null };

/** Identifies one broadcast changeset. */
export type ChangeId =
  | {
      readonly kind: "full";
      readonly actorId: ActorId;
      readonly version: number;
      readonly seqs: SeqRange;
      readonly lastSeq: number;
    }
  | { readonly kind: "empty"; readonly actorId: ActorId; readonly versions: VersionRange };

/** A changeset's ID and the hop count at which the announcing peer received it. */
export interface ChangeDigest {
  readonly id: ChangeId;
  readonly round: number;
}

/** The first frame of a bidirectional stream, which opens a sync session. */
export interface SyncStart {
  readonly actorId: ActorId;
  /** W3C trace context, passed through unchanged. Null if absent. */
  readonly traceparent: string | null;
  readonly tracestate: string | null;
  readonly clusterId: number;
  /** Whether the client accepts CompressedChangeset responses. */
  readonly supportsCompression: boolean;
  /** Absent if the sender does not support tombstone collection. */
  readonly collection?: CollectionStamp;
}

/** The versions that a replica has and is missing, per writing replica (actor). */
export interface SyncState {
  readonly actorId: ActorId;
  /** Highest known version of each actor, including the sender itself. */
  readonly heads: ReadonlyMap<ActorId, number>;
  /** Missing version ranges below each writing replica's highest known version. */
  readonly need: ReadonlyMap<ActorId, readonly VersionRange[]>;
  /** Missing ranges of change positions of partially received versions. */
  readonly partialNeed: ReadonlyMap<ActorId, ReadonlyMap<number, readonly SeqRange[]>>;
  readonly lastClearedTs: bigint | null;
  /** Absent if the sender does not support tombstone collection. */
  readonly collection?: CollectionStamp;
}

/** The reason why a server rejects a sync session. */
export type SyncRejection = "maxConcurrencyReached" | "differentCluster";

/** The versions of one writing replica (actor) that a sync client requests. */
export interface SyncRequest {
  readonly actorId: ActorId;
  readonly needs: readonly SyncNeed[];
}

/** A frame of a sync session other than a changeset. */
export type SyncControl =
  | { readonly kind: "state"; readonly state: SyncState }
  /** The sender's hybrid logical clock as an NTP64 timestamp. */
  | { readonly kind: "clock"; readonly ts: bigint }
  | { readonly kind: "rejection"; readonly reason: SyncRejection }
  | { readonly kind: "request"; readonly requests: readonly SyncRequest[] }
  | { readonly kind: "collection"; readonly message: CollectionMessage };

/** A changeset received in response to a sync request. */
export type SyncResponse =
  /** One changeset, or one `empty` changeset per range for a legacy EmptySet. */
  | { readonly kind: "changesets"; readonly changesets: readonly Changeset[] }
  /** A changeset with a value that Patina cannot represent, such as invalid UTF-8. */
  | ({ readonly kind: "unreadable"; readonly reason: DecodeReason } & Pick<
      FullChangeset,
      "actorId" | "version" | "seqs" | "lastSeq"
    >);

/** Any frame of a sync session after its SyncStart. */
export type SyncMessage =
  | SyncControl
  | SyncResponse
  /** A zstd-compressed changeset. Decompress it, then call `decodeChange`. */
  | { readonly kind: "compressedChangeset"; readonly compressed: Uint8Array };
