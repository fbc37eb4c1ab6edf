/** The queries that the replica thread sends to the edge's routing table and quarantine, and their results. */
import type { AdminEdgeQuery, Http3Status } from "#replica/admin/admin-commands.ts";
import type { TableOmissions } from "#replica/types.ts";
import type { MachineUsage } from "#routing/autostart/autostart-message.ts";
import type { RoutingObstacle } from "#routing/pick/explanation.ts";
import type { BlamedChangeset, Hold, OriginHold } from "#routing/quarantine/quarantine.ts";
import type { RegionConflicts } from "#routing/regions/region-conflicts.ts";
import type { InFlight } from "#routing/routing-table.ts";
import type { AppHealth } from "#routing/table/app-health.ts";
import type { HostView } from "#routing/table/table-inspector.ts";
import type { RequestPlan } from "../data-plane/dry-run/request-plan.ts";
import type { ExplainedRoute, RoutePage } from "./route-views.ts";
import type { HistoryQuery, MachinesQuery } from "./views/view-queries.ts";
import type { AppMachines, History, RouteView, SettingsView } from "./views/view-schemas.ts";

/** Sends a query to the edge. Resolves with null if there is no routing table, or if the edge is stopping. */
export type QueryEdge = <Query extends EdgeQuery>(query: Query) => Promise<ResultOf<Query> | null>;

export type ResultOf<Query extends EdgeQuery> = Query extends { kind: "quarantine"; action: "list" }
  ? QuarantineListing
  : EdgeResults[Query["kind"]];

export type QueryOf<Kind extends EdgeQuery["kind"]> = Extract<EdgeQuery, { kind: Kind }>;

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
  | Exclude<AdminEdgeQuery, { kind: "explain" }>
  | { readonly kind: "explain"; readonly host: string; readonly plan?: RequestPlan | undefined }
  | { readonly kind: "appSettings"; readonly app: string }
  | ({ readonly kind: "appMachines" } & MachinesQuery)
  | { readonly kind: "routeDecision"; readonly plan: RequestPlan }
  | { readonly kind: "appHealth"; readonly apps: readonly string[] }
  | { readonly kind: "unhealthyApps"; readonly after: string; readonly limit: number }
  | { readonly kind: "namedApp"; readonly id: string; readonly hostname: string }
  | { readonly kind: "absentApps"; readonly apps: readonly string[] }
  | { readonly kind: "hosts" }
  | { readonly kind: "downHosts" }
  | { readonly kind: "publishedNames"; readonly names: readonly string[] }
  | ({ readonly kind: "history" } & HistoryQuery)
  | { readonly kind: "usage"; readonly machineIds: readonly string[] }
  | { readonly kind: "inFlight"; readonly machineId: string; readonly isRemoved: boolean }
  | { readonly kind: "obstacle"; readonly machineId: string }
  | { readonly kind: "globalClaims"; readonly app: string; readonly hostname: string }
  | { readonly kind: "regionConflicts" }
  | { readonly kind: "save"; readonly limitMs: number }
  | { readonly kind: "omissions"; readonly limitMs: number };

/** The result of each kind of query. Unless noted otherwise, null means that the routing table is being built. */
export interface EdgeResults {
  routes: RoutePage;
  explain: ExplainedRoute;
  /** Null on an agent. */
  http3: Http3Status | null;
  quarantine:
    | QuarantineListing
    | Hold
    | OriginHold
    | BlamedChangeset
    | { readonly problem: string; readonly isUnsaved?: true };
  appSettings: SettingsView;
  appMachines: AppMachines;
  routeDecision: RouteView;
  appHealth: Pick<AppHealth, "serving" | "problem">[];
  /** The IDs that follow `after`, in order. */
  unhealthyApps: string[];
  /** The app with this ID, or otherwise the one that serves the hostname. Null if there is neither. */
  namedApp: string | null;
  /** The apps that no row refers to. */
  absentApps: string[] | null;
  hosts: readonly HostView[];
  /** The hosts of the regional cluster that are not up. */
  downHosts: readonly HostView[];
  /** The hostname or wildcard that publishes each name, or null if none does. A catch-all is ignored. */
  publishedNames: (string | null)[];
  history: History;
  /** The usage of each machine, for hosts that stop idle machines. */
  usage: MachineUsage[] | null;
  /** The requests to a cordoned machine, or with `isRemoved` to a deleted one. Null if the count is unknown. */
  inFlight: InFlight | null;
  obstacle: RoutingObstacle | null;
  globalClaims: GlobalClaims | null;
  regionConflicts: RegionConflicts | null;
  /** See `TableSaver.awaitSave`. False while the process does not save its routing table. */
  save: boolean;
  /** Null if the routing table has not caught up after `limitMs`. */
  omissions: TableOmissions | null;
}

export interface QuarantineListing {
  readonly holds: readonly Omit<Hold, "previous">[];
  readonly origins: readonly OriginHold[];
  readonly changesets: readonly BlamedChangeset[];
}
