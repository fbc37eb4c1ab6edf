/** The messages of tombstone collection. `../wire/collection-messages.ts` encodes them. */
import type { ActorId } from "../../types.ts";
import type { VersionName } from "../quarantine.ts";
import type { AuditRequest, AuditResponse } from "./audit-messages.ts";
import type { Horizon } from "./horizon.ts";

/** A summary of the sender's collection state, which is part of every sync handshake. */
export interface CollectionStamp {
  readonly epoch: number;
  /** Hash of the sender's horizon. Replicas sync only if their digests are equal. */
  readonly digest: bigint;
  /** `new` if the sender's cluster may start collection by itself, `off` if its config forbids it. */
  readonly mode: "new" | "existing" | "off";
  /** Set while the sender has written versions, but has never sent any. Its sync state omits them. */
  readonly isWithholding?: true;
  /** Set while the sender would start collection by itself, but has not reached every bootstrap peer. */
  readonly isJoining?: true;
  /**
   * Set while the sender is incomplete. It is `lacking` if it has learned of data that it lacks, `waiting` if
   * it has not reached every bootstrap peer, and otherwise `founding`.
   */
  readonly incomplete?: "founding" | "waiting" | "lacking";
  /** Whether the sender can send a snapshot of its database, or is waiting for one. */
  readonly snapshot?: "offered" | "awaited";
}

export type CollectionMessage =
  | { readonly kind: "getOffer" }
  | { readonly kind: "offer"; readonly horizon: Horizon; readonly base: Horizon }
  | { readonly kind: "queries"; readonly queries: readonly RowQuery[] }
  | { readonly kind: "reports"; readonly reports: readonly RowReport[] }
  | { readonly kind: "auditRequest"; readonly request: AuditRequest }
  | { readonly kind: "auditResponse"; readonly response: AuditResponse }
  /** Requests the timestamps of the sender's own versions, starting at `from`. */
  | { readonly kind: "getTimes"; readonly from: number }
  | { readonly kind: "times"; readonly times: readonly VersionTime[] };

/** A version of one actor and its timestamp, which differs if its number was used twice. */
export interface VersionTime {
  readonly version: number;
  readonly ts: bigint;
}

/** The client of a sync session, as its handshake describes it. */
export interface SessionClient {
  readonly actorId: ActorId;
  readonly stamp: CollectionStamp | undefined;
}

/** A row that a repair checks. See `repair-rules.ts` for its witnesses. */
export interface RowQuery {
  readonly table: string;
  readonly pk: Uint8Array;
  readonly witnesses: readonly VersionName[];
}

/** A peer's response to a `RowQuery`. */
export interface RowReport {
  /** The peer's causal length, or 0 if it has no row and at most a collectible tombstone. */
  readonly cl: number;
  /** Number of the query's witnesses that the peer has received. */
  readonly witnesses: number;
  /** True if the peer has updates of the row, but not its insert. */
  readonly isFragment: boolean;
  /** See `fingerprintOf` in `row-reports.ts`. */
  readonly fingerprint: number;
}

/** The part of `Collection` that the sync client and server use. */
export interface SyncGate {
  readonly stamp: CollectionStamp;
  admitsServer(actorId: ActorId, stamp: CollectionStamp | undefined, nowMs: number): boolean;
  admitsClient(actorId: ActorId, stamp: CollectionStamp | undefined, nowMs: number): boolean;
  serve(sessionId: number, message: CollectionMessage, client: SessionClient): void;
}
