/** The queries that the replica thread sends to the edge's routing table and quarantine. */
import type { AdminEdgeQuery } from "../../replica/admin/admin-commands.ts";
import type { ExplainedRequest } from "../../replica/types.ts";
import type { HistoryQuery, MachinesQuery } from "./views/view-queries.ts";

/** The rows of other regions that a new row in this region would take priority over. */
export interface GlobalClaims {
  /** The app that receives the hostname's requests, or null if there is none. */
  readonly hostnameApp: string | null;
  /** The names of the app's settings and access rules, if only the global cluster has its row. */
  readonly settingNames: readonly string[];
}

/** The queries that the table thread responds to. The main thread handles the others itself. */
export type TableQuery = Exclude<EdgeQuery, { kind: "quarantine" | "http3" }>;

export type EdgeQuery =
  | AdminEdgeQuery
  /** Queries of the dashboard. `proxy/table-builder/views/table-views.ts` defines their results. */
  | { readonly kind: "appSettings"; readonly app: string }
  | ({ readonly kind: "appMachines" } & MachinesQuery)
  | { readonly kind: "routeDecision"; readonly host: string; readonly request: ExplainedRequest }
  | { readonly kind: "servingCounts"; readonly apps: readonly string[] }
  | { readonly kind: "hosts" }
  /** Lists the hosts of the regional cluster that are not up. */
  | { readonly kind: "downHosts" }
  /** Returns for each name the hostname or wildcard that publishes it, or null. It ignores a catch-all. */
  | { readonly kind: "publishedNames"; readonly names: readonly string[] }
  | ({ readonly kind: "history" } & HistoryQuery)
  /** Requests machine usage, for hosts that stop idle machines. */
  | { readonly kind: "usage"; readonly machineIds: readonly string[] }
  /**
   * Counts the requests in flight to a cordoned machine (one that is closed to new requests), or with
   * `isRemoved` to a deleted machine. Returns `InFlight`, or null if the count is unknown.
   */
  | { readonly kind: "inFlight"; readonly machineId: string; readonly isRemoved: boolean }
  /** Returns a `RoutingObstacle`, or null while the routing table is being built. */
  | { readonly kind: "obstacle"; readonly machineId: string }
  /** Returns `GlobalClaims`, or null while the routing table is being built. */
  | { readonly kind: "globalClaims"; readonly app: string; readonly hostname: string }
  /** Returns those of the apps that no row refers to, or null while the routing table is being built. */
  | { readonly kind: "absentApps"; readonly apps: readonly string[] }
  /** Returns `RegionConflicts`, or null while the routing table is being built. */
  | { readonly kind: "regionConflicts" }
  /** See `TableSaver.awaitSave`. Returns false while the process does not save its routing table. */
  | { readonly kind: "save"; readonly limitMs: number }
  /** Returns `TableOmissions` once the routing table has caught up, or null after `limitMs`. */
  | { readonly kind: "omissions"; readonly limitMs: number };
