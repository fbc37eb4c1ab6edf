/** Follows one request through the rules and filters of its apps, for `patina explain`. */
import {
  BLOCK_LIST_ROWS,
  PLATFORM_BLOCK_LIST_ROWS,
  rangesOfColumn,
} from "#model/rows/block-list.ts";
import { SECRET } from "#base/text/secrets.ts";
import { NetworkSet } from "#base/net/network-set.ts";
import type { AppSettings } from "#model/settings/settings-schema.ts";
import { decodeTcpService } from "#model/rows/tcp-claims.ts";
import type { ExplainedRequest } from "#replica/types.ts";
import { admitsVersion } from "#routing/pick/steering.ts";
import type { RoutingTable } from "#routing/routing-table.ts";
import { AppRules, type RuleOutcome, UNCHANGED } from "#routing/rules/app-rules.ts";
import { mayRoute } from "#routing/rules/app-consent.ts";
import { createChanges } from "#routing/rules/header-changes.ts";
import { changeRequest, describeEffects } from "#routing/rules/rule-effects.ts";
import {
  headerKeyOf,
  pathOf,
  type RequestFacts,
  RuleRequest,
} from "#routing/rules/rule-request.ts";
import { type Destination, Split } from "#routing/rules/split.ts";
import { appRouteOf } from "#routing/table/app-routes.ts";
import type { Explanation } from "#routing/types.ts";
import type { PatinaConfig } from "../config/config.ts";
import { APP_SETTINGS, describeFilters, inspectFilters } from "../filters/settings.ts";
import { clientAddress } from "../sockets/core/client-address.ts";
import { settingsColumnOf, storedSettingsOf } from "./settings-view.ts";

export interface RequestPlan {
  /** The rule that matches, by its position in `routes`. */
  readonly rule: { readonly index: number; readonly name: string | null } | null;
  /** The edge's own response, if a rule gives one or the path is rejected. */
  readonly response: { readonly status: number; readonly lines: readonly string[] } | null;
  /** The path and query that the upstream receives. */
  readonly target: string;
  readonly filters: readonly {
    readonly app: string;
    readonly name: string;
    readonly effect: string;
  }[];
  /** Sorted by share, the largest first. Empty if the edge responds itself. */
  readonly destinations: readonly PlannedDestination[];
}

interface PlannedDestination extends Destination {
  readonly share: number;
  /** The destination's app does not allow the rule or split that leads to it. */
  readonly isForbidden: boolean;
}

export function planRequest(
  table: RoutingTable,
  { host, request }: { readonly host: string; readonly request: ExplainedRequest },
  defaults: AppSettings,
): RequestPlan | null {
  const hostApp = table.appOf(host);
  if (hostApp === null) return null;
  const facts = factsOf(host, request);
  const read = (app: string) => storedSettingsOf(table, app).settings;
  const ownByApp = new Map<string, ReturnType<typeof read>>();
  const ownSettingsOf = (app: string) => ownByApp.getOrInsertComputed(app, read);
  const settingsOf = (app: string) =>
    APP_SETTINGS.merge<ReturnType<typeof read>>(ownSettingsOf(app), defaults);
  const start = { ...ANYWHERE, app: hostApp };
  const blockList = isBlocked(table, facts.clientAddress) ? [{ app: hostApp, ...BLOCKED }] : [];
  if (decodeTcpService(table.routeOf(host)?.service ?? null) !== null) {
    const described = describeFilters(settingsOf(hostApp), facts, true);
    const filters = [...blockList, ...described.map((filter) => ({ app: hostApp, ...filter }))];
    return { rule: null, response: null, target: facts.target, filters, destinations: [start] };
  }
  const visited = new Set([hostApp]);
  const expand = (from: PlannedDestination, split: Split): PlannedDestination[] =>
    split.destinations
      .filter(({ respond }) => respond === undefined)
      .map((one) => {
        const app = one.app || from.app;
        const service = one.service || from.service;
        const isForbidden = !mayRoute(from.app, { app, service }, { settingsOf, ownSettingsOf });
        if (!isForbidden) visited.add(app);
        const { version, excludedVersions } = one;
        return {
          app,
          service,
          version,
          excludedVersions,
          share: from.share * one.share,
          isForbidden,
        };
      });
  const { routes = [] } = settingsOf(hostApp);
  const parsed = new RuleRequest(facts);
  const outcome = routes.length === 0 ? UNCHANGED : outcomeOf(new AppRules(routes), parsed);
  const changes = outcome.kind === "forward" ? outcome.effects?.request : null;
  const byRule =
    outcome.kind !== "forward" ? [] : outcome.split ? expand(start, outcome.split) : [start];
  const destinations = byRule.flatMap((one) => {
    const { split } = settingsOf(one.app);
    const isFinal = one.isForbidden || one.version !== "" || one.excludedVersions.length > 0;
    return isFinal || split === undefined ? [one] : expand(one, new Split(split));
  });
  const target = (outcome.kind === "forward" && outcome.target) || facts.target;
  const blockOf = (app: string): RequestPlan["filters"] => {
    if (app === hostApp) return [];
    const isNamed = byRule.some((one) => one.app === app);
    const kept = changes && (isNamed ? changes : createChanges(changes.removed, []));
    const changed = kept ? changeRequest(facts, kept) : parsed;
    const rules = new AppRules(settingsOf(app).routes ?? []);
    const response = responseOf(rules.applyBlocking(changed, pathOf(target), "app"));
    return response
      ? [{ app, name: "routing rules", effect: `respond with ${response.status}` }]
      : [];
  };
  const index = "rule" in outcome ? outcome.rule : -1;
  return {
    rule: index < 0 ? null : { index, name: routes[index]?.name ?? null },
    response: redactResponse(responseOf(outcome), routes[index]),
    target,
    filters: [
      ...blockList,
      ...[...visited].flatMap((app) => [
        ...describeFilters(settingsOf(app), facts).map((filter) => ({ app, ...filter })),
        ...(app === hostApp ? effectsOf(outcome) : []).map((effect) => ({
          app,
          name: "routing rules",
          effect,
        })),
        ...blockOf(app),
      ]),
    ],
    destinations: destinations.toSorted((one, other) => other.share - one.share),
  };
}

/** Adds the state of the data-plane threads, such as cached responses, to the filters of an explanation. */
export async function withLiveFilters<Plan extends Pick<RequestPlan, "filters">>(
  plan: Plan,
  { host, request }: { readonly host: string; readonly request: ExplainedRequest },
  { proxy, cache }: PatinaConfig,
): Promise<Plan> {
  const config = { ...proxy, cache, findChallenge: undefined };
  return { ...plan, filters: await inspectFilters(plan.filters, factsOf(host, request), config) };
}

/** Lists the machines of one destination of a request for `host`. */
export function explainDestination(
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

/** Treats a split as a fixed response if that is its only share. */
function outcomeOf(rules: AppRules, request: RuleRequest): RuleOutcome {
  const outcome = rules.apply(request);
  if (outcome.kind !== "forward") return outcome;
  const [first, second] = outcome.split?.destinations ?? [];
  if (first?.respond === undefined || second !== undefined) return outcome;
  return { kind: "respond", rule: outcome.rule, ...rules.responseOf(outcome.rule, first.respond) };
}

function effectsOf(outcome: RuleOutcome): string[] {
  if (outcome.kind !== "forward") return [];
  const fixed = (outcome.split?.destinations ?? []).flatMap(({ respond, share }) =>
    respond ? `responds to ${Number((share * 100).toFixed(2))}% with ${respond.status ?? 200}` : [],
  );
  return [...(outcome.effects ? describeEffects(outcome.effects) : []), ...fixed];
}

function isBlocked(table: RoutingTable, address: string): boolean {
  if (address === "") return false;
  return [...BLOCK_LIST_ROWS, ...PLATFORM_BLOCK_LIST_ROWS].some((id) => {
    const ranges = rangesOfColumn(settingsColumnOf(table, id));
    return NetworkSet.read(ranges ?? [])?.has(address) === true;
  });
}

function factsOf(host: string, request: ExplainedRequest): RequestFacts {
  const scheme = request.scheme === "http" ? "http" : "https";
  const port = Number(/:(\d+)$/.exec(host)?.[1] ?? (scheme === "http" ? 80 : 443));
  return {
    ...request,
    arrival: { scheme, port, address: clientAddress(request.localAddress ?? "") },
    host: host.toLowerCase().replace(/:\d*$/, ""),
    allHeaders: () => request.headers,
    headerValues: (name) =>
      request.headers.flatMap(([key, value]) =>
        headerKeyOf(key) === headerKeyOf(name) ? value : [],
      ),
  };
}

function responseOf(outcome: RuleOutcome): RequestPlan["response"] {
  if (outcome.kind === "respond") return { status: outcome.status, lines: outcome.lines };
  if (outcome.kind === "forward") return null;
  const code = outcome.kind === "too-costly" ? "RULE_TOO_COSTLY" : "RULE_PATH_AMBIGUOUS";
  return { status: 400, lines: [`patina-error: ${code}`] };
}

/** Hides the header values that a rule sets. The target of a `redirect` stays readable, as in the settings. */
function redactResponse(
  response: RequestPlan["response"],
  rule: { readonly redirect?: unknown } | undefined,
): RequestPlan["response"] {
  if (response === null || rule === undefined) return response;
  const isPublic = (line: string): boolean =>
    line.startsWith("patina-error: RULE_") ||
    (rule.redirect !== undefined && line.startsWith("location: "));
  const lines = response.lines.map((line) =>
    isPublic(line) ? line : line.replace(/:.*/s, `: ${SECRET}`),
  );
  return { ...response, lines };
}

const BLOCKED = {
  name: "block list",
  effect: "closes this client's connections, unless it is in proxy.trusted_proxies",
};
const ANYWHERE = { service: "", version: "", excludedVersions: [], share: 1, isForbidden: false };
