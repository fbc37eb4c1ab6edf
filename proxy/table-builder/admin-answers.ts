/**
 * Answers admin socket queries about the routing table. Results are plain data, because they are
 * sent to the replica thread, which serves the socket.
 */
import { normaliseHost } from "#base/net/host-port.ts";
import { CATCH_ALL, patternsCovering } from "#base/net/hostname-patterns.ts";
import { longRowOf } from "#model/settings/long-settings.ts";
import type { AppSettings } from "#model/settings/settings-schema.ts";
import { APP_SETTINGS } from "../filters/settings.ts";
import type { EdgeResults, GlobalClaims, QueryOf } from "./edge-query.ts";
import type { ExplainedRoute, RouteLine, RoutePage } from "./route-views.ts";
import { explainShares } from "./views/traffic-shares.ts";
import { isUsable } from "#routing/pick/explanation.ts";
import { admitsVersion } from "#routing/pick/steering.ts";
import type { Destination } from "#routing/rules/split.ts";
import { appRouteOf } from "#routing/table/app-routes.ts";
import type { RoutingTable } from "#routing/routing-table.ts";
import type { Explanation } from "#routing/types.ts";
import {
  settingsColumnOf,
  shownRttMs,
  storedSettingsOf,
  type SteeredExplanation,
  withSettings,
} from "./settings-view.ts";
import { hostRulesIn } from "#routing/rules/rule-settings.ts";

/** The destination shared by all hostnames with the same route. */
type RouteTarget = Omit<RouteLine, "hostname">;

type LookupKind =
  | "usage"
  | "inFlight"
  | "obstacle"
  | "globalClaims"
  | "absentApps"
  | "downHosts"
  | "publishedNames"
  | "regionConflicts";

/** Responds to a query of a control service. */
export function lookUp(
  table: RoutingTable,
  query: QueryOf<LookupKind>,
  nowMs: number,
): EdgeResults[LookupKind] {
  const { inspector, isInUse } = table;
  switch (query.kind) {
    case "inFlight":
      return table.requestsInFlight(query.machineId, query);
    case "obstacle":
      return isInUse ? inspector.obstacleOf(query.machineId) : null;
    case "globalClaims":
      return isInUse ? claimsOf(table, query) : null;
    case "downHosts":
      return inspector.hosts().filter(({ isUp, cluster }) => !isUp && cluster === "regional");
    case "publishedNames":
      return query.names.map((name) => publisherOf(table, name));
    case "absentApps":
      return isInUse ? query.apps.filter((app) => !inspector.hasApp(app)) : null;
    case "regionConflicts":
      return isInUse ? inspector.regionConflicts() : null;
    case "usage":
      return isInUse ? query.machineIds.map((id) => table.autostart.usageOf(id, nowMs)) : null;
  }
}

export function explainRoute(
  table: RoutingTable,
  { host: typedHost, plan }: QueryOf<"explain">,
  nowMs: number,
  defaults: AppSettings = {},
): ExplainedRoute {
  const host = plan?.host ?? typedHost;
  const owner = table.appOf(host);
  const destination = plan?.destinations[0];
  const plain = destination
    ? explainDestination(table, { host, destination }, nowMs)
    : table.explain(host, nowMs);
  return {
    ...explanationView(table, withSettings(plain, table, defaults)),
    ...(plan && { plan }),
    owner: owner === null ? null : { app: owner },
  };
}

/** Reads up to `limit` hostnames, and visits the machines of each distinct route once. */
export function listRoutes(
  table: RoutingTable,
  query: QueryOf<"routes">,
  nowMs: number,
  defaults: AppSettings,
): RoutePage {
  const explain = (host: string) => withSettings(table.explain(host, nowMs), table, defaults);
  const { hostnames, next } = table.hostnamePage(query);
  // Cache by route, because an app can have many hostnames and many machines.
  const goalByRoute = new Map<string, RouteTarget>();
  const routes = hostnames.toSorted().map((hostname): RouteLine => {
    const route = JSON.stringify(table.routeOf(hostname));
    const goal = goalByRoute.get(route) ?? targetOf(table, explain(hostname));
    goalByRoute.set(route, goal);
    return { hostname, ...goal };
  });
  return { total: table.hostnameCount, routes, next };
}

function claimsOf(table: RoutingTable, { app, hostname }: QueryOf<"globalClaims">): GlobalClaims {
  if (hostname !== "") return { hostnameApp: ownerOf(table, hostname, app), settingNames: [] };
  const [regional, global] = table.region.rowsOfBoth({ table: "apps", key: [app] });
  const own = regional === null ? String(global?.["settings"] ?? "") : "";
  const { stored, rules } = APP_SETTINGS.decodeColumn(
    settingsColumnOf(table, longRowOf(own)) || own,
  );
  const inRules = hostRulesIn(stored).length > 0 ? ["upstream_host"] : [];
  // A guard closes an app that another region has deleted, and a row in this region would open it.
  const isClosed = regional === null && storedSettingsOf(table, app).brokenRules.length > 0;
  const settingNames = [
    ...Object.keys(stored ?? {}),
    ...rules,
    ...inRules,
    ...(isClosed ? ["guard"] : []),
  ];
  return { hostnameApp: null, settingNames };
}

/** Returns the app that would lose requests to a new hostname. Another app's catch-all owns no name. */
function ownerOf(table: RoutingTable, hostname: string, claimant: string): string | null {
  const name = normaliseHost(hostname);
  const match = [hostname, name, ...patternsCovering(name)].find((one) =>
    table.inspector.hasHostname(one),
  );
  if (match !== undefined) return table.appOf(match);
  return table.appOf(CATCH_ALL) === claimant ? claimant : null;
}

/** Lists the machines of one destination of a request for `host`. */
function explainDestination(
  table: RoutingTable,
  { host, destination }: { readonly host: string; readonly destination: Destination },
  nowMs: number,
): Explanation {
  const { app, service } = destination;
  const isHostRoute = app === table.appOf(host) && service === "";
  const all = table.explain(isHostRoute ? host : appRouteOf(app, service), nowMs);
  const excluded = [...all.excluded];
  const candidates = all.candidates.filter(({ candidate }) => {
    const { isRegion, machineId, serviceName, version = "" } = candidate;
    if (isRegion || admitsVersion(destination, version)) return true;
    excluded.push({ machineId, serviceName, reason: `its version is "${version}"` });
    return false;
  });
  return { ...all, host, candidates, excluded };
}

function publisherOf({ inspector }: RoutingTable, name: string): string | null {
  return (
    [name, ...patternsCovering(name)].find(
      (one) => one !== CATCH_ALL && inspector.hasHostname(one),
    ) ?? null
  );
}

function targetOf(
  table: RoutingTable,
  { appId, service, candidates, excluded }: Explanation,
): RouteTarget {
  const first = candidates.find(({ avoidedFor }) => isUsable(avoidedFor))?.candidate;
  const taking = new Set(candidates.map(({ candidate }) => candidate.machineId));
  const idle = new Set(excluded.map(({ machineId }) => machineId)).difference(taking);
  return {
    app: appId,
    service: service?.saidBy === "hostname" ? (service.names[0] ?? null) : null,
    ...(service?.tcp === undefined ? {} : { tcp: service.tcp }),
    candidates: candidates.length,
    excluded: idle.size,
    nearest: first
      ? { machine: first.machineId, region: first.region, rttMs: shownRttMs(table, first) }
      : null,
  };
}

function explanationView(table: RoutingTable, explanation: SteeredExplanation) {
  const { host, appId, service, candidates, excluded } = explanation;
  const shares = explainShares(candidates);
  return {
    host,
    app: appId,
    service,
    candidates: candidates.map(({ candidate, inFlight, band, avoidedFor, isPreferred }, index) => ({
      machine: candidate.machineId,
      service: candidate.serviceName,
      address: { host: candidate.host, port: candidate.port },
      ...(candidate.via && { via: { ...candidate.via, app: candidate.appId } }),
      node: candidate.nodeId,
      isTls: candidate.isTls,
      skipsVerification: candidate.skipsVerification,
      serverName: candidate.serverName,
      region: candidate.region,
      isRegion: candidate.isRegion,
      rttMs: shownRttMs(table, candidate),
      isLocal: table.inspector.isLocal(candidate),
      isMeasured: candidate.isMeasured,
      inFlight,
      softLimit: Number.isFinite(candidate.softLimit) ? candidate.softLimit : 0,
      hardLimit: candidate.hardLimit,
      band,
      avoidedFor,
      isPreferred,
      ...shares[index],
    })),
    settings: explanation.settings,
    ignoredSettings: explanation.ignoredSettings,
    brokenRules: explanation.brokenRules,
    excluded: excluded.map(({ machineId, serviceName, reason }) => ({
      machine: machineId,
      service: serviceName,
      reason,
    })),
  };
}
