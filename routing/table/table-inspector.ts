/** Reads hosts and machines from the routing table for display. It runs on the table's own thread. */
import { isLoopbackHost } from "#base/net/host-port.ts";
import { decodeTcpService, encodeTcpService, TCP_MODES } from "#model/rows/tcp-claims.ts";
import type { ActorId } from "#replica/types.ts";
import { explainMachines, findObstacle, type RoutingObstacle } from "../pick/explanation.ts";
import { globalNodeOf, isGatewayApp, isGlobalNode } from "../regions/global-rows.ts";
import { findRegionConflicts, type RegionConflicts } from "../regions/region-conflicts.ts";
import type { Candidate, Explanation } from "../types.ts";
import { type AppHealth, countParts, healthOf } from "./app-health.ts";
import { appRouteOf, type RouteParts } from "./app-routes.ts";
import type { Candidates } from "./candidates/candidates.ts";
import type { HostStatus } from "./cells/host-status.ts";
import type { Rows } from "./records/rows.ts";
import { SCAN_STEP_RECORDS } from "./scan-steps.ts";
import type { TableReader } from "./table-reader.ts";
import { isHttp, type NodeRow, type ServiceRow } from "./table-rows.ts";
import { tcpRouteOf } from "./tcp-routes.ts";

/** A host's membership in one cluster. An edge that is in both clusters has two of these. */
export interface HostView extends NodeRow {
  readonly cluster: "regional" | "global";
  /** Whether SWIM reports the host as up. It never reports on the local replica. */
  readonly isUp: boolean;
  readonly hasMachines: boolean;
  readonly rttMs: number | null;
}

interface TableInspectorParts {
  readonly rows: Rows;
  readonly candidates: Candidates;
  readonly hostStatus: HostStatus;
  readonly reader: TableReader;
}

export class TableInspector {
  readonly #parts: TableInspectorParts;

  constructor(parts: TableInspectorParts) {
    this.#parts = parts;
  }

  /** Lists all hosts that have a `nodes` row. A row that registers a replica ID is not a host. */
  hosts(): HostView[] {
    const { rows, hostStatus } = this.#parts;
    return [...rows.nodes.all()].flatMap((node): HostView[] => {
      const row = rows.nodes.row(node);
      if (row === undefined || row.kind === "actor") return [];
      return [
        {
          ...row,
          id: nameOf(row.id),
          cluster: isGlobalNode(row.id) ? "global" : "regional",
          isUp: hostStatus.isUp(row.actorId),
          hasMachines: rows.nodes.firstMachine(node) !== 0,
          rttMs: hostStatus.rttMs(node),
        },
      ];
    });
  }

  /** Returns the name of the host that runs a replica, or null if it is unknown. */
  hostOf(actorId: ActorId): string | null {
    const { nodes } = this.#parts.rows;
    const node = nodes.ofActor(actorId);
    return node === 0 ? null : nameOf(nodes.id(node));
  }

  regionConflicts(): RegionConflicts {
    const { rows } = this.#parts;
    return findRegionConflicts(rows.covered.differing(), (key) => rows.row(key));
  }

  /** Returns whether any settings, hostname, machine or other region refers to the app. */
  hasApp(appId: string): boolean {
    return this.#parts.rows.apps.find(appId) !== 0;
  }

  /** Returns whether a normalized hostname or pattern is published exactly as written. */
  hasHostname(hostname: string): boolean {
    return this.#parts.rows.hostnames.find(hostname) !== 0;
  }

  machinesOf(appId: string): Iterable<string> {
    return this.#parts.rows.machinesOf(appId);
  }

  obstacleOf(machineId: string): RoutingObstacle {
    return findObstacle(this.#parts, machineId);
  }

  /** Returns whether an app is closed because it was deleted while it had access rules. */
  isDeleted(appId: string): boolean {
    return this.#parts.rows.apps.isDeleted(appId);
  }

  healthOf(appId: string, limits: Parameters<typeof healthOf>[2]): AppHealth {
    return healthOf(this.#parts, this.#parts.rows.apps.find(appId), limits);
  }

  /** Returns the IDs of the apps whose `healthOf` has a problem. The routing table may change at each yield. */
  *findUnhealthy(clock: () => number, rowsMax: number): Generator<void, Set<string>> {
    const { apps } = this.#parts.rows;
    const found = new Set<string>();
    const limits = { nowMs: clock(), rowsMax };
    let records = 0;
    for (const app of apps.scan()) {
      const { problem, machines, rows } = healthOf(this.#parts, app, limits);
      if (problem !== null && !isGatewayApp(apps.id(app))) found.add(apps.id(app));
      records += 1 + machines + rows;
      if (records < SCAN_STEP_RECORDS) continue;
      yield;
      records = 0;
      limits.nowMs = clock();
    }
    return found;
  }

  /**
   * Returns whether a candidate is on loopback and has only a placeholder as its distance, because it or the
   * edge has no region. Picks use the placeholder, so that such machines share the traffic with others.
   */
  isLocal({ host, region, isMeasured, isRegion }: Candidate): boolean {
    const hasRegions = region !== "" && this.#parts.candidates.region !== "";
    return !isMeasured && !isRegion && !hasRegions && isLoopbackHost(host);
  }

  /** Returns a machine's service with this name, or else any of its services. */
  serviceOf(machineId: string, name: string | undefined): ServiceRow | undefined {
    const { machines, services } = this.#parts.rows;
    const machine = machines.find(machineId);
    const service = (name !== undefined && services.find(machine, name)) || services.first(machine);
    return service === 0 ? undefined : services.row(service, machineId);
  }

  /** Returns the number of a machine's services and checks, which determines the cost of explaining it. */
  sizeOf(machineId: string): number {
    const { rows } = this.#parts;
    return countParts(rows, rows.machines.find(machineId));
  }

  /** Yields the machine's services that a hostname or rule selects, named as in a `hostnames` row. */
  *namedServicesOf(appId: string, machineId: string): Generator<string> {
    const { rows } = this.#parts;
    const { routes } = rows.apps;
    const app = rows.apps.find(appId);
    const isRuleTarget = rows.apps.isRuleTarget(app);
    if (!isRuleTarget && routes.first(app) === 0) return;
    const hasHostname = (name: string): boolean =>
      routes.hostnameCount(routes.find(app, rows.names.find(name))) > 0;
    for (const { name, protocol } of rows.servicesOf(machineId)) {
      if ((isRuleTarget && isHttp(protocol)) || hasHostname(name)) yield name;
      yield* TCP_MODES.map((mode) => encodeTcpService({ mode, name })).filter(hasHostname);
    }
  }

  /**
   * Like `RoutingTable.explain`, but its cost is bounded for an app of any size. It returns only the
   * `nearest` candidates, and the exclusions among `machineIds`.
   */
  explain(
    route: RouteParts,
    scope: { readonly machineIds: readonly string[]; readonly nearest: number },
    nowMs: number,
  ): Pick<Explanation, "candidates" | "excluded"> {
    const tcp = decodeTcpService(route.service);
    const host = tcp
      ? tcpRouteOf(route.appId, tcp.name)
      : appRouteOf(route.appId, route.service ?? "");
    return {
      candidates: this.#parts.reader.candidates(host, nowMs, scope.nearest),
      excluded: explainMachines(this.#parts, route, scope.machineIds),
    };
  }
}

function nameOf(nodeId: string): string {
  return isGlobalNode(nodeId) ? nodeId.slice(globalNodeOf("").length) : nodeId;
}
