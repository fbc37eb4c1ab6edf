/** `patina routes` and `patina explain`: show the contents of an edge's routing table. */
import { describeBrokenRule } from "#model/rows/suspensions.ts";
import type { SettingProblem } from "#model/settings/settings-schema.ts";
import { isPortClaim } from "#model/rows/tcp-claims.ts";
import { placeText } from "#model/rows/service-via.ts";
import type { ExplainedSetting } from "#proxy/table-builder/settings-view.ts";
import { print, printJson, remark } from "../../terminal/output.ts";
import { formatListing } from "../../terminal/listing.ts";
import { databaseTarget, type GlobalOptions, stateFolderTarget } from "../client/targets.ts";
import { adminRequest } from "../admin.ts";
import { outcomeLines, planLines } from "./explained-request.ts";
import { problemLines } from "../monitor/problem-lines.ts";
import type { ExplainedRequest } from "#replica/types.ts";
import type { FleetProblem } from "#proxy/control/problem-schema.ts";
import { hasScheme, readRequest } from "#proxy/table-builder/views/typed-request.ts";
import type { TypedRequest } from "#proxy/table-builder/views/view-queries.ts";
import type { RequestPlan } from "#proxy/data-plane/dry-run/request-plan.ts";
import { throwWithStartObstacles } from "../monitor/start-obstacles.ts";
import { unappliedConfig } from "../monitor/unapplied-config.ts";
import { recentReplacement, withUnderlyingCause } from "./underlying-causes.ts";
import { normaliseHost } from "#base/net/host-port.ts";
import { EXIT } from "#watchdog/supervisor/exit-codes.ts";
import { stepLines } from "./step-lines.ts";
import type { Step } from "#proxy/control/monitoring/diagnosis/steps.ts";

interface Route {
  readonly hostname: string;
  readonly app: string | null;
  readonly service?: string | null;
  readonly tcp?: string;
  readonly candidates: number;
  readonly excluded: number;
  readonly nearest: {
    readonly machine: string;
    readonly region: string;
    readonly rttMs: number;
  } | null;
}

interface RoutePage {
  readonly total: number;
  readonly routes: readonly Route[];
  /** Cursor of the next page. */
  readonly next?: string | null;
}

interface Explained {
  readonly host: string;
  readonly app: string | null;
  readonly service?: {
    readonly names: readonly string[];
    readonly saidBy: string;
    readonly tcp?: string;
  } | null;
  readonly candidates: readonly {
    readonly machine: string;
    readonly service: string;
    readonly address: { readonly host: string; readonly port: number };
    readonly region: string;
    /** True if the candidate represents all machines in another region. */
    readonly isRegion?: boolean;
    readonly rttMs: number;
    readonly isMeasured: boolean;
    readonly isLocal?: boolean;
    readonly inFlight: number;
    readonly softLimit: number;
    readonly hardLimit: number;
    readonly band: string;
    readonly avoidedFor: string;
    readonly isPreferred?: boolean;
    /** Null without recent requests. */
    readonly share?: number | null;
    readonly reason?: string;
  }[];
  readonly settings?: readonly ExplainedSetting[];
  readonly ignoredSettings?: readonly SettingProblem[];
  readonly plan?: RequestPlan;
  readonly brokenRules?: readonly string[];
  readonly appWithoutSettings?: string;
  /** Omitted until the edge has started its diagnosis service. */
  readonly steps?: readonly Step[];
  readonly problems?: readonly FleetProblem[];
  readonly excluded: readonly {
    readonly machine: string;
    readonly service: string;
    readonly reason: string;
  }[];
}

interface RouteOptions extends GlobalOptions {
  readonly json?: boolean;
}

/** Lists hostnames with their app and nearest machine. A limit of 0 lists all hostnames. */
export async function routes(options: RouteOptions & { readonly limit: number }): Promise<void> {
  const { total, found } = await readRoutes(options);
  if (options.json === true) return printJson({ total, routes: found });
  const rows = found.map(({ hostname, app, service, tcp, candidates, excluded, nearest }) => [
    hostname,
    service ? `${app ?? "-"}/${service}${tcp === undefined ? "" : " (TCP)"}` : (app ?? "-"),
    `${candidates} taking traffic`,
    excluded === 0 ? "" : `${excluded} excluded`,
    nearest
      ? `nearest ${nearest.machine} (${nearest.region}, ${ms(nearest.rttMs)})`
      : "no machine available",
  ]);
  print(formatListing(rows));
  if (rows.length < total) {
    remark(`showing ${rows.length} of ${total} hostnames; use --limit 0 to list all`);
  }
}

async function readRoutes(
  options: RouteOptions & { readonly limit: number },
): Promise<{ total: number; found: Route[] }> {
  const limit = options.limit === 0 ? Infinity : options.limit;
  // Deduplicate, because a hostname can appear on more than one page.
  const byHostname = new Map<string, Route>();
  let total = 0;
  let after: string | null | undefined = null;
  do {
    const place = { limit: Math.min(PAGE, limit - byHostname.size), ...(after ? { after } : {}) };
    const page = (await adminRequest({ Edge: { Routes: place } }, options)) as RoutePage;
    for (const route of page.routes) byHostname.set(route.hostname, route);
    total = page.total;
    after = page.next;
  } while (after && byHostname.size < limit);
  const found = [...byHostname.values()];
  return { total, found: found.toSorted((one, other) => (one.hostname < other.hostname ? -1 : 1)) };
}

/**
 * Prints the filters that act on a request, the machines that could serve it, the reason why each other
 * machine is excluded, and finally the outcome.
 */
export async function explain(
  typed: string,
  options: RouteOptions & TypedRequest & { readonly probe?: boolean; readonly strict?: boolean },
): Promise<void> {
  const { probe = false } = options;
  const asked = { ...readRequest(typed, options), probe, isSchemeAssumed: !hasScheme(typed) };
  const value = (await adminRequest({ Edge: { Explain: asked } }, options).catch((error: unknown) =>
    throwWithStartObstacles(error, options),
  )) as Explained;
  const stateFolder = stateFolderTarget(options);
  const unapplied = stateFolder === null ? null : unappliedConfig(stateFolder);
  const replacedAt =
    stateFolder === null ? null : recentReplacement(databaseTarget(options), Date.now());
  const steps = value.steps?.map((step) =>
    withUnderlyingCause(step, { ...value, replacedAt }, unapplied),
  );
  // Missing steps must not pass for a success.
  if (options.strict === true && (steps?.some(({ result }) => result === "failed") ?? true))
    process.exitCode = EXIT.checkFailed;
  if (options.json === true) return printJson({ ...value, steps });
  printRoute(value, asked.request);
  const problems = problemLines(value.problems);
  if (problems.length > 0) print(["problems that may affect this route:", ...problems]);
  if (steps !== undefined) print(stepLines(steps, probe));
  if (value.plan?.outcome !== undefined) print(outcomeLines(value.plan.outcome));
  else remark("the edge cannot predict requests yet; try again once it has started");
}

function printRoute(value: Explained, request: ExplainedRequest): void {
  const { app } = value;
  // The object may be declared already, and publishing it by hand would hide the actual mistake.
  const isUnpublished =
    value.problems?.some(({ severity, code }) => severity === "critical" && code === undefined) ===
    true;
  if (app === null && isUnpublished && !isPortClaim(value.host)) {
    return print([`${value.host}: no app has this hostname`, SOURCE_HINT]);
  }
  if (app === null && isPortClaim(value.host)) {
    const command = `patina hostnames add ${value.host} --app APP --service NAME`;
    return print([`${value.host}: no app has claimed this port`, `to claim it, run "${command}"`]);
  }
  if (app === null) {
    return print([
      `${value.host}: no app has this hostname`,
      `to add it, declare a site in sites/, or run "patina hostnames add ${normaliseHost(value.host)} --app APP"`,
    ]);
  }
  if (value.plan !== undefined) print(planLines(value.plan, request));
  if (value.plan?.response && value.plan.destinations.length === 0) return;
  const candidates = value.candidates.map((one, at) => [
    `  ${at + 1}.`,
    one.isRegion === true ? "remote region" : `${one.machine}/${one.service}`,
    one.isRegion === true ? "via its gateways" : placeText(one.address),
    one.region,
    one.isLocal === true
      ? "on this host"
      : `${ms(one.rttMs)} ${one.isMeasured ? "measured" : "estimated"}`,
    `${one.inFlight} in flight (soft limit ${limitText(one.softLimit)}, hard limit` +
      ` ${limitText(one.hardLimit)})`,
    BANDS[one.band] ?? one.band,
    AVOIDED[one.avoidedFor] ?? one.avoidedFor,
    one.isPreferred === true ? "listed in preferred_regions" : "",
  ]);
  const excluded = value.excluded.map(({ machine, service, reason }) => [
    "  -",
    service === "" ? machine : `${machine}/${service}`,
    reason,
  ]);
  print([`${value.host}: app ${app}${serviceText(value)}`, ...formatListing(candidates)]);
  if (candidates.length + excluded.length === 0) {
    print([
      `this edge knows of no machines for ${app}, so it responds with 503`,
      isUnpublished
        ? SOURCE_HINT
        : `to add a machine, run "patina publish FILE" on its worker host, with "app": "${app}"` +
          " in the file",
    ]);
  }
  printShares(value);
  if (excluded.length > 0) print(["excluded from routing:", ...formatListing(excluded)]);
  printSettings(value);
}

function printShares({ candidates }: Explained): void {
  const rows = candidates.flatMap(({ machine, region, isRegion, share, reason = "" }) => {
    if (typeof share !== "number") return [];
    return [
      [
        `  ${isRegion === true ? `region ${region}` : machine}`,
        `${(100 * share).toFixed(1)}%`,
        reason,
      ],
    ];
  });
  if (rows.length > 0) print(["share of this edge's recent requests:", ...formatListing(rows)]);
}

function printSettings(explained: Explained): void {
  const { settings = [], ignoredSettings = [], brokenRules = [], appWithoutSettings } = explained;
  if (appWithoutSettings !== undefined) {
    print(
      `All requests are denied, because this edge has not received the settings of ${appWithoutSettings}` +
        " (proxy.require_app_settings).",
    );
  }
  for (const name of brokenRules) {
    print(`All requests are denied, because ${describeBrokenRule(name)}.`);
  }
  const rows = [
    ...settings.map(({ name, value, from }) => [
      `  ${name}`,
      `set by ${from}`,
      abbreviated(JSON.stringify(value)),
    ]),
    ...ignoredSettings.map(({ name, allowed }) => [
      `  ${name || "all"}`,
      "ignored",
      `allowed: ${allowed}`,
    ]),
  ];
  if (rows.length > 0) print(["settings:", ...formatListing(rows)]);
}

function serviceText({ host, service }: Explained): string {
  if (!service || service.names.length === 0) return "";
  const { names, saidBy, tcp } = service;
  if (tcp !== undefined) {
    const tls = tcp === "terminate" ? " (the edge terminates TLS)" : " (TLS passthrough)";
    return `, TCP service ${names.join(", ")}${isPortClaim(host) ? "" : tls}`;
  }
  const noun = names.length === 1 ? "service" : "services";
  return `, ${noun} ${names.join(", ")} (${SERVICE_SOURCES[saidBy] ?? saidBy})`;
}

/** `patina apps show` prints long values in full. */
function abbreviated(json: string): string {
  return json.length > 120 ? `${json.slice(0, 40)}...` : json;
}

function ms(value: number): string {
  return `${value.toFixed(1)} ms`;
}

/** Formats a concurrency limit, where 0 means unlimited. */
function limitText(limit: number): string {
  return limit === 0 ? "none" : String(limit);
}

const SOURCE_HINT = "if a file, container or Consul service declares it, see the problems below";
/** Maximum number of routes that an edge returns per request. */
const PAGE = 1_000;
const SERVICE_SOURCES: Readonly<Record<string, string>> = {
  hostname: "set by the hostname",
  app: "the app's default_service",
  onlyOne: "the app's only HTTP service",
  order:
    "chosen by name because none is configured; set the hostname's \"service\" or the app's" +
    ' "default_service"',
};
const BANDS: Readonly<Record<string, string>> = {
  belowSoft: "below its soft limit",
  softToHard: "over its soft limit",
  full: "at its hard limit",
};
const AVOIDED: Readonly<Record<string, string>> = {
  connectFailed: "avoided: a connection attempt failed",
  hostDown: "avoided: its host is down",
  ejected: "ejected after failed responses",
  slowStart: "in slow start after an ejection",
  slow: "slower than its peers",
  unsuccessful: "more errors than its peers",
  denied: "disabled by a quarantined change",
};
