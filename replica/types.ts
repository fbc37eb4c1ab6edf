/**
 * Types shared across the replica, and its two I/O interfaces: `Transport` (QUIC in production, a
 * simulated network in tests) and `ChangeStore` (cr-sqlite in a worker thread, a model in tests).
 */
import type { UnsettledAccess } from "#model/rows/access-versions.ts";
import type { PatinaError } from "#base/errors.ts";

/** A replica's identity on the wire: its cr-sqlite site ID as a lowercase, hyphenated UUID. */
export type ActorId = string;

/** A UDP or TCP address in canonical form: `192.0.2.1:8787` or `[2001:db8::1]:8787`. */
export type Address = string;

/** A SQLite value. `bigint` is INTEGER, and `number` is always REAL, even without a fraction. */
export type SqlValue = null | bigint | number | string | Uint8Array;

/** An inclusive range of one actor's versions. */
export interface VersionRange {
  readonly start: number;
  readonly end: number;
}

/**
 * An inclusive range of sequence numbers (seqs), the zero-based positions of changes in a version.
 */
export interface SeqRange {
  readonly start: number;
  readonly end: number;
}

/**
 * A change to one column of one row. `cid` is the column name, or `"-1"` for the sentinel that
 * records the row's creation or deletion. `cl` is the causal length, which is odd if the row exists
 * and even if it is deleted.
 */
export interface ColumnChange {
  readonly table: string;
  /** The primary key in the format of `crsql_pack_columns` (docs/internals/wire-protocol.md). */
  readonly pk: Uint8Array;
  readonly cid: string;
  readonly val: SqlValue;
  readonly colVersion: number;
  readonly seq: number;
  readonly cl: number;
}

/** Column name of the sentinel, which is the change that creates or deletes an entire row. */
export const SENTINEL = "-1";

/** The changes of a version, or of a range of its seqs. Complete if `seqs` spans 0 to `lastSeq`. */
export interface FullChangeset {
  readonly kind: "full";
  readonly actorId: ActorId;
  readonly version: number;
  readonly changes: readonly ColumnChange[];
  /**
   * The seqs covered. Some may have no change, so never check completeness by counting `changes`.
   */
  readonly seqs: SeqRange;
  readonly lastSeq: number;
  /** NTP64 timestamp from the origin's clock. */
  readonly ts: bigint;
}

/** A range of versions with no remaining changes. They are recorded as known, but not applied. */
export interface EmptyChangeset {
  readonly kind: "empty";
  readonly actorId: ActorId;
  readonly versions: VersionRange;
  readonly ts: bigint | null;
}

/** An actor's committed changes in the form exchanged between replicas. `actorId` is the origin. */
export type Changeset = FullChangeset | EmptyChangeset;

/** Version bookkeeping for one actor: which of its versions this replica has. */
export interface ActorBookkeeping {
  /** The highest known version, or 0 if there is none. */
  readonly head: number;
  /** Missing versions up to `head`, as ascending, non-adjacent ranges. */
  readonly gaps: readonly VersionRange[];
  /** Versions of which only some seqs have been received and buffered. */
  readonly partials: ReadonlyMap<number, PartialVersion>;
}

/** A partially received version. */
export interface PartialVersion {
  /** Received seqs, as ascending, non-adjacent ranges. */
  readonly seqs: readonly SeqRange[];
  /** The first `lastSeq` received for this version. Different values received later are ignored. */
  readonly lastSeq: number;
  readonly ts: bigint;
}

/** One changed row in a change stream batch, in its state after the batch. */
export interface RowChange {
  readonly table: string;
  /** Decoded primary key values in key order. */
  readonly key: readonly SqlValue[];
  /** Values by column name, or null if the row was deleted. */
  readonly row: Readonly<Record<string, SqlValue>> | null;
  /**
   * The origin of the transaction that changed the row. `version` is that transaction's version.
   */
  readonly actorId: ActorId;
  readonly version: number;
  /** Set if the ownership rule rejects the stored row. `row` then holds a substitute. */
  readonly refusal?: string;
  /** Set for an app whose versions compete with its column. The reader decides which settings apply. */
  readonly unsettled?: UnsettledAccess;
}

/**
 * A position in a database's change stream. `dbVersion` is cr-sqlite's local `db_version`.
 * Watermarks are comparable only if they have the same `databaseId`.
 */
export interface Watermark {
  readonly databaseId: string;
  readonly dbVersion: number;
}

/**
 * An event of the change stream. On `reset`, the reader must discard its state. `rows` events then
 * deliver all existing rows, followed by `caughtUp` and live changes. A version is never split
 * across batches.
 */
export type ChangeStreamEvent =
  | { readonly kind: "reset"; readonly reason: string }
  | { readonly kind: "rows"; readonly rows: readonly RowChange[]; readonly watermark: Watermark }
  | { readonly kind: "caughtUp"; readonly watermark: Watermark };

// ---------------------------------------------------------------- Transport interface

/** A bidirectional stream of frames. The frames exclude their 4-byte length prefix. */
export interface BiStream {
  /**
   * The connection's remote UDP address. For an inbound connection, not the peer's gossip address.
   */
  readonly remote: Address;
  /** The actor ID in the peer's certificate. Null or absent if actor IDs are not verified. */
  readonly peerActorId?: ActorId | null;
  /** Whether the peer is a Corrosion node. Defaults to false. */
  readonly peerIsCorrosion?: boolean;
  /** Queues a frame. Resolves when the send buffer has space, and rejects if the stream fails. */
  send(frame: Uint8Array): Promise<void>;
  /** Closes the sending side with FIN after the queued frames. */
  finish(): void;
  /** Aborts both directions (RESET_STREAM and STOP_SENDING with code 0). Idempotent. */
  abort(): void;
  /**
   * Sets the listener for incoming frames. Call it exactly once. The listener receives each
   * complete frame in order, then null for the peer's FIN. If it returns a promise, delivery pauses
   * and the peer is backpressured until the promise settles.
   */
  onFrame(listener: (frame: Uint8Array | null) => void | Promise<void>): void;
  /** Sets a listener that is called once if the stream or connection fails before both FINs. */
  onBroken(listener: (error: PatinaError) => void): void;
}

/** Why a dial failed: either side sent a TLS alert, or the peer never responded. */
export type FailureCause = "tls" | "silence";

/**
 * Events that a transport emits. They are never emitted synchronously from a `Transport` method.
 */
export interface TransportEvents {
  /**
   * A datagram was received. `remote` is its UDP source, not the sender's gossip address. `actorId`
   * comes from the sender's certificate, and is null or absent if actor IDs are not verified.
   */
  datagram(bytes: Uint8Array, remote: Address, actorId?: ActorId | null): void;
  /** A unidirectional stream finished with these frames. `isCorrosion` marks a Corrosion sender. */
  uniFrames(frames: readonly Uint8Array[], remote: Address, isCorrosion?: boolean): void;
  /** A peer opened a bidirectional stream. */
  biStream(stream: BiStream): void;
  /** The outgoing connection to `target` measured a new minimum round-trip time. */
  rtt(target: Address, rttMs: number): void;
  /** The outgoing connection to `target` was established, was lost or could not be made. */
  connection(target: Address, state: "up" | "down", reason: string, cause?: FailureCause): void;
  /** An incoming handshake failed because one side rejected the other's certificate. */
  refused?(remote: Address, reason: string): void;
}

/**
 * Carries packets between replicas. As in Corrosion, a replica sends only over connections that it
 * opened, and caches one connection per address (docs/internals/wire-protocol.md).
 */
export interface Transport {
  /** The bound UDP address. */
  readonly local: Address;
  /**
   * Sends a datagram, connecting if necessary. If it is too large or there is no connection, it is
   * dropped and counted.
   */
  sendDatagram(target: Address, bytes: Uint8Array): void;
  /**
   * Sends frames on one unidirectional stream and closes it with FIN. Resolves to whether all of
   * them were handed to the connection within 5 s, and never rejects. Urgent sends take priority
   * over others queued for the same target. If the target is a Corrosion node, each frame is first
   * converted by `forCorrosion`.
   */
  sendUni(
    target: Address,
    frames: readonly Uint8Array[],
    options?: {
      readonly urgent?: boolean;
      readonly forCorrosion?: ((frame: Uint8Array) => Uint8Array) | undefined;
    },
  ): Promise<boolean>;
  /** Opens a bidirectional stream. Rejects with `TRANSPORT_CONNECT` if the peer is unreachable. */
  openBi(target: Address): Promise<BiStream>;
  /** Closes the cached outgoing connection to `target`, so that the next send reconnects. */
  forget(target: Address, reason: string): void;
  /** Closes every connection with application code 0, then closes the socket. */
  close(): Promise<void>;
}

/** Messages to a single member that are not stored or relayed. They may be lost or reordered. */
export interface DirectMessages {
  /** Returns the cluster members that are alive or suspect. O(members). */
  members(): ActorId[];
  /**
   * Sends up to `DIRECT_PAYLOAD_BYTES_MAX` bytes with a topic of up to 32 bytes. Returns false if
   * `target` is not in `members`. Nothing is sent to a member that does not support direct
   * messages.
   */
  send(target: ActorId, topic: string, payload: Uint8Array): boolean;
  /** Sets a topic's only handler, which must not throw. Returns a function that removes it. */
  listen(topic: string, handler: (sender: ActorId, payload: Uint8Array) => void): () => void;
}

/**
 * Maximum payload of a direct message. With its header, it fits a QUIC datagram at the minimum MTU.
 */
export const DIRECT_PAYLOAD_BYTES_MAX = 1_024;

// ---------------------------------------------------------------- ChangeStore interface

/** The result for one changeset passed to `apply`. Results are in the same order as the input. */
export type ApplyOutcome =
  /** The version is complete and recorded, even if every change lost its merge. */
  | { readonly kind: "applied"; readonly changeset: Changeset; readonly rowsChanged: number }
  /** The changes were buffered, and the version is still incomplete. */
  | { readonly kind: "buffered"; readonly changeset: FullChangeset }
  /** The version was already known, so nothing was done. */
  | { readonly kind: "known"; readonly changeset: Changeset }
  /** Rejected for an invalid key or value. Nothing was recorded, so the version is still needed. */
  | { readonly kind: "refused"; readonly changeset: Changeset; readonly reason: string };

export interface LocalCommit {
  readonly version: number;
  readonly lastSeq: number;
  readonly ts: bigint;
  /** The changes, split into chunks of at most 8 KiB (estimated) for the wire. */
  readonly changesets: readonly FullChangeset[];
  /**
   * Total number of changed rows. Set only if `changesets` holds just the first chunk or none.
   * Peers learn of a large version from its first chunk and fetch the rest by sync.
   */
  readonly rowsInAll?: number;
}

/** One SQL statement with its parameters. */
export interface Statement {
  readonly sql: string;
  readonly params?: readonly SqlValue[] | Readonly<Record<string, SqlValue>>;
}

/** Result of a transaction. If nothing changed, no version is used and `commit` is null. */
export interface TransactionResult {
  readonly results: readonly { readonly rowsAffected: number; readonly timeMs: number }[];
  readonly timeMs: number;
  readonly commit: LocalCommit | null;
}

/** The replica's persistent state. Every SQLite write goes through this asynchronous interface. */
export interface ChangeStore {
  readonly actorId: ActorId;
  readonly databaseId: string;
  /** The version bookkeeping as it was stored at startup. */
  readonly bookkeeping: ReadonlyMap<ActorId, ActorBookkeeping>;
  /**
   * Runs a transaction. Rejects with `STORE_SQL` (invalid SQL; nothing changed) or `STORE_BUSY`.
   */
  transact(statements: readonly Statement[], ts: bigint): Promise<TransactionResult>;
  /**
   * Applies changesets in order, and updates the bookkeeping in the same transaction as the rows.
   * Invalid data is reported in the outcomes and never rejects the promise.
   */
  apply(changesets: readonly Changeset[]): Promise<readonly ApplyOutcome[]>;
  /**
   * Reads versions for a sync response, newest first, in chunks of about `chunkBytes`. The result
   * includes stored and buffered changes, and `empty` changesets for known versions with no
   * remaining changes. Versions in a gap or above the head are omitted.
   */
  readVersions(request: ReadVersionsRequest): Promise<readonly Changeset[]>;
}

export interface ReadVersionsRequest {
  readonly actorId: ActorId;
  readonly need: SyncNeed;
  readonly chunkBytes: number;
}

/** The versions of one actor, or the seqs of one version, that a sync client requests. */
export type SyncNeed =
  | { readonly kind: "full"; readonly versions: VersionRange }
  | { readonly kind: "partial"; readonly version: number; readonly seqs: readonly SeqRange[] };

/** Describes a period in which no other replica accepts this one. */
export interface IsolationState {
  /** ISO 8601 time of the last response from a peer, or of startup if there was none. */
  readonly since: string;
  /** The peers that were tried and why each attempt failed. */
  readonly cause: string;
}

/** State of an edge whose replication lag has reached its staleness budget. */
export interface Staleness {
  /** `alone` if the edge gets no responses, `behind` if it is missing versions that it knows of. */
  readonly cause: "alone" | "behind";
  /** False if the edge stays ready because too few other edges are ready (see `floor`). */
  readonly isWithdrawn: boolean;
  /** Minimum number of edges that must stay ready. */
  readonly floor: number;
  /** Number of other edges that this edge expects to stay ready. */
  readonly othersReady: number;
  /** Set if the edge is `alone`, but reads current routes from Kubernetes itself. */
  readonly hasOwnRoutes?: true;
}

/** Events that a replica reports to the code that started it. */
export interface ReplicaEvents {
  /** The round-trip time to another replica's host was measured. */
  rtt(actorId: ActorId, rttMs: number, address: Address): void;
  /** SWIM has declared another replica up or down. */
  host(actorId: ActorId, isDown: boolean): void;
  /**
   * Called once, when the initial sync has fetched all that peers can supply or there are no peers.
   */
  synced(): void;
  /** Called with a reason when the store is persistently unwritable, and with null on recovery. */
  storeFault(reason: string | null): void;
  /**
   * Called when this replica becomes isolated or the cause changes, and with null when that ends.
   */
  isolation(state: IsolationState | null): void;
  /** The store has failed permanently. The process should report the error and exit. */
  failed(error: Error): void;
}

/** Data that a routing table is missing even though it has caught up with its database. */
export interface TableOmissions {
  /** Versions with at least one quarantined row. */
  readonly versions: readonly { readonly actorId: ActorId; readonly version: number }[];
  /** Actors whose changes are all quarantined. */
  readonly origins: readonly ActorId[];
  /** Whether rows were dropped because the routing table is full. */
  readonly isFull: boolean;
}

/** Placeholder for the address in a standalone replica's identity and `nodes` row. */
export const STANDALONE_ADDRESS: Address = "127.0.0.1:0";

/** The request that `patina explain` asks about. Header names are in lower case. */
export interface ExplainedRequest {
  readonly method: string;
  readonly scheme: string;
  readonly target: string;
  readonly clientAddress: string;
  /** The edge's address to which the client has connected. */
  readonly localAddress?: string;
  readonly headers: readonly (readonly [string, string])[];
}
