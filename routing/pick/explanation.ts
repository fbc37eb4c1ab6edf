/**
 * Builds the output of `patina explain`: which service a route uses, and why some machines receive
 * no requests.
 */
import { FOREIGN_VALUE } from "#model/rows/foreign-value.ts";
import { decodeTcpService, isTcpProtocol } from "#model/rows/tcp-claims.ts";
import type { CandidateView, ExcludedMachine, ServiceChoice } from "../types.ts";
import { ownListenerAt } from "../table/own-listeners.ts";
import type { Candidates } from "../table/candidates/candidates.ts";
import type { ServiceSelector } from "../table/candidates/fallback-services.ts";
import type { Rows } from "../table/records/rows.ts";
import type { RouteParts } from "../table/app-routes.ts";
import { isHttp, isRoutableState, type MachineRow, type ServiceRow } from "../table/table-rows.ts";
import { isOutboundService, parseServicePlace } from "../table/service-place.ts";

interface ExplainedTable {
  readonly rows: Rows;
  readonly candidates: Candidates;
}

/** Returns whether a candidate still receives traffic outside panic mode, if only a reduced share. */
export function isUsable(
  avoidedFor: CandidateView["avoidedFor"],
): avoidedFor is "" | "slowStart" | "slow" | "unsuccessful" {
  return ["", "slowStart", "slow", "unsuccessful"].includes(avoidedFor);
}

/**
 * Returns the service that receives a route's requests and how it was selected. Scans all of the
 * app's machines.
 */
export function explainService(
  { rows, candidates }: ExplainedTable,
  { appId, service }: RouteParts,
): ServiceChoice {
  const tcp = decodeTcpService(service);
  if (tcp !== null) return { names: [tcp.name], saidBy: "hostname", tcp: tcp.mode };
  if (service !== null) return { names: [service], saidBy: "hostname" };
  const byDefault = rows.defaultServiceOf(appId);
  if (byDefault !== "") return { names: [byDefault], saidBy: "app" };
  const names = new Set<string>();
  const selectService = candidates.fallbacks.selectorOf(rows.apps.find(appId));
  let hasOthers = false;
  for (const machineId of rows.machinesOf(appId)) {
    const services = [...rows.servicesOf(machineId)].filter(({ protocol }) => isHttp(protocol));
    const chosen = selectService(rows.machines.find(machineId));
    if (chosen >= 0) names.add(rows.names.text(chosen));
    hasOthers ||= services.length > Number(chosen >= 0);
  }
  return { names: [...names].toSorted(), saidBy: hasOthers ? "order" : "onlyOne" };
}

/** Returns the app's services that receive no requests for this route, each with the reason. */
export function explainExcluded(parts: ExplainedTable, route: RouteParts): ExcludedMachine[] {
  const { rows } = parts;
  const selection = selectionOf(parts, route);
  const excluded = [...rows.machinesOf(route.appId)].flatMap((machineId) =>
    exclusionsOf(parts, selection, machineId, () => [...rows.servicesOf(machineId)]),
  );
  return excluded.toSorted((left, right) => byText(idOf(left), idOf(right)));
}

/**
 * Like `explainExcluded`, but inspects only the given machines, and only the service of each that the
 * route selects.
 */
export function explainMachines(
  parts: ExplainedTable,
  route: RouteParts,
  machineIds: readonly string[],
): ExcludedMachine[] {
  const { machines, services } = parts.rows;
  const selection = selectionOf(parts, route);
  return machineIds.flatMap((machineId) =>
    exclusionsOf(parts, selection, machineId, (chosen) => {
      const machine = machines.find(machineId);
      const service = chosen === null ? services.first(machine) : services.find(machine, chosen);
      return [services.row(service, machineId)];
    }),
  );
}

/** Returns whether the rows of a machine allow traffic to at least one of its HTTP or TCP services. */
export function hasServingService(
  { rows, candidates }: ExplainedTable,
  machineId: string,
): boolean {
  const machine = rows.machines.row(rows.machines.find(machineId));
  if (!machine || candidates.hostProblemOf(rows.machines.find(machineId)) !== null) return false;
  return [...rows.servicesOf(machineId)].some(
    (one) =>
      (exclusionReason(rows, machine, one, isTcpProtocol(one.protocol)) ??
        addressProblem(rows, candidates, one)) === null,
  );
}

export interface RoutingObstacle {
  /** Why the edge cannot route to a machine. Absent if it can. */
  readonly reason?: string;
  /** True if the edge can use no address of the app on that host, so a deploy there takes nothing from it. */
  readonly isUnaffected?: boolean;
}

export function findObstacle(parts: ExplainedTable, machineId: string): RoutingObstacle {
  if (hasServingService(parts, machineId)) return {};
  const { rows, candidates } = parts;
  const record = rows.machines.find(machineId);
  const machine = rows.machines.row(record);
  const [service] = rows.servicesOf(machineId);
  if (!machine || !service) return { reason: "the machine has not arrived" };
  const reason =
    candidates.hostProblemOf(record) ??
    exclusionReason(rows, machine, service, isTcpProtocol(service.protocol));
  if (reason !== null) return { reason };
  const usesHost = [...rows.machinesOf(machine.appId)].some(
    (id) =>
      rows.machines.row(rows.machines.find(id))?.nodeId === machine.nodeId &&
      hasServingService(parts, id),
  );
  return { reason: addressProblem(rows, candidates, service) ?? "", isUnaffected: !usesHost };
}

interface Selection extends RouteParts {
  readonly selectService: ServiceSelector;
}

function selectionOf({ rows, candidates }: ExplainedTable, route: RouteParts): Selection {
  return { ...route, selectService: candidates.fallbacks.selectorOf(rows.apps.find(route.appId)) };
}

/** `inspected` receives the name of the selected service, or null if the route selects none. */
function exclusionsOf(
  { rows, candidates }: ExplainedTable,
  { appId, service, selectService }: Selection,
  machineId: string,
  inspected: (chosen: string | null) => readonly ServiceRow[],
): ExcludedMachine[] {
  const tcp = decodeTcpService(service);
  const named = tcp?.name ?? service ?? (rows.defaultServiceOf(appId) || undefined);
  const record = rows.machines.find(machineId);
  const machine = rows.machines.row(record);
  if (!machine || rows.services.first(record) === 0) {
    return [{ machineId, serviceName: "", reason: "the machine has no services" }];
  }
  const problem = candidates.hostProblemOf(record);
  if (problem !== null) return [{ machineId, serviceName: "", reason: problem }];
  if (named !== undefined && rows.services.find(record, named) === 0) {
    const reason = `the machine has no service named "${named}"`;
    return [{ machineId, serviceName: "", reason, isMismatch: true }];
  }
  const fallback = named === undefined ? rows.fallbackService(record) : -1;
  const chosen = named ?? (fallback < 0 ? null : rows.names.text(fallback));
  if (fallback >= 0 && selectService(record) < 0) {
    const reason = `its service is not chosen by name; to use it, set the hostname's "service" or the app's "default_service"`;
    return [{ machineId, serviceName: chosen ?? "", reason, isMismatch: true }];
  }
  return inspected(chosen).flatMap((one) => {
    const reason =
      chosen === null || one.name === chosen || one.address === FOREIGN_VALUE
        ? (exclusionReason(rows, machine, one, tcp !== null) ??
          addressProblem(rows, candidates, one) ??
          (candidates.isSupersededDashboard(
            rows.apps.find(appId),
            rows.services.find(record, one.name),
          )
            ? "this edge serves its own dashboard"
            : null))
        : `${tcp === null ? "requests" : "connections"} go to the service "${chosen}"`;
    if (reason === null) return [];
    const isMismatch = reason === protocolProblem(one, tcp !== null);
    return { machineId, serviceName: one.name, reason, ...(isMismatch && { isMismatch }) };
  });
}

function idOf({ machineId, serviceName }: ExcludedMachine): string {
  return `${machineId}/${serviceName}`;
}

function byText(left: string, right: string): number {
  return left < right ? -1 : Number(left > right);
}

function protocolProblem({ protocol }: ServiceRow, isTcp: boolean): string | null {
  if (!isTcp) return isHttp(protocol) ? null : `its protocol "${protocol}" is not an HTTP protocol`;
  return isTcpProtocol(protocol) ? null : `its protocol "${protocol}" is neither "tcp" nor "tls"`;
}

/**
 * Returns the reason why a service receives no traffic, ignoring problems with its address, or null
 * if there is none.
 */
function exclusionReason(
  rows: Rows,
  machine: MachineRow,
  service: ServiceRow,
  isTcp: boolean,
): string | null {
  if (machine.state === FOREIGN_VALUE) return `the machine ${NOT_BY_OWNER}`;
  if (service.address === FOREIGN_VALUE) return `the service ${NOT_BY_OWNER}`;
  if (rows.checks.hasCordon(rows.machines.find(machine.id))) return "the machine is cordoned";
  if (!isRoutableState(machine.state)) return `the machine's state is "${machine.state}"`;
  const mismatch = protocolProblem(service, isTcp);
  if (mismatch !== null) return mismatch;
  if (rows.isPassing(machine.id, service.name)) return null;
  const { checks, machines } = rows;
  for (let one = checks.first(machines.find(machine.id)); one !== 0; one = checks.next(one)) {
    if (checks.row(one, machine.id).status === FOREIGN_VALUE) return `a check ${NOT_BY_OWNER}`;
  }
  return "a check is not passing";
}

function addressProblem(
  rows: Rows,
  candidates: Candidates,
  { machineId, name, address }: ServiceRow,
): string | null {
  const place = parseServicePlace(address);
  if (place === null) return `"${address}" is not a valid IP address and port`;
  const service = rows.services.find(rows.machines.find(machineId), name);
  const ofHost = candidates.hostAddresses.problemOf(service, candidates.own);
  if (ofHost !== null) return `"${address}" ${ofHost}`;
  if (candidates.isOutside(service)) {
    return `"${address}" is outside routing.machine_networks`;
  }
  const { via } = place;
  if (via !== undefined && via.name !== candidates.ownNodeId)
    return via.relay || isOutboundService(via, machineId)
      ? null
      : `its socket is on ${via.name}, whose relay.mode is not "on"`;
  const listener = ownListenerAt(place, candidates.own);
  return (
    listener &&
    `"${address}" is this edge's own ${listener.name} listener and cannot be used as an upstream`
  );
}

const NOT_BY_OWNER =
  "was modified by a host other than its owner (routing.owner_writes_only); publish the" +
  " machine again";
