/** Determines for each machine whether this edge sends it traffic, and why. */
import { VERSION_ROW } from "#model/rows/machine-version.ts";
import { placeText } from "#model/rows/service-via.ts";
import type { AppMachine, AppMachines } from "./view-schemas.ts";
import { admitsVersion, type Steering } from "#routing/pick/steering.ts";
import type { RoutingTable } from "#routing/routing-table.ts";
import type { Destination } from "#routing/rules/split.ts";
import type { CandidateView } from "#routing/types.ts";
import { shownRttMs, steerByRegion } from "../settings-view.ts";
import { explainShares, type TrafficShare } from "./traffic-shares.ts";

interface DestinationQuery {
  readonly table: RoutingTable;
  readonly destination: Destination;
  readonly steering: Steering;
  /** The machines to report on, in addition to the nearest candidates. */
  readonly machineIds: readonly string[];
  readonly nowMs: number;
}

interface DestinationView {
  /** Candidates in the order in which they are tried, followed by the rest of `machineIds`. */
  readonly verdicts: ReadonlyMap<string, Verdict>;
  readonly regions: AppMachines["regions"];
}

export interface Verdict extends Pick<AppMachine, "traffic" | "reason" | "share"> {
  readonly view?: CandidateView;
  readonly isMismatch?: boolean;
}

export function viewDestination(query: DestinationQuery): DestinationView {
  const { table, destination, steering, machineIds, nowMs } = query;
  const route = { appId: destination.app, service: destination.service || null };
  const plain = table.inspector.explain(route, { machineIds, nearest: NEAREST_MAX }, nowMs);
  const steered = steerByRegion(plain, steering);
  const candidates = steered.candidates.filter(
    ({ candidate }) => candidate.isRegion || admitsVersion(destination, candidate.version ?? ""),
  );
  const shares = explainShares(candidates);
  const verdicts = new Map<string, Verdict>();
  const regions: AppMachines["regions"][number][] = [];
  for (const [index, view] of candidates.entries()) {
    const { machineId, isRegion, region, rttMs } = view.candidate;
    const verdict = shares[index] as TrafficShare;
    if (isRegion) regions.push({ region, rtt_ms: rttMs, share: verdict.share });
    else verdicts.set(machineId, { ...verdict, view });
  }
  const exclusions = Map.groupBy(steered.excluded, ({ machineId }) => machineId);
  for (const id of machineIds) {
    if (verdicts.has(id)) continue;
    const exclusion = exclusions.get(id)?.[0];
    if (exclusion === undefined) verdicts.set(id, unlistedVerdict(query, id, plain));
    else verdicts.set(id, { ...none(exclusion.reason), isMismatch: exclusion.isMismatch === true });
  }
  return { verdicts, regions };
}

export function machineView(table: RoutingTable, id: string, verdict: Verdict): AppMachine {
  const { traffic, reason, view } = verdict;
  const row = table.row({ table: "machines", key: [id] });
  const service = table.inspector.serviceOf(id, view?.candidate.serviceName);
  const node = String(row?.["node_id"] ?? "");
  const region = row?.["region"] || table.row({ table: "nodes", key: [node] })?.["region"];
  return {
    id,
    node,
    region: String(region ?? ""),
    state: String(row?.["state"] ?? ""),
    version: versionOf(table, id),
    address: view ? placeText(view.candidate) : (service?.address ?? null),
    traffic,
    reason,
    share: verdict.share ?? null,
    rtt_ms: view ? shownRttMs(table, view.candidate) : null,
    in_flight: view?.inFlight ?? 0,
    soft_limit: service?.softLimit ?? 0,
    hard_limit: service?.hardLimit ?? 0,
  };
}

/** Explains a machine that is neither among the listed candidates nor excluded by its rows. */
function unlistedVerdict(
  { table, destination }: DestinationQuery,
  id: string,
  { candidates }: { readonly candidates: readonly CandidateView[] },
): Verdict {
  const version = versionOf(table, id);
  if (!admitsVersion(destination, version)) {
    return none(`no traffic is assigned to its version, "${version}"`);
  }
  if (candidates.length < NEAREST_MAX) return none("the edge has taken it out of service");
  return { traffic: "standby", reason: `at least ${NEAREST_MAX} machines are as near or nearer` };
}

function versionOf(table: RoutingTable, id: string): string {
  const row = table.row({ table: "checks", key: [id, VERSION_ROW.service, VERSION_ROW.name] });
  return String(row?.["status"] ?? "");
}

function none(reason: string): Verdict {
  return { traffic: "none", reason };
}

/** Limits the time for which one query delays routing changes. */
const NEAREST_MAX = 2_000;
