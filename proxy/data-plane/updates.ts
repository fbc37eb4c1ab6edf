/** Messages that update the table thread and the data planes about hosts, listeners and the quarantine. */
import type { ActorId } from "#replica/types.ts";
import type { QuarantineState } from "#routing/quarantine/quarantine.ts";
import type { HostReport } from "#routing/table/candidates/host-addresses.ts";
import type { AppUse } from "#routing/table/places/distance-survey.ts";
import type { ListenerBound } from "../listeners/own-listeners.ts";
import { eventTopic } from "../threads/thread-bus.ts";

/** An update about other hosts' round-trip time, address or reachability. */
export type HostUpdate =
  | {
      readonly kind: "rtt";
      readonly actorId: ActorId;
      readonly rttMs: number;
      /** The member's gossip address. A restricted host has none. */
      readonly address?: string;
    }
  | { readonly kind: "host"; readonly actorId: ActorId; readonly isDown: boolean }
  | ({ readonly kind: "hostAddresses" } & HostReport);

/**
 * Reports that a host's measured round-trip time no longer matches its position in the routing
 * table.
 */
export interface HostMoved {
  readonly kind: "hostMoved";
  readonly nodeId: string;
}

/** Reports that an app receives requests, so that the table thread measures the distances of its machines. */
export interface AppUsed extends AppUse {
  readonly kind: "appUsed";
}

/**
 * The new list of quarantined changes, which are withheld from the routing table. If `isRefeed` is
 * true, all rows must be read again.
 */
interface QuarantineUpdate {
  readonly kind: "quarantine";
  readonly state: QuarantineState;
  readonly isRefeed: boolean;
}

/** Requests a reload of the certificates or, on the replica thread, of the schema files. */
interface ReloadUpdate {
  readonly kind: "reload";
}

/** Reports that the global database accepts writes again, and may lack some of this region's rows. */
interface GlobalOpenUpdate {
  readonly kind: "globalOpen";
}

/** Reports whether the routing table is up to date with the regional cluster. */
interface FreshnessUpdate {
  readonly kind: "current";
  readonly isCurrent: boolean;
}

/** An update for the thread that builds the routing table. */
export type TableUpdate =
  | HostUpdate
  | HostMoved
  | AppUsed
  | ListenerBound
  | QuarantineUpdate
  | ReloadUpdate
  | GlobalOpenUpdate
  | FreshnessUpdate;

/** Whether a drain keeps idle client connections open, as it does during an upgrade. */
interface KeepIdleUpdate {
  readonly kind: "keepIdle";
  readonly keepsIdle: boolean;
}

/** Reports that this process has taken over in an upgrade, so the previous one starts to drain. */
interface TookOverUpdate {
  readonly kind: "tookOver";
}

/** Reports that the supervisor is stopping, so no later process accepts from its sockets. */
interface LastDrainUpdate {
  readonly kind: "lastDrain";
  /** Names of the listeners whose sockets belong to the service manager, and must stay open. */
  readonly passed: readonly string[];
}

/** Reports that the replica has started, and that the routing table has caught up with it. */
interface CaughtUpUpdate {
  readonly kind: "caughtUp";
}

/** Whether requests that reach no machine wait for a restarted edge's first sync. */
interface FirstSyncUpdate {
  readonly kind: "firstSync";
  readonly isAwaited: boolean;
}

/** Reports that the routing table has marked apps or hostnames as outdated. See `save-follower.ts`. */
export interface OutdatedRoutes {
  /** Whether any other app may be outdated too. */
  readonly isAny: boolean;
}

export const OUTDATED_ROUTES = eventTopic<OutdatedRoutes>("outdated-routes");

/** An update for every data plane. */
export type PlaneUpdate =
  | ListenerBound
  | ReloadUpdate
  | KeepIdleUpdate
  | TookOverUpdate
  | CaughtUpUpdate
  | FirstSyncUpdate
  | LastDrainUpdate;
