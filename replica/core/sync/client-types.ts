/** Inputs, outputs and statistics of the sync client. */
import type { ActorId, ApplyOutcome, Changeset } from "../../types.ts";
import type { SessionMessage } from "./messages.ts";
import type { SyncPeer } from "./peer-choice.ts";

/**
 * An input to the sync client. The client assigns session IDs, and ignores inputs with unknown
 * ones.
 */
export type SyncClientInput =
  /** Replaces the list of possible servers, which are the other members of this cluster. */
  | { readonly kind: "candidates"; readonly peers: readonly SyncPeer[] }
  /** A missing or newer version was discovered. The next round starts within `hintDelayMs`. */
  | { readonly kind: "hint" }
  /** Contact with a member was restored. It may have changes that were never broadcast to us. */
  | { readonly kind: "peerReturned"; readonly actorId: ActorId }
  | { readonly kind: "opened"; readonly sessionId: number }
  | { readonly kind: "openFailed"; readonly sessionId: number }
  | { readonly kind: "message"; readonly sessionId: number; readonly message: SessionMessage }
  /** The server's FIN arrived, after all its messages. */
  | { readonly kind: "finished"; readonly sessionId: number }
  /** The stream or its connection failed, or a message could not be decoded. */
  | { readonly kind: "broken"; readonly sessionId: number }
  /** The result of an `apply` output. The record of received versions must already reflect it. */
  | {
      readonly kind: "applied";
      readonly batchId: number;
      readonly outcomes: readonly ApplyOutcome[];
    }
  /**
   * Turns recovery mode on or off. In that mode, the client also requests this replica's own
   * versions and emits `compared`.
   */
  | { readonly kind: "recoverOwn"; readonly isOn: boolean }
  /** While paused, the client starts no round and adds no server to the current one. */
  | { readonly kind: "pause"; readonly isPaused: boolean }
  | { readonly kind: "tick" };

export type SyncClientOutput =
  /** Open a stream, then respond with an `opened` or `openFailed` input. */
  | { readonly kind: "open"; readonly sessionId: number; readonly peer: SyncPeer }
  | { readonly kind: "send"; readonly sessionId: number; readonly message: SessionMessage }
  /** Send FIN after the messages sent so far. */
  | { readonly kind: "finish"; readonly sessionId: number }
  /**
   * Send FIN and forget the session, leaving the server to close its side. This avoids `abort`, for
   * which Corrosion logs errors.
   */
  | { readonly kind: "leave"; readonly sessionId: number }
  /** Abort both directions of the stream and forget the session. */
  | { readonly kind: "abort"; readonly sessionId: number }
  /** Apply the changesets in order, then respond with an `applied` input. */
  | {
      readonly kind: "apply";
      readonly batchId: number;
      readonly changesets: readonly Changeset[];
    }
  /** A server knows this replica's versions up to `ownHead`. Emitted only in recovery mode. */
  | { readonly kind: "compared"; readonly peer: ActorId; readonly ownHead: number }
  /** A server's hybrid logical clock timestamp, to be merged into the local clock. */
  | { readonly kind: "clock"; readonly ts: bigint }
  /** Pause or resume reading from all client sessions, as backpressure from the store. */
  | { readonly kind: "reading"; readonly isPaused: boolean }
  | { readonly kind: "notify"; readonly event: SyncClientEvent };

/** Events for the log and metrics. */
export type SyncClientEvent =
  | {
      readonly kind: "roundFinished";
      readonly servers: number;
      readonly receivedVersions: number;
      readonly appliedVersions: number;
      readonly refused: number;
      /** Whether the replica is complete after this round. See `Completeness`. */
      readonly hasCaughtUp: boolean;
      /** Whether every member has ended its session as `withheld`, so that they all wait for each other. */
      readonly isEveryPeerWithholding: boolean;
      readonly durationMs: number;
    }
  /**
   * A received version was rejected. `times` counts its rejections, and after a few it is requested
   * again only with a long backoff.
   */
  | {
      readonly kind: "refused";
      readonly actorId: ActorId;
      readonly version: number;
      readonly reason: string;
      readonly times: number;
    }
  | { readonly kind: "sessionEnded"; readonly peer: SyncPeer; readonly reason: SessionEnd };

export type SessionEnd =
  | "done"
  | "nothing needed"
  /** The server has another tombstone horizon, or does not support collection. */
  | "other horizon"
  /** The server has yet to send its first versions, so it cannot show that this replica has caught up. */
  | "withheld"
  /** This replica is fetching a snapshot, or is likely to. See `SnapshotGate`. */
  | "snapshot"
  | "rejected: maxConcurrencyReached"
  | "rejected: differentCluster"
  | "open failed"
  | "broken"
  | "timed out"
  | "protocol violated";

/** Sync client counters since startup. */
export interface SyncClientStats {
  rounds: number;
  sessions: number;
  sessionsFailed: number;
  /** Failed sessions that ended before the server sent its sync state. */
  handshakesFailed: number;
  /** Number of sync states received from servers. */
  serversCompared: number;
  /** Number of needs requested. A need is a range of versions or part of one version. */
  needsSent: number;
  /** Column changes received. A changeset without changes counts as one. */
  changesReceived: number;
  versionsRequested: number;
  /** Requested versions that were outstanding when their session ended. */
  versionsGivenBack: number;
  versionsReceived: number;
  /** Received changesets that were already known or had not been requested. */
  changesetsDropped: number;
  changesetsRefused: number;
  /** Received changesets containing a value that this replica cannot represent. */
  changesetsUnreadable: number;
}

export function createSyncClientStats(): SyncClientStats {
  return {
    rounds: 0,
    sessions: 0,
    sessionsFailed: 0,
    handshakesFailed: 0,
    serversCompared: 0,
    needsSent: 0,
    changesReceived: 0,
    versionsRequested: 0,
    versionsGivenBack: 0,
    versionsReceived: 0,
    changesetsDropped: 0,
    changesetsRefused: 0,
    changesetsUnreadable: 0,
  };
}
