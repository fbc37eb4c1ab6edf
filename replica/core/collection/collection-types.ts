/** Configuration, inputs, outputs and status of the tombstone collection state machine. */
import type { ActorId, Address } from "../../types.ts";
import type { AuditResult } from "./audit.ts";
import type { CollectorReply, CollectorRequest, CollectorView } from "./collector.ts";
import type { StreamOutput } from "./peer-session.ts";
import type { Blocker } from "./peer-support.ts";

export interface CollectionConfig {
  /** Minimum lifetime of a tombstone. With 0, this replica starts no epoch and keeps collection off. */
  readonly retentionMs: number;
  /** The collector's state when the store was opened. */
  readonly view: CollectorView;
  /** True if the replica has no cluster, so that collection starts even for an existing database. */
  readonly isStandalone?: boolean;
  /** Number of retired writers above which they are forgotten. Tests lower it. */
  readonly retiredMax?: number;
}

export type CollectionInput =
  /** The operator has turned collection on. */
  | { readonly kind: "enable" }
  /** The result of a `collect` output. `reply` is null if the store failed. */
  | {
      readonly kind: "collected";
      readonly requestId: number;
      readonly reply: CollectorReply | null;
    };

export type CollectionOutput =
  /** Run a `Collector` operation, then respond with a `collected` input. */
  | { readonly kind: "collect"; readonly requestId: number; readonly request: CollectorRequest }
  | { readonly kind: "syncClient"; readonly output: StreamOutput }
  | { readonly kind: "collection"; readonly event: CollectionEvent };

export type CollectionEvent =
  | { readonly kind: "started" }
  | { readonly kind: "peerRejected"; readonly peer: ActorId; readonly address: Address }
  /** A member has started collection elsewhere, and this replica's cluster blocks it. */
  | { readonly kind: "peerIgnored"; readonly peer: ActorId; readonly address: Address }
  | { readonly kind: "repairStarted"; readonly peer: ActorId }
  | {
      readonly kind: "repairEnded";
      readonly isComplete: boolean;
      readonly dropped: number;
    }
  /** An audit has found rows on which this replica and a peer disagree. */
  | ({
      readonly kind: "auditEnded";
      readonly peer: ActorId;
      readonly address: Address;
    } & AuditResult);

export interface CollectionStatus extends Pick<
  CollectorView,
  "epoch" | "purged" | "dropped" | "unresolved" | "unresolvedRows"
> {
  /**
   * - `disabled`: the config forbids starting an epoch. `off`: an existing cluster has not turned it on.
   * - `starting`: a new cluster will start it. `waiting`: it was turned on, but has not started.
   * - `paused`: fewer than half of the members are reachable.
   */
  readonly state: "disabled" | "off" | "starting" | "waiting" | "on" | "paused" | "repairing";
  readonly retentionMs: number;
  /** The members that keep collection from starting or, once it has started, that are rejected. */
  readonly blockers: readonly Blocker[];
}
