/** Creates this edge's report: its traffic, its distances, and the problems that it can see. */
import type {
  FleetProblem,
  QuarantineEntry,
} from "../../../table-builder/views/dashboard-types.ts";
import type { ActorId, IsolationState } from "../../../../replica/types.ts";
import type { HostView } from "../../../../routing/table/table-inspector.ts";
import { truncate } from "../../../table-builder/views/setting-text.ts";
import { REPORT_ITEMS_MAX, TEXT_LENGTH_MAX, type EdgeReport } from "./edge-report.ts";
import type { TrafficSampler } from "./traffic-sampler.ts";

/** The fields of `GET /v1/status` that indicate problems. */
export interface ReplicaStatus {
  readonly braked: readonly ActorId[];
  readonly fault: string | null;
  readonly certificate: { readonly expiresAt: string } | null;
  readonly isolation: IsolationState | null;
  readonly namesake: { readonly address: string } | null;
  readonly removed: { readonly rows: number; readonly isRecent: boolean };
  readonly unresolved: number;
}

export interface EdgeState {
  readonly node: string;
  readonly actorId: ActorId;
  readonly nowMs: number;
  readonly status: ReplicaStatus;
  /** The hosts of both clusters. */
  readonly hosts: readonly HostView[];
  /** The worker hosts whose status this edge knows. */
  readonly workers: readonly HostView[];
  readonly quarantine: readonly QuarantineEntry[];
  /** The times of the stall reports. */
  readonly stallsMs: readonly number[];
  readonly isStale: boolean;
  readonly connections: number;
  /** The earliest expiry of the HTTPS listener's certificate files, or 0 if there are none. */
  readonly httpsExpiryMs: number;
  /** The time from which one of those certificates is overdue for renewal. */
  readonly httpsRenewByMs: number;
  readonly sampler: Pick<TrafficSampler, "points" | "flows">;
}

export function createReport(state: EdgeState): EdgeReport {
  const { nowMs, isStale, connections, sampler } = state;
  const problems = [...edgeProblems(state), ...clusterProblems(state)].map((problem) => ({
    ...problem,
    subject: truncate(problem.subject, TEXT_LENGTH_MAX),
    message: truncate(problem.message, TEXT_LENGTH_MAX),
  }));
  return {
    timeMs: nowMs,
    isStale,
    connections: Math.max(connections, 0),
    problems: problems.slice(0, REPORT_ITEMS_MAX),
    flows: forReport(sampler.flows),
    rtts: forReport(rttsOf(state.hosts)),
    points: [...sampler.points],
  };
}

function edgeProblems(state: EdgeState): FleetProblem[] {
  const { node, nowMs, status } = state;
  const problems: FleetProblem[] = [];
  const add = (kind: FleetProblem["kind"], severity: FleetProblem["severity"], message: string) =>
    problems.push({ kind, severity, subject: node, message });
  if (state.isStale) add("edge-stale", "critical", `The routes of ${node} may be out of date.`);
  if (status.isolation !== null) {
    add("edge-stale", "critical", `No peer responds to ${node}: ${status.isolation.cause}.`);
  }
  if (status.fault !== null) {
    add("edge-fault", "critical", `${node} cannot write its database: ${status.fault}.`);
  }
  if (status.namesake !== null) {
    const text = `The host at ${status.namesake.address} also uses the name ${node}.`;
    add("edge-fault", "critical", text);
  }
  if (status.removed.isRecent) {
    const text = `A repair or an audit has removed ${countOf(status.removed.rows, "row")} on ${node}. Run patina collect removed there.`;
    add("rows-removed", "warning", text);
  }
  if (status.unresolved > 0) {
    const text = `${node} differs from a peer in ${countOf(status.unresolved, "row")}. Run patina status there.`;
    add("rows-unresolved", "warning", text);
  }
  const held = state.quarantine.filter(({ expires_at }) => expires_at !== null).length;
  if (held > 0) {
    add("quarantine", "critical", `${node} has ${countOf(held, "change")} in quarantine.`);
  }
  const stalls = state.stallsMs.filter((timeMs) => nowMs - timeMs < RECENT_STALL_MS).length;
  if (stalls > 0) {
    const text = `${node} has stalled or crashed ${countOf(stalls, "time")} in the last 15 minutes.`;
    add("edge-stalled", "warning", text);
  }
  const gossipExpiryMs = status.certificate === null ? 0 : Date.parse(status.certificate.expiresAt);
  const expiries = [
    ["A gossip", gossipExpiryMs, gossipExpiryMs - EXPIRY_WARNING_MS],
    ["An HTTPS", state.httpsExpiryMs, state.httpsRenewByMs],
  ] as const;
  for (const [which, expiryMs, renewByMs] of expiries) {
    if (expiryMs === 0 || nowMs < renewByMs) continue;
    const text = `${which} certificate of ${node} ${expiryText(expiryMs, nowMs)}.`;
    add("certificate", expiryMs <= nowMs ? "critical" : "warning", text);
  }
  return problems;
}

/** All edges of a cluster report these problems in the same words, so the overview lists them once. */
function clusterProblems({ node, actorId, status, hosts, workers }: EdgeState): FleetProblem[] {
  const throttled = status.braked.slice(0, LISTED_MAX).map((writer): FleetProblem => {
    const name = writer === actorId ? node : hosts.find((host) => host.actorId === writer)?.id;
    const subject = name ?? writer;
    const message = `${subject} is writing too fast, so its changes are being delayed.`;
    return { kind: "writer-throttled", severity: "warning", subject, message };
  });
  const down = workers
    .filter(({ isUp }) => !isUp)
    .toSorted(
      (one, other) =>
        Number(other.hasMachines) - Number(one.hasMachines) || (one.id < other.id ? -1 : 1),
    );
  const listed = down.slice(0, LISTED_MAX).map(({ id, hasMachines }): FleetProblem => {
    const message = `The worker host ${id} is down${hasMachines ? "" : ", and has no machines"}.`;
    return {
      kind: "host-down",
      severity: hasMachines ? "critical" : "warning",
      subject: id,
      message,
    };
  });
  const next = down[LISTED_MAX];
  if (next !== undefined) {
    const message = `${down.length} worker hosts are down in total, including ${next.id}.`;
    listed.push({ kind: "host-down", severity: "critical", subject: next.id, message });
  }
  return [...listed, ...throttled];
}

export function expiryText(expiryMs: number, nowMs: number): string {
  const time = new Date(expiryMs).toISOString().slice(0, 16).replace("T", " ");
  return `${expiryMs <= nowMs ? "expired" : "expires"} on ${time} UTC`;
}

function rttsOf(hosts: readonly HostView[]): [string, number][] {
  const lowest = new Map<string, number>();
  for (const { region, rttMs, isUp } of hosts) {
    if (rttMs === null || !isUp) continue;
    const key = region.toLowerCase();
    lowest.set(key, Math.min(lowest.get(key) ?? Infinity, rttMs));
  }
  return [...lowest];
}

function forReport(byRegion: readonly [string, number][]): [string, number][] {
  return byRegion
    .slice(0, REPORT_ITEMS_MAX)
    .map(([region, value]) => [truncate(region, TEXT_LENGTH_MAX), Number(value.toFixed(2))]);
}

function countOf(count: number, noun: string): string {
  return `${count} ${noun}${count === 1 ? "" : "s"}`;
}

const RECENT_STALL_MS = 15 * 60_000;
/** The same as for the alert `certificate-expires`. */
const EXPIRY_WARNING_MS = 7 * 86_400_000;
const LISTED_MAX = 20;
