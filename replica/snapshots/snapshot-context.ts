/** The dependencies of a replica's snapshot server and client. */
import type { Logger } from "#base/logger.ts";
import type { MetricWriter } from "#base/shared-memory/metric-slots.ts";
import type { GossipConfig, ReplicaIdentityConfig } from "../config.ts";
import type { ReplicaCore } from "../core/replica-core.ts";
import type { ReplicaInput } from "../core/replica-messages.ts";
import type { SchemaFile } from "../store/schema/schema-files.ts";
import type { StoreClient } from "../store/thread/store-client.ts";
import type { Transport } from "../types.ts";

/** The support that a replica needs from its caller to join from a snapshot. */
export interface SnapshotJoin {
  readonly readSchema: () => readonly SchemaFile[];
  /** Called when a snapshot is staged. The caller must close the replica and the store, and reopen both. */
  readonly onStaged: () => void;
}

export interface SnapshotContext {
  readonly core: ReplicaCore;
  readonly run: (input: ReplicaInput) => void;
  readonly store: StoreClient;
  readonly transport: Pick<Transport, "openBi">;
  readonly db: { readonly path: string };
  readonly gossip: Pick<GossipConfig, "snapshots">;
  readonly identity: Pick<ReplicaIdentityConfig, "node" | "actors_max">;
  readonly extensionPath: string;
  readonly deadlinePath: string;
  readonly log: Logger;
  readonly metrics: MetricWriter;
  /** Aborts when the replica stops. */
  readonly signal: AbortSignal;
}
