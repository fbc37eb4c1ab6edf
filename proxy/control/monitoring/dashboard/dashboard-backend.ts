/** The interface between the dashboard's API routes and the edge, which supplies their data. */
import type { AppMachines, History } from "../../../table-builder/views/view-schemas.ts";
import type { QueryEdge } from "../../../table-builder/edge-query.ts";
import type { UsageBaseline } from "../../../usage/usage-types.ts";
import type {
  AppDetail,
  AppSearch,
  AppTraffic,
  Fleet,
  QuarantineList,
  RouteExplanation,
  Stalls,
  Whoami,
} from "./api-schemas.ts";
import type {
  HistoryQuery,
  MachinesQuery,
  TypedRequest,
} from "../../../table-builder/views/view-queries.ts";

export interface DashboardOptions {
  readonly host: Pick<Whoami, "node" | "region" | "kind">;
  /** Returns the backend, and loads its code on first use. Null on a host that is not an edge. */
  readonly backend: (() => Promise<DashboardBackend>) | null;
}

/** Any method may reject with `EDGE_SILENT` if another thread does not respond. */
export interface DashboardBackend {
  search(query: SearchQuery): Promise<AppSearch>;
  /** Sends a query to the routing table. */
  readonly ask: QueryEdge;
  /** Returns null if the app does not exist. */
  detail(app: string): Promise<AppDetail | null>;
  machines(query: MachinesQuery): Promise<AppMachines>;
  /** Returns null if the edge does not count usage. */
  traffic(app: string, baseline?: UsageBaseline): AppTraffic | null;
  explain(url: string, request: TypedRequest): Promise<RouteExplanation>;
  fleet(): Promise<Fleet>;
  history(query: HistoryQuery): Promise<History>;
  stalls(): Promise<Stalls>;
  quarantine(): Promise<QuarantineList>;
  /** Returns false if the quarantine has no entry with this ID. */
  release(id: string): Promise<boolean>;
}

export interface SearchQuery {
  readonly text: string;
  readonly limit: number;
  /** Restricts the search to one app. */
  readonly app: string | null;
  /** Selects the apps that follow this ID, in order. */
  readonly after?: string | undefined;
  /** Whether matching prefixes are enough in a large fleet. */
  readonly isQuick?: boolean;
  /** Whether to select only the apps that have a problem. */
  readonly isUnhealthy?: boolean;
}
