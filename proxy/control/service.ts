/**
 * The contract of a control service, which is a platform feature that runs on a replica's thread.
 * `service-declarations.ts` covers its metrics, errors and tables, and
 * `docs/internals/adding-a-control-service.md` shows how to write one.
 */
import type { Logger } from "#base/logger.ts";
import type { MetricSlots, MetricWriter } from "#base/shared-memory/metric-slots.ts";
import type { ApiDescription } from "#replica/api/api-description.ts";
import type { ApiRequest } from "#replica/api/server/api-request.ts";
import type { ApiHandlers } from "#replica/api/server/api-server.ts";
import type { ApiRoute } from "#replica/api/server/route-table.ts";
import type { Replica } from "#replica/replica.ts";
import type { ObjectKind } from "#replica/store/write/objects.ts";
import type { RateTablePlan } from "#routing/rates/rate-table.ts";
import type { SharedTablePlan } from "#routing/table/shared-table.ts";
import type { PatinaConfig } from "../config/config.ts";
import type { Mode, Cluster } from "../config/host-role.ts";
import type { HostUpdate } from "../data-plane/updates.ts";
import type { InFlight } from "#routing/routing-table.ts";
import type { QueryEdge } from "../table-builder/edge-query.ts";
import type { UsagePlan } from "../usage/usage-layout.ts";
import type { Members } from "./member-api.ts";
import type { TokenInfo } from "./token-info.ts";

/** `State` is the service's running instance, which its routes and later services receive. */
export interface ControlService<State extends object = object> {
  readonly name: string;
  /** The roles through which lower layers find this service. */
  readonly roles?: readonly ServiceRole<State>[];
  /** The service's API routes. They respond with 404 on a host that does not run the service. */
  readonly routes?: readonly ServiceRoute<State>[];
  /** Whether the routes write cluster-wide data, so that a restricted host must reject them. */
  readonly needsMembership?: boolean;
  /** Whether the service acts in the host's name, so that a clone or a superseded copy must not start it. */
  readonly needsOwnName?: boolean;
  /** Loads the description of the routes for the OpenAPI document. */
  readonly describe?: () => Promise<ApiDescription>;
  /** Returns null if this host does not run the service. An exception fails the host's startup. */
  start(
    context: ControlContext,
  ): Promise<(State & ServiceHooks) | null> | (State & ServiceHooks) | null;
}

/**
 * The part of a service that a lower layer needs. That layer cannot import the service, so it declares a role and
 * passes it to `find`. The service lists the role in `roles`.
 */
export interface ServiceRole<Part extends object> {
  readonly name: string;
  /** Never set. It makes the compiler compare the service's instance with `Part`. */
  accept?(instance: Part): void;
}

/** Identifies a service for `find`. */
export type ServiceKey<State extends object> = ControlService<State> | ServiceRole<State>;

/** The optional members of a running service. Only one service may supply each of the API's hooks. */
export interface ServiceHooks extends Omit<ApiHandlers, "routes"> {
  /**
   * Runs after `ControlContext.resources` is disposed, for cleanup that must be awaited or depends on `leave`.
   * `leave` is true if the host is leaving the cluster, and false if only its process is being replaced.
   */
  stop?(options: { readonly leave: boolean }): Promise<void> | void;
}

export interface ServiceRoute<State> extends Omit<ApiRoute, "handle" | "forward"> {
  /**
   * By default, any request except a `PUT` waits while this host lacks the cluster's rows. With a kind of
   * object, it waits only if the object `{id}` is missing. With `false`, it never waits.
   */
  readonly needsRows?: ObjectKind | false;
  /**
   * Returns the host that must serve a request with a cluster token. With null or this host's name, `handle`
   * serves it. The receiver calls this function again.
   */
  forwardTo?(
    request: ServiceRequest,
    state: State,
    members: Members,
  ): Promise<string | null> | string | null;
  handle(request: ServiceRequest, state: State): Promise<void> | void;
}

export interface ServiceRequest extends ApiRequest {
  readonly token: TokenInfo | null;
}

export interface ControlContext {
  /** The host's config. For the global cluster, its replica's sections replace the regional ones. */
  readonly config: PatinaConfig;
  readonly mode: Mode;
  /** An edge with `[global]` runs two replicas, and starts each service once for each of them. */
  readonly cluster: Cluster;
  /** The directory for the host's own files, which are not replicated. */
  readonly stateFolder: string;
  readonly replica: Replica;
  /** Resolves when the replica is first complete. `replica.completeness` has the current state. */
  readonly synced: Promise<void>;
  /**
   * The service's timers, channels and watches. They are disposed in reverse order when the service stops or
   * the host's startup fails. API requests may still be in progress then.
   */
  readonly resources: DisposableStack;
  readonly log: Logger;
  readonly metrics: MetricWriter;
  readonly shared: SharedMemory;
  readonly queryEdge: QueryEdge;
  /**
   * Counts this edge's requests to a cordoned or removed machine, after the routing table has caught up with the
   * database. Returns null if the count is unknown. Undefined on a worker host.
   */
  readonly countInFlight:
    | ((machineId: string, isRemoved: boolean) => Promise<InFlight | null>)
    | undefined;
  /** Reports that the database is current, on a host whose data source is not the replica's peers. */
  readonly reportCurrent: () => void;
  /** Reports whether this host has been removed from the cluster or superseded. It is then not ready. */
  readonly reportRemoved: (isRemoved: boolean, reason?: string) => void;
  /** Reports why this host cannot do one of its jobs, or null once it can. An agent is then not ready. */
  readonly reportImpairment?: (job: "signer" | "uplink", reason: string | null) => void;
  /** Reports that the Kubernetes source has checked the saved endpoints. A starting edge waits for that. */
  readonly reportEndpointsChecked?: () => void;
  /** Reports whether this host gets current routes from Kubernetes, so that it stays ready without peers. */
  readonly reportOwnRoutes?: (hasOwnRoutes: boolean) => void;
  /** Path of the addon that contains the ngtcp2 backend. */
  readonly quicAddonPath?: string | undefined;
  /** Passes the status or round-trip time of a host that is not a member to the routing table. */
  readonly reportHost: (update: HostUpdate) => void;
  /** Returns the instance of a service that is earlier in the list, or null if it does not run here. */
  readonly find: <State extends object>(service: ServiceKey<State>) => State | null;
}

/** The part of the context that is the same for all services. */
export type HostContext = Omit<ControlContext, "find" | "resources">;

/** Memory that the replica's thread shares with the threads that proxy requests. */
interface SharedMemory {
  /** The metrics of all threads. */
  readonly metrics: MetricSlots;
  /** One `RecordRing` of slow and failed requests per data plane. */
  readonly requestRings: readonly SharedArrayBuffer[];
  /** The counters of each app and machine. Undefined if the host does not count usage. */
  readonly usage: UsagePlan | undefined;
  /** The routing table's load counters. Null if the replica has no routing table. */
  readonly cells: SharedTablePlan["cells"] | null;
  /** The usage of rate limits. It is null exactly if `cells` is. */
  readonly rates: RateTablePlan | null;
}
