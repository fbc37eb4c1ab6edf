/** The queries that the replica thread sends to the edge's routing table and quarantine. */
import type { AdminEdgeQuery } from "../../replica/admin/admin-commands.ts";
import type { ExplainedRequest } from "../../replica/types.ts";
import type { HistoryQuery, MachinesQuery } from "./views/dashboard-backend.ts";

export type EdgeQuery =
  | AdminEdgeQuery
  /** Queries of the dashboard. `proxy/table-builder/views/table-views.ts` defines their results. */
  | { readonly kind: "appSettings"; readonly app: string }
  | ({ readonly kind: "appMachines" } & MachinesQuery)
  | { readonly kind: "routeDecision"; readonly host: string; readonly request: ExplainedRequest }
  | { readonly kind: "hosts" }
  | ({ readonly kind: "history" } & HistoryQuery)
  /** Requests machine usage, for hosts that stop idle machines. */
  | { readonly kind: "usage"; readonly machineIds: readonly string[] }
  /**
   * Counts the requests in flight to a cordoned machine (one that is closed to new requests).
   * Returns null if the count is unknown.
   */
  | { readonly kind: "inFlight"; readonly machineId: string }
  /** Returns `TableOmissions` once the routing table has caught up, or null after `limitMs`. */
  | { readonly kind: "omissions"; readonly limitMs: number };
