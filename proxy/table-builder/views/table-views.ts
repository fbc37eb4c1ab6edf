/** Responds to the dashboard's queries about the routing table. The results are plain data. */
import { describeBrokenRule } from "#model/rows/suspensions.ts";
import { firstIds } from "#base/text/first-ids.ts";
import type { AppSettings } from "#model/settings/settings-schema.ts";
import { decodeTcpService } from "#model/rows/tcp-claims.ts";
import type { MachinesQuery } from "./view-queries.ts";
import type { AppMachines, RouteView, SettingsView } from "./view-schemas.ts";
import type { EdgeResults, QueryOf } from "../edge-query.ts";
import { steeringOfSettings } from "#routing/pick/region-lists.ts";
import type { RoutingTable } from "#routing/routing-table.ts";
import { type Destination, Split } from "#routing/rules/split.ts";
import { APP_SETTINGS } from "../../filters/settings.ts";
import { lacksSettings, storedSettingsOf } from "../settings-view.ts";
import { listUnhealthy, viewHealth } from "./health-views.ts";
import { machineDemandOf } from "./machine-demand.ts";
import { machineView, viewDestination, type Verdict } from "./machine-views.ts";
import { ruleView, settingText, truncate } from "./setting-text.ts";

export interface ViewContext {
  readonly table: RoutingTable;
  /** The config's `proxy.app_defaults`. */
  readonly defaults: AppSettings;
  /** The config's `proxy.require_app_settings`. */
  readonly requiresSettings?: boolean;
  readonly nowMs: number;
}

type ViewKind =
  | "appSettings"
  | "appMachines"
  | "routeDecision"
  | "appHealth"
  | "unhealthyApps"
  | "namedApp";

export function viewOf(
  context: ViewContext,
  query: QueryOf<ViewKind>,
): EdgeResults[ViewKind] | Promise<string[]> {
  if (query.kind === "appHealth") return viewHealth(context.table, query.apps, context.nowMs);
  if (query.kind === "unhealthyApps") return listUnhealthy(context.table, query);
  if (query.kind === "namedApp") return namedAppOf(context.table, query);
  if (query.kind === "appSettings") return viewSettings(context, query.app);
  return query.kind === "appMachines" ? viewMachines(context, query) : viewRoute(context, query);
}

export function viewSettings(context: ViewContext, app: string): SettingsView {
  const { table } = context;
  const { own, inForce, warnings } = settingsOf(context, app);
  const { routes = [], ...others } = inForce;
  const service = table.row({ table: "apps", key: [app] })?.["default_service"];
  const { inspector } = table;
  const [machine] = inspector.machinesOf(app);
  return {
    // The guard of a deleted app keeps the app's record in the routing table.
    isKnown: inspector.hasApp(app) && (machine !== undefined || !inspector.isDeleted(app)),
    needs_machines: machineDemandOf(app, inForce),
    default_service: typeof service === "string" ? service : null,
    rules: routes.map(ruleView),
    settings: Object.entries(others).map(([name, value]) => ({
      name,
      value: settingText(name, value, VALUE_LENGTH_MAX),
      from: name in own ? "app" : "proxy.app_defaults",
    })),
    warnings,
  };
}

/** Reports each machine's best standing among the routes, rules and splits that lead to its app. */
export function viewMachines(context: ViewContext, query: MachinesQuery): AppMachines {
  const { table, nowMs } = context;
  const { app, limit } = query;
  const { ids, total } = firstIds(table.inspector.machinesOf(app), query.after, limit + 1);
  const machineIds = withinBudget(table, ids.slice(0, limit));
  const { inForce } = settingsOf(context, app);
  const steering = steeringOfSettings(inForce);
  const named = namedServicesOf(table, app, machineIds);
  const views = destinationsOf(app, inForce, named).map((destination) =>
    viewDestination({ table, destination, steering, machineIds, nowMs }),
  );
  const machines = machineIds.map((id) => {
    const verdicts = views.flatMap((view) => view.verdicts.get(id) ?? []);
    const [best = SPLIT_AWAY] = verdicts.toSorted((one, other) => rankOf(one) - rankOf(other));
    return machineView(table, id, best);
  });
  const next = ids.length > machineIds.length ? (machineIds.at(-1) ?? null) : null;
  return { machines, regions: views[0]?.regions ?? [], total, next };
}

/** Adds the machines of the first destination to the data plane's prediction of a request. */
export function viewRoute(context: ViewContext, { plan }: QueryOf<"routeDecision">): RouteView {
  const { table, nowMs } = context;
  const { host, scheme, outcome, rule, response, target, filters } = plan;
  const route = table.routeOf(host);
  const explanation: RouteView = {
    host,
    scheme,
    app: route?.appId ?? null,
    outcome,
    rule,
    response,
    target,
    filters,
    destinations: plan.destinations.map(({ app, service, version, share, isForbidden }) => {
      return { app, service, version, share, is_forbidden: isForbidden };
    }),
    machines: [],
    regions: [],
    total: 0,
    warnings: route === null ? [] : settingsOf(context, route.appId).warnings,
  };
  const first = plan.destinations[0];
  if (first === undefined || first.isForbidden) return explanation;
  const service = first.service || (first.app === route?.appId ? route.service : null) || "";
  const { ids, total } = firstIds(table.inspector.machinesOf(first.app), "", EXPLAINED_MAX);
  const { verdicts, regions } = viewDestination({
    table,
    destination: { ...first, service },
    steering: steeringOfSettings(settingsOf(context, first.app).inForce),
    machineIds: withinBudget(table, ids),
    nowMs,
  });
  const machines = [...verdicts]
    .toSorted(([, one], [, other]) => rankOf(one) - rankOf(other))
    .slice(0, EXPLAINED_MAX)
    .map(([id, verdict]) => machineView(table, id, verdict));
  return { ...explanation, machines, regions, total };
}

function namedAppOf(table: RoutingTable, { id, hostname }: QueryOf<"namedApp">): string | null {
  const { inspector } = table;
  // IDs with a slash belong to internal rows.
  if (!id.includes("/") && inspector.hasApp(id)) return id;
  // The catch-all would match every misspelled ID.
  const isWord = !/[.:]/.test(id + hostname);
  return isWord && !inspector.hasHostname(hostname) ? null : table.appOf(hostname);
}

function settingsOf({ table, defaults, requiresSettings }: ViewContext, app: string) {
  const { settings: own, problems, brokenRules } = storedSettingsOf(table, app);
  const warnings = [
    ...(requiresSettings === true && lacksSettings(table, app)
      ? ["All requests are denied, because this edge has not received the app's settings."]
      : []),
    ...brokenRules.map((name) => `All requests are denied, because ${describeBrokenRule(name)}.`),
    ...problems.map(({ name }) =>
      name === "" ? "The settings are not a valid object." : `The setting ${name} is not valid.`,
    ),
  ];
  return {
    own,
    inForce: APP_SETTINGS.merge<typeof own>(own, defaults),
    warnings: warnings.slice(0, WARNINGS_MAX).map((text) => truncate(text, VALUE_LENGTH_MAX)),
  };
}

/** Shortens a page of very large machines, because routing changes wait while a view is computed. */
function withinBudget(table: RoutingTable, ids: readonly string[]): readonly string[] {
  let size = 0;
  const end = ids.findIndex((id) => (size += table.inspector.sizeOf(id)) > PAGE_ROWS_MAX);
  return end < 0 ? ids : ids.slice(0, Math.max(end, 1));
}

function namedServicesOf(table: RoutingTable, app: string, ids: readonly string[]): string[] {
  const names = new Set<string>();
  for (const name of ids.values().flatMap((id) => table.inspector.namedServicesOf(app, id))) {
    if (names.add(name).size === DESTINATIONS_MAX) break;
  }
  return [...names];
}

/** Returns the distinct combinations of service and version in which an app's requests can end. */
function destinationsOf(
  app: string,
  { split, routes = [] }: ReturnType<typeof settingsOf>["inForce"],
  namedServices: readonly string[],
): Destination[] {
  const bySplit = split === undefined ? [ANY] : new Split(split).destinations;
  const byService = ["", ...namedServices].flatMap((service) =>
    // A split does not apply to TCP connections.
    (decodeTcpService(service) ? [ANY] : bySplit).map((one) => ({
      ...one,
      service: one.service || service,
    })),
  );
  // The app's split also applies to a rule that does not select a version.
  const byRule = routes
    .values()
    .flatMap(({ to }) => (to === undefined ? [] : new Split({ to }).destinations))
    .filter(({ respond }) => respond === undefined)
    .filter(({ version, excludedVersions }) => version !== "" || excludedVersions.length > 0);
  const distinct = new Map<string, Destination>();
  for (const one of [byService.values(), byRule].values().flatMap((some) => some)) {
    if (one.app !== "" && one.app !== app) continue;
    distinct.set(JSON.stringify([one.service, one.version, one.excludedVersions]), { ...one, app });
    if (distinct.size === DESTINATIONS_MAX) break;
  }
  return [...distinct.values()];
}

/** Ranks a mismatch with one route last, because it says nothing about the machine's own route. */
function rankOf({ traffic, isMismatch = false }: Verdict): number {
  return ["active", "standby", "none"].indexOf(traffic) + Number(isMismatch);
}

const ANY: Destination = { app: "", service: "", version: "", excludedVersions: [] };
const SPLIT_AWAY: Verdict = {
  traffic: "none",
  reason: "the split sends all traffic to other apps",
};
const DESTINATIONS_MAX = 16;
/** Maximum number of services and checks of the machines on one page. */
const PAGE_ROWS_MAX = 5_000;
const EXPLAINED_MAX = 100;
const VALUE_LENGTH_MAX = 1_000;
const WARNINGS_MAX = 20;
