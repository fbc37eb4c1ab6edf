/** The admin socket's reply to a `Status` request. */
import type { ConditionView } from "#model/conditions/condition-views.ts";
import type { Http3Status } from "../../../replica/admin/admin-commands.ts";
import type { CollectionReport } from "../../../replica/admin/admin-views.ts";
import type { RemovedSummary } from "../../../replica/store/collection/removed-row.ts";
import type { UplinkSummary } from "../../../proxy/control/hosts/uplink/agent/uplink-status.ts";
import type { HostSummary } from "../../../proxy/control/hosts/uplink/member/restricted-hosts.ts";
import type {
  FleetProblem,
  HostSessions,
} from "../../../proxy/table-builder/views/dashboard-types.ts";
import type { SnapshotProgress } from "../../../replica/snapshots/snapshot-progress.ts";
import type { GoneHost } from "./gone-hosts.ts";
import type { Replicas } from "./replica-lines.ts";

export interface Status extends Replicas {
  readonly gossip: string;
  /** Omitted by 0.4 and earlier releases. */
  readonly conditions?: readonly ConditionView[];
  /** The QUIC backend. Absent before version 0.3. */
  readonly quic?: string | null;
  readonly incarnation: number;
  readonly needs: number;
  /** Omitted by older replicas. */
  readonly completeness?: {
    readonly state: string;
    readonly cause: string | null;
    readonly waitsFor: string | null;
  };
  /** Omitted while the disk is stalled, like `quarantine`. */
  readonly store?: {
    readonly dbVersion: number;
    readonly queued: number;
    readonly kept: { readonly versionsTruncated: number };
    /** Omitted by older replicas. */
    readonly unfit?: { readonly rows: number; readonly reason: string | null };
    /** Omitted by older replicas. */
    readonly removed?: RemovedSummary;
  };
  /** The reason why the store rejects writes, or null if it is writable. */
  readonly fault: string | null;
  /** The fault of a stalled, full or read-only disk, or null. Omitted by older replicas. */
  readonly disk?: string | null;
  /** Set if every peer rejects this replica, otherwise null. Omitted by older replicas. */
  readonly isolation?: { readonly since: string; readonly cause: string } | null;
  /** Another live host with the same node name, or null. Omitted by older replicas. */
  readonly namesake?: { readonly actorId: string; readonly address: string } | null;
  /** Set while the replica is fetching a snapshot. Omitted by older replicas. */
  readonly snapshot?: SnapshotProgress | null;
  readonly certificate: {
    readonly file: string;
    readonly expiresAt: string;
    readonly daysLeft: number;
    readonly isExpired: boolean;
  } | null;
  /** Quarantined changes, origins and changesets. */
  readonly quarantine?: {
    readonly problem?: string;
    readonly holds?: readonly unknown[];
    readonly origins?: readonly unknown[];
    readonly changesets?: readonly unknown[];
  };
  /** Actors whose broadcasts are being delayed by the write rate limit (`replica.brake`). */
  readonly braked: readonly string[];
  /** Omitted by older replicas. */
  readonly collection?: CollectionReport;
  /** The problems of sources and app settings. Omitted by older replicas. */
  readonly problems?: readonly FleetProblem[];
  /** Present only on a restricted host. */
  readonly uplink?: UplinkSummary;
  /** Omitted by restricted hosts, standalone edges and older replicas. */
  readonly restrictedHosts?: readonly HostSummary[];
  /** Omitted by the same hosts as `restrictedHosts`. */
  readonly outboundHosts?: readonly HostSessions[];
  /** Omitted by the same hosts as `restrictedHosts`. */
  readonly goneHosts?: readonly GoneHost[];
  /** Null on a worker host. Omitted by older replicas. */
  readonly http3?: Http3Status | { readonly state?: undefined; readonly problem: string } | null;
}
