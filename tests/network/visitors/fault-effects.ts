/** Decides which faults can explain that a request has failed, was repeated or was refused. */
import {
  appliedBy,
  type Excuse,
  type Limits,
  RELAY_WAIT_MS,
  SYNC_WAIT_MS,
  TOLERATED_OUTAGE_MS,
  untilRecovered,
} from "./exceptions.ts";
import {
  type Change,
  type Fault,
  type History,
  overlaps,
  type Receipt,
  type Visit,
} from "./history.ts";
import { OUTBOUND_ONLY_HOST } from "./layout.ts";

/** A request, and the parts of its run that the checks need. */
export interface Context {
  readonly history: History;
  readonly limits: Limits;
  readonly visit: Visit;
  readonly receipts: readonly Receipt[];
}

/** A machine to which a request was sent, or may have been. */
export type Target = Pick<Receipt, "app" | "host">;

/** Returns the fault that allows an edge to refuse the request's connection. */
export function findRefusalCause(context: Context, edge: string): Fault | undefined {
  return unrecovered(context).find(({ kind, host }) => host === edge && isHostDown(kind));
}

/** Returns the faults that allow the edge to repeat the request, once for each. */
export function findRetryCauses(context: Context): Fault[] {
  const { history, limits, visit, receipts } = context;
  return history.faults.filter((fault) => {
    // The request ends together with its edge's process.
    if (fault.host === visit.edge && endsEdgeProcess(fault.kind)) return false;
    if (!receipts.some((receipt) => isOnPath(context, fault, receipt))) return false;
    // TCP backs off, so a connection stays silent for a while after its line is repaired.
    if (fault.kind === "interrupt") return overlaps(untilRecovered(fault, limits), visit);
    return wasOpenDuring(context, fault);
  });
}

/** Returns the fault that has broken the request's connection to its edge or to one of the targets. */
export function findInFlightCause(context: Context, targets: readonly Target[]): Fault | undefined {
  const { history, limits, visit } = context;
  return history.faults.find((fault) => {
    const isOnEdge = fault.host === visit.edge && endsEdgeProcess(fault.kind);
    if (!isOnEdge && !targets.some((target) => isOnPath(context, fault, target))) return false;
    if (fault.kind !== "interrupt") return wasOpenDuring(context, fault);
    // An outage only delays tunnels, and responses that have begun.
    if (visit.failure !== "502 UPSTREAM_RESET") return false;
    const undetected = { startMs: fault.startMs, endMs: fault.startMs + limits.silenceMs };
    return fault.endMs - fault.startMs >= TOLERATED_OUTAGE_MS && overlaps(undetected, visit);
  });
}

/** Returns the drain that has closed the request's connection. */
export function findDrainCause(context: Context): Fault | undefined {
  const { history, limits, visit, receipts } = context;
  const edges = [visit.edge, ...receipts.map(({ host }) => history.gateways[host])];
  return history.faults.find((fault) => {
    const { kind, host, startMs } = fault;
    if (kind === "freeze-main") return wasClosedByStandby(context, fault);
    if (!overlaps({ startMs, endMs: appliedBy(fault, limits) + limits.closeMs }, visit))
      return false;
    const isStop = kind === "stop" || kind === "wipe";
    const isRelayStopped = isStop && receipts.some((receipt) => receipt.host === host);
    const hasExpired = visit.endMs >= startMs + limits.drainMs - limits.closeMs;
    if (visit.failure === "closed with 1001" || (hasExpired && isStalledByOutage(context)))
      return isRelayStopped || (edges.includes(host) && (isStop || isHandover(kind)));
    if (visit.protocol === "tcp") return isRelayStopped && visit.endMs >= startMs + TCP_DRAIN_MS;
    // HTTP/1.1 cannot announce that an idle connection is about to close.
    const wasIdle = visit.protocol === "http1-kept" && visit.isReused && receipts.length === 0;
    return wasIdle && isStop && host === visit.edge && !hasStatus(visit);
  });
}

/**
 * Explains why an edge has reached none of an app's machines. `placements` are those that the edge may
 * have had, oldest first.
 */
export function explainNoMachine(
  context: Context,
  placements: readonly Change<readonly string[]>[],
): Excuse | undefined {
  const { edge } = context.visit;
  const faults = unrecovered(context);
  const onEdge = faults.filter(({ host }) => host === edge);
  const isolation = onEdge.find(({ kind }) => kind === "interrupt");
  for (const [at, { value: hosts, atMs }] of [...placements.entries()].reverse()) {
    const outages = hosts.map((host) => faults.findLast((one) => cutsOff(context, one, host)));
    if (outages.every((outage) => outage !== undefined)) {
      const emptied = { startMs: atMs, endMs: placements[at + 1]?.atMs ?? Infinity };
      const latest = faults.findLast((fault) => outages.includes(fault));
      const exception = latest?.kind === "crash-relay" ? "late relay" : "no healthy machine";
      return { exception, cause: latest ?? emptied };
    }
    const hasOwnMachine = hosts.some((host, index) => host === edge && !outages[index]);
    if (isolation && !hasOwnMachine) return { exception: "isolated edge", cause: isolation };
  }
  const restart = onEdge.find(
    ({ kind, endMs }) =>
      (kind === "stop" || endsEdgeProcess(kind)) && context.visit.endMs >= endMs + SYNC_WAIT_MS,
  );
  return restart && placements.length > 1
    ? { exception: "late first sync", cause: restart }
    : undefined;
}

/** Returns whether a request's failure is a complete response, rather than a broken connection. */
export function hasStatus({ failure }: Visit): boolean {
  return /^\d{3}\b/.test(failure ?? "");
}

/** Returns whether a WebSocket has opened during a freeze, and was closed when the standby drained after it. */
function wasClosedByStandby({ limits, visit }: Context, freeze: Fault): boolean {
  if (visit.failure !== "closed with 1001" || visit.edge !== freeze.host) return false;
  const wasAccepted =
    visit.startMs >= freeze.startMs && visit.startMs <= freeze.endMs + limits.closeMs;
  return wasAccepted && visit.endMs >= freeze.endMs;
}

/** Only an outage between the edge and the backend can make a response take as long as a drain. */
function isStalledByOutage(context: Context): boolean {
  return unrecovered(context).some(
    (fault) =>
      fault.kind === "interrupt" &&
      context.receipts.some((receipt) => isOnPath(context, fault, receipt)),
  );
}

function unrecovered({ history, limits, visit }: Context): Fault[] {
  return history.faults.filter((fault) => overlaps(untilRecovered(fault, limits), visit));
}

/** Returns whether a fault breaks the connections between the request's edge and a target. */
function isOnPath({ history, visit }: Context, fault: Fault, target: Target): boolean {
  const lastEdge = history.gateways[target.host] ?? visit.edge;
  const hosts = [visit.edge, lastEdge, target.host];
  switch (fault.kind) {
    case "kill":
      return hosts.includes(fault.host);
    case "interrupt":
      return hosts.includes(fault.host) && target.host !== visit.edge;
    case "crash-main":
    case "freeze-main":
      return fault.host === lastEdge;
    case "crash-relay":
    case "freeze-relay":
      // An edge reaches its own machines directly, and an outbound-only host through its own relay.
      if (fault.host === lastEdge) return target.host === OUTBOUND_ONLY_HOST;
      return fault.host === target.host;
    case "crash-backend":
      return fault.host === target.host && fault.app === target.app;
    default:
      return false;
  }
}

/** Returns whether the request can have used a connection of a process that has crashed or was frozen. */
function wasOpenDuring({ limits, visit }: Context, fault: Fault): boolean {
  // A frozen process accepts no connection, but requests still enter those that it has.
  const isNewConnection =
    fault.kind === "freeze-main" && fault.host === visit.edge && !visit.isReused;
  const isFreeze = fault.kind === "freeze-main" || fault.kind === "freeze-relay";
  const endMs = isFreeze && !isNewConnection ? fault.endMs : fault.appliedMs;
  return overlaps({ startMs: fault.startMs, endMs: endMs + limits.closeMs }, visit);
}

/** Returns whether a fault makes a host's machines unreachable. A crash does so only if a new relay is late. */
function cutsOff(context: Context, fault: Fault, host: string): boolean {
  const { history, visit } = context;
  // An edge keeps its own machines through a restart, but must publish them again after a wipe.
  if (host === visit.edge) return fault.host === host && fault.kind === "wipe";
  const isRelayLate = fault.kind === "crash-relay" && visit.endMs >= fault.startMs + RELAY_WAIT_MS;
  if (isRelayLate || fault.kind === "freeze-relay")
    return isOnPath(context, fault, { app: "", host });
  const isGateway = fault.host === history.gateways[host] && fault.host !== visit.edge;
  if (fault.kind === "freeze-main") return isGateway;
  return (
    (isHostDown(fault.kind) || fault.kind === "interrupt") && (fault.host === host || isGateway)
  );
}

function isHostDown(kind: Fault["kind"]): boolean {
  return kind === "stop" || kind === "kill" || kind === "wipe";
}

function isHandover(kind: Fault["kind"]): boolean {
  return kind === "reload" || kind === "upgrade" || kind === "new-release";
}

function endsEdgeProcess(kind: Fault["kind"]): boolean {
  return kind === "kill" || kind === "crash-main" || kind === "freeze-main";
}

/** A stopping host's relay closes TCP connections after this time. */
const TCP_DRAIN_MS = 5_000;
