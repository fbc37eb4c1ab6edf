/** Messages between the threads of one process. They contain only plain data and ports. */
import type { MessagePort } from "node:worker_threads";
import type { MetricSlotsPlan } from "#base/shared-memory/metric-slots.ts";
import type { EdgeQuery } from "../../table-builder/edge-query.ts";
import type { VersionName } from "#replica/replica.ts";
import type { IsolationState, Staleness, Statement } from "#replica/types.ts";
import type { ConnectionSlotsPlan } from "../../upstream/core/connection-slots.ts";
import type { WakeRequest } from "#routing/autostart/autostart-client.ts";
import type { RateTablePlan } from "#routing/rates/rate-table.ts";
import type { SharedTablePlan } from "#routing/table/shared-table.ts";
import type { LoopBeatPlan } from "#watchdog/types.ts";
import type { ListenFds, PlaneOutputs } from "../../data-plane/data-plane.ts";
import type { EffectiveConfig } from "../effective-config.ts";
import type { ChangesetFaults } from "../../data-plane/fault.ts";
import type { ProcessLimitsPlan } from "../../exchange/core/process-limits.ts";
import type { UsagePlan } from "../../usage/usage-layout.ts";
import type { Http3Socket } from "../../data-plane/http3-service.ts";
import type { ListenerBound } from "../../listeners/own-listeners.ts";
import type { AppUsed, HostMoved, HostUpdate, PlaneUpdate } from "../../data-plane/updates.ts";

/** The `workerData` that every thread receives. */
export interface ThreadData {
  /** Name of the thread's event loop. */
  readonly loop: string;
  readonly effective: EffectiveConfig;
  readonly metrics: MetricSlotsPlan;
  /**
   * Index of the metrics bank (one thread's counters in shared memory) that this thread writes to.
   */
  readonly bank: number;
  readonly beat: LoopBeatPlan;
  /** The memory of the `LogLevelCell` that all threads share. */
  readonly logLevel: SharedArrayBuffer;
  /** For the regional replica: the `RecordRing`s of the data planes' slow and failed requests. */
  readonly requestRings?: readonly SharedArrayBuffer[];
  /** The counters of each app and machine. Absent in an agent, and if `usage.enabled` is false. */
  readonly usage?: UsagePlan | undefined;
}

export interface ReplicaThreadData extends ThreadData {
  readonly storePort: MessagePort;
  /**
   * Transactions that were blamed for a stall (quarantined), which the replica does not accept from
   * any peer.
   */
  readonly held: readonly VersionName[];
  /** See `ApiOptions`. */
  readonly apiFds: readonly number[];
  /**
   * The service load counters for sharing hard limits with other edges, or null if this replica
   * shares none.
   */
  readonly cells: SharedTablePlan["cells"] | null;
  /** The usage of rate limits. It is null exactly if `cells` is. */
  readonly rates: RateTablePlan | null;
}

/** The store (SQLite) thread's `workerData`, in addition to the store's own options. */
export interface StoreThreadData {
  readonly beat: LoopBeatPlan;
  /** Injected faults, if the config allows them. */
  readonly fault: ChangesetFaults;
}

export interface TableThreadData extends ThreadData {
  readonly table: SharedTablePlan;
  /** Whether this thread replaces one that has exited. */
  readonly isNext: boolean;
}

export interface DataPlaneThreadData extends ThreadData {
  /**
   * The routing table and the counts of requests in flight. This thread's counts are removed if it
   * exits.
   */
  readonly table: SharedTablePlan;
  /** The shared upstream connection counts. This thread's counts are removed if it exits. */
  readonly load: ConnectionSlotsPlan;
  /** The process-wide limits. This thread's counts are removed if it exits. */
  readonly limits: ProcessLimitsPlan;
  readonly rates: RateTablePlan;
  readonly fds: ListenFds;
  /** Whether the routing table is already loaded when the thread starts. */
  readonly isReady: boolean;
  /** Whether the thread belongs to a new edge, and must not listen before the routing table is loaded. */
  readonly listensWhenReady?: boolean;
  /** TLS session ticket keys, which are the same on all threads. */
  readonly ticketKeys: Uint8Array;
  readonly outputs: PlaneOutputs;
}

/** The `workerData` of an HTTP proxy thread that warms up before it receives its `DataPlaneThreadData`. */
export interface EarlyThreadData extends Pick<ThreadData, "effective" | "logLevel"> {
  readonly isEarly: true;
  /** See `WarmUpPace`. If null, the thread only loads its code. */
  readonly pauseFactor: number | null;
}

/** A message to a thread that has not received its `DataPlaneThreadData` yet. Both end its warm-up. */
export type EarlyThreadCommand =
  | { readonly kind: "stopWarmUp" }
  | { readonly kind: "serve"; readonly data: DataPlaneThreadData };

/** A message from the replica thread to the main thread. */
export type ReplicaThreadEvent =
  | HostUpdate
  | ListenerBound
  | { readonly kind: "started"; readonly gossip: string; readonly api: string }
  /** The replica has no known missing versions, or has no peers to sync with. */
  | { readonly kind: "synced" }
  /** Whether a reachable peer can complete the first sync. */
  | { readonly kind: "syncable"; readonly canSync: boolean }
  /** A snapshot is ready. The replica must be closed and reopened to install it. */
  | { readonly kind: "snapshotStaged" }
  /** Writes are failing persistently. A null reason means that they work again. */
  | { readonly kind: "storeFault"; readonly reason: string | null }
  /** The statements of a `publish` command were lost because the disk rejected them. */
  | { readonly kind: "notPublished" }
  /** No peer accepts this replica's connections. A null state means that one does again. */
  | { readonly kind: "isolation"; readonly state: IsolationState | null }
  /** This host has been removed from the cluster, or a signer has accepted it again. */
  | { readonly kind: "removed"; readonly isRemoved: boolean; readonly reason?: string | undefined }
  | { readonly kind: "impaired"; readonly job: string; readonly reason: string | null }
  /** The Kubernetes source has checked the saved endpoints, or cannot do so. */
  | { readonly kind: "endpointsChecked" }
  /** The edge is lagging or isolated. A null state means that it has recovered. */
  | { readonly kind: "staleness"; readonly state: Staleness | null }
  /** A query for the main thread, which responds with an `answer` command that has the same ID. */
  | { readonly kind: "ask"; readonly id: number; readonly question: EdgeQuery }
  | { readonly kind: "failed"; readonly code: string; readonly message: string }
  | { readonly kind: "stopped" };

/** A message from an HTTP proxy thread to the main thread. */
export type DataPlaneThreadEvent =
  | HostMoved
  | AppUsed
  | WakeRequest
  | { readonly kind: "warmedUp" }
  | { readonly kind: "listening"; readonly port: number }
  | { readonly kind: "failed"; readonly code: string; readonly message: string }
  | { readonly kind: "drained"; readonly abortedCount: number };

/** A message from the main thread to another thread. */
export type ThreadCommand =
  | PlaneUpdate
  | WakeRequest
  | { readonly kind: "ready" }
  /** For a proxy thread that has started without a UDP socket. */
  | { readonly kind: "http3"; readonly socket: Http3Socket }
  /** For the replica thread: replaces the list of quarantined versions. */
  | { readonly kind: "holdVersions"; readonly versions: readonly VersionName[] }
  /** For the replica thread: whether other edges may rely on this one to be ready. */
  | { readonly kind: "available"; readonly isAvailable: boolean }
  /**
   * For the replica thread: no table thread is updating this routing table. Null once one is again.
   */
  | { readonly kind: "unattended"; readonly table: SharedTablePlan | null }
  /** For either replica's thread: commits these statements as soon as possible. */
  | { readonly kind: "publish"; readonly statements: readonly Statement[] }
  /**
   * For the replica thread: the response to an `ask` event. The value is null if there is no
   * routing table.
   */
  | { readonly kind: "answer"; readonly id: number; readonly value: unknown }
  /** A proxy thread drains. A replica stops, and also leaves the cluster if `leave` is true. */
  | { readonly kind: "stop"; readonly deadlineMs: number; readonly leave: boolean };
