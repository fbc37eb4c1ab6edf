/** The admin socket's reply to a `Status` request. */
import type { Build } from "#base/running-build.ts";
import type { ConditionView } from "#model/conditions/condition-views.ts";
import type { Http3Status } from "#replica/admin/admin-commands.ts";
import type { CollectionReport } from "#replica/admin/admin-views.ts";
import type { RemovedSummary } from "#replica/store/collection/removed-row.ts";
import type { UplinkSummary } from "#proxy/control/hosts/uplink/agent/uplink-status.ts";
import type { HostSummary } from "#proxy/control/hosts/uplink/member/restricted-hosts.ts";
import type { FleetProblem } from "#proxy/control/problem-schema.ts";
import type { HostSessions } from "#proxy/control/monitoring/dashboard/api-schemas.ts";
import type { SnapshotProgress } from "#replica/snapshots/snapshot-progress.ts";
import type { GoneHost } from "./gone-hosts.ts";
import type { Replicas } from "./replica-lines.ts";

export interface Status extends Replicas {
  readonly build: Build;
  readonly gossip: string;
  readonly conditions: readonly ConditionView[];
  /** The QUIC backend. */
  readonly quic?: string | null;
  readonly incarnation: number;
  readonly needs: number;
  readonly completeness?: {
    readonly state: string;
    readonly cause: string | null;
    readonly waitsFor: string | null;
  };
  /** Omitted while the disk is stalled, like `quarantine`. */
  readonly store?: {
    readonly dbVersion: number;
    readonly queued: number;
    readonly removed?: RemovedSummary;
  };
  /** Set while the replica is fetching a snapshot. */
  readonly snapshot?: SnapshotProgress | null;
  /** `problem` is set if the edge has not responded. */
  readonly quarantine?: { readonly problem?: string };
  readonly collection?: CollectionReport;
  /** The problems of sources and app settings. */
  readonly problems?: readonly FleetProblem[];
  /** Present only on a restricted host. */
  readonly uplink?: UplinkSummary;
  /** Omitted by restricted hosts and standalone edges. */
  readonly restrictedHosts?: readonly HostSummary[];
  /** Omitted by the same hosts as `restrictedHosts`. */
  readonly outboundHosts?: readonly HostSessions[];
  /** Omitted by the same hosts as `restrictedHosts`. */
  readonly goneHosts?: readonly GoneHost[];
  /** Null on a worker host. */
  readonly http3?: Http3Status | { readonly state?: undefined; readonly problem: string } | null;
}
