/**
 * Statistics about the changesets that a replica receives, and the weight by which they are
 * counted.
 */
import type { Changeset } from "../types.ts";
import { changeCountOf } from "./wire/encoded-changeset.ts";

/** Counters since startup. */
export interface ReplicaStats {
  /**
   * Column changes in all broadcasts received from this cluster, including duplicates and our own.
   */
  changesReceived: number;
  /** Received broadcasts that were new. The following counters cover the other classifications. */
  new: number;
  known: number;
  /**
   * The subset of `known` that was recognized as a recent duplicate, without a lookup in the record
   * of received versions.
   */
  knownLately: number;
  own: number;
  otherCluster: number;
  invalid: number;
  /**
   * Received changesets that the store rejected, for example because of an invalid key or value.
   */
  refused: number;
  /** Received timestamps that were more than 300 ms ahead of the local wall clock. */
  clockSkews: number;
}

export function createReplicaStats(): ReplicaStats {
  return {
    changesReceived: 0,
    new: 0,
    known: 0,
    knownLately: 0,
    own: 0,
    otherCluster: 0,
    invalid: 0,
    refused: 0,
    clockSkews: 0,
  };
}

/** Current size and totals of the queue between the network and the store. */
export interface ApplyQueueStats {
  /** Number of queued changesets. */
  readonly waiting: number;
  /**
   * Number of column changes in the queued changesets. A changeset without changes counts as one.
   */
  readonly waitingChanges: number;
  /** Number of batches that the store is processing. */
  readonly inFlight: number;
  /** Number of batches sent to the store since startup. */
  readonly batches: number;
  /** Number of changesets sent to the store since startup. */
  readonly changesets: number;
  /** Number of changesets dropped because the queue was full. */
  readonly dropped: number;
}

/** Returns the number of column changes in a changeset, but at least 1. */
export function changeWeight(changeset: Changeset): number {
  return changeset.kind === "full" ? Math.max(1, changeCountOf(changeset)) : 1;
}
