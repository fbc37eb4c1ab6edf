/**
 * Validates the requests of the routes that `operations.ts` describes, and confines app tokens
 * to their app. The server has already denied the routes that a token may not use at all.
 */
import { lazyImport } from "#base/lazy-import.ts";
import { isIP } from "node:net";
import { PatinaError } from "#base/errors.ts";
import { scopeError } from "#replica/api/server/route-access.ts";
import { isClusterToken, pathParameter, sendJson } from "#replica/api/server/api-request.ts";
import { HttpProblem } from "#replica/api/server/http-problem.ts";
import type { DashboardBackend, DashboardOptions } from "./dashboard-backend.ts";
import type { Whoami } from "./api-schemas.ts";
import { allowAnyToken } from "#replica/api/server/route-table.ts";
import type { ServiceRequest, ServiceRoute } from "../../service.ts";
import { limitOf, matches, pageOf, readFlag } from "../../list-pages.ts";
import { isPosition } from "../../../table-builder/history/change-order.ts";
import type { HistoryPart, HistoryQuery } from "../../../table-builder/views/view-queries.ts";
import type { TokenHistory } from "../../apps/tokens/history/token-history.ts";
import type { TokenState } from "../../apps/tokens/token-routes.ts";
import type { UsageState } from "../usage/usage-routes.ts";
import { resolveAppFilter, typedHostnameOf } from "../app-names.ts";
import { type ClusterEdges, serveRead } from "../edges/cluster-edges.ts";
import { combineHistory, PAGE_MAX } from "../edges/cluster-history.ts";

export interface DashboardState {
  /** Null for the global cluster, whose API has no dashboard data. */
  readonly data: DashboardOptions | null;
  readonly hasAuth: boolean;
  readonly edges?: ClusterEdges | null;
  readonly tokenHistory?: Pick<TokenHistory, "nameTokens"> | undefined;
  readonly deletions?: TokenState["deletions"];
  readonly baselineOf?: UsageState["baselineOf"];
}

/** A request for dashboard data on an edge. */
interface DataRequest {
  readonly request: ServiceRequest;
  readonly parameters: URLSearchParams;
  /** The app of an app token, or null for any other caller. */
  readonly ownApp: string | null;
  readonly baselineOf: UsageState["baselineOf"];
}

type DashboardRoute = ServiceRoute<DashboardState>;

const ROUTES: readonly DashboardRoute[] = [
  { method: "GET", path: "/v1/whoami", allow: allowAnyToken(), handle: sendWhoami },
  {
    method: "GET",
    path: "/v1/search",
    allow: allowAnyToken("q", "limit", "after", "quick", "unhealthy"),
    handle: fromEdge(search),
  },
  appRoute("detail", [], readDetail),
  appRoute("machines", ["after", "limit"], (backend, app, { parameters }) =>
    backend.machines({
      app,
      after: parameters.get("after") ?? "",
      limit: limitOf(parameters, 100, 500),
    }),
  ),
  appRoute("traffic", [], readTraffic),
  {
    method: "GET",
    path: "/v1/explain",
    allow: { read: ["url", "method", "header", "client"] },
    handle: fromEdge((backend, { parameters }) => explain(backend, parameters)),
  },
  {
    method: "GET",
    path: "/v1/history",
    allow: allowAnyToken("app", "since", "before", "cursor", "limit"),
    handle: sendHistory,
  },
  {
    method: "GET",
    path: "/v1/fleet",
    allow: { read: [] },
    handle: fromEdge((backend) => backend.fleet()),
  },
  {
    method: "GET",
    path: "/v1/stalls",
    allow: { read: ["after", "limit", "kind"] },
    handle: fromEdge(listStalls),
  },
  {
    method: "GET",
    path: "/v1/quarantine",
    allow: { read: ["after", "limit", "app"] },
    handle: fromEdge(listQuarantine),
  },
  { method: "POST", path: "/v1/quarantine/{id}/release", handle: fromEdge(release) },
];

/** The dashboard must also show a host that has not caught up with its cluster. */
export const DASHBOARD_ROUTES = ROUTES.map((route): DashboardRoute => ({
  ...route,
  needsRows: false,
}));

function sendWhoami({ response, token }: ServiceRequest, { data, hasAuth }: DashboardState): void {
  if (data === null) throw new HttpProblem(404, "");
  response.setHeader("cache-control", "no-store");
  sendJson(response, 200, {
    ...data.host,
    has_auth: hasAuth,
    scope: token?.scope ?? "admin",
    app: token?.scope === "app" ? token.app : null,
    token_name: token?.name ?? null,
    expires_at: token?.expires_at ?? null,
  } satisfies Whoami);
}

/** Returns a handler that responds with the result of `read` on an edge, and with 404 on other hosts. */
function fromEdge(
  read: (backend: DashboardBackend, query: DataRequest) => Promise<object>,
): DashboardRoute["handle"] {
  return async (request, { data, baselineOf }) => {
    const { response, url, token } = request;
    response.setHeader("cache-control", "no-store");
    const ownApp = token?.scope === "app" ? token.app : null;
    const query = { request, parameters: url.searchParams, ownApp, baselineOf };
    sendJson(response, 200, await withBackend(data, (backend) => read(backend, query)));
  };
}

async function withBackend<Result>(
  data: DashboardState["data"],
  read: (backend: DashboardBackend) => Promise<Result>,
): Promise<Result> {
  if (data === null) throw new HttpProblem(404, "");
  if (data.backend === null) {
    throw new HttpProblem(404, "this host has no routing table; send the request to an edge");
  }
  try {
    return await read(await data.backend());
  } catch (error) {
    if (!(error instanceof PatinaError)) throw error;
    if (error.code === "USAGE") throw new HttpProblem(400, error.message);
    throw error.code === "EDGE_SILENT" ? new HttpProblem(503, error.message) : error;
  }
}

/** Returns the route for one view of an app. `read` returns null if the app does not exist. */
function appRoute(
  view: string,
  parameters: readonly string[],
  read: (
    backend: DashboardBackend,
    app: string,
    query: DataRequest,
  ) => Promise<object | null> | object,
): DashboardRoute {
  return {
    method: "GET",
    path: `/v1/apps/{id}/${view}`,
    allow: allowAnyToken(...parameters),
    pool: "apps/detail",
    handle: fromEdge(async (backend, query) => {
      const app = pathParameter(query.request, "id", "the app's ID");
      // IDs with a slash belong to internal rows, such as those that hold long settings.
      const isVisible = (query.ownApp ?? app) === app && !/[/\n]/.test(app);
      const body = isVisible ? await read(backend, app, query) : null;
      if (body === null) throw new HttpProblem(404, `${app} was not found in apps`);
      return body;
    }),
  };
}

function search(backend: DashboardBackend, { parameters, ownApp }: DataRequest): Promise<object> {
  return backend.search({
    text: textOf(parameters, "q", URL_LENGTH_MAX).trim(),
    limit: limitOf(parameters, 50, 200),
    app: ownApp,
    after: parameters.get("after") ?? undefined,
    isQuick: readFlag(parameters, "quick") ?? false,
    isUnhealthy: readFlag(parameters, "unhealthy") ?? false,
  });
}

async function readDetail(
  backend: DashboardBackend,
  app: string,
  { ownApp }: DataRequest,
): Promise<object | null> {
  const detail = await backend.detail(app);
  if (detail === null || ownApp === null) return detail;
  // The defaults are part of the operator's config.
  return { ...detail, settings: detail.settings.filter(({ from }) => from === "app") };
}

async function readTraffic(
  backend: DashboardBackend,
  app: string,
  { ownApp, baselineOf }: DataRequest,
): Promise<object> {
  const traffic = backend.traffic(app, ownApp === null ? undefined : await baselineOf?.(app));
  if (traffic !== null) return traffic;
  throw new HttpProblem(404, "this edge does not count traffic per app; see usage.enabled");
}

const loadSchemas = lazyImport(() => import("./api-schemas.ts"));

async function listStalls(backend: DashboardBackend, { parameters }: DataRequest): Promise<object> {
  const { options } = (await loadSchemas()).Stall.shape.kind;
  if (!matches(parameters, "kind", ...options))
    throw invalid("kind", parameters.get("kind") ?? "", options.join(", "));
  const all = (await backend.stalls()).stalls.filter(({ kind }) =>
    matches(parameters, "kind", kind),
  );
  const { items, next } = pageOf(all, parameters, {
    keyOf: ({ time, id }) => `${time}_${id}`,
    isDescending: true,
  });
  return { stalls: items, next };
}

async function listQuarantine(
  backend: DashboardBackend,
  { parameters }: DataRequest,
): Promise<object> {
  const all = (await backend.quarantine()).entries.filter(({ app }) =>
    matches(parameters, "app", app),
  );
  const { items, next } = pageOf(all, parameters, { keyOf: ({ id }) => id });
  return { entries: items, next };
}

async function release(backend: DashboardBackend, { request }: DataRequest): Promise<object> {
  const id = pathParameter(request, "id", "the ID");
  if (await backend.release(id)) return {};
  throw new HttpProblem(404, `no quarantine entry has the ID ${id}`);
}

function explain(backend: DashboardBackend, parameters: URLSearchParams): Promise<object> {
  const url = textOf(parameters, "url", URL_LENGTH_MAX).trim();
  const method = parameters.get("method") || "GET";
  const client = parameters.get("client") ?? "";
  const header = parameters.getAll("header");
  if (url === "") throw invalid("url", url, "a URL or a hostname");
  if (!/^[A-Za-z-]{1,32}$/.test(method)) throw invalid("method", method, "a method such as GET");
  if (client !== "" && isIP(client) === 0) throw invalid("client", client, "an IP address");
  if (header.some((line) => line.indexOf(":") < 1)) {
    throw new HttpProblem(400, 'header: each must have the form "Name: value"');
  }
  return backend.explain(url, { request: method, header, client });
}

async function sendHistory(request: ServiceRequest, state: DashboardState): Promise<void> {
  request.response.setHeader("cache-control", "no-store");
  const query = historyQueryOf(request);
  const own = async (): Promise<HistoryPart> => {
    const ownApp = request.token?.scope === "app" ? request.token.app : null;
    const startMs = ownApp === null ? 0 : ((await state.deletions?.startOf(ownApp)) ?? 0);
    const sinceMs = Math.max(query.sinceMs, startMs);
    const page = await withBackend(state.data, async (backend) => {
      const app = await historyAppOf(backend, query.app, ownApp);
      return await backend.history({ ...query, app, sinceMs, omitsDeleted: ownApp !== null });
    });
    const changes = await state.tokenHistory?.nameTokens(page.changes, ownApp);
    return changes === undefined ? page : { ...page, changes };
  };
  await serveRead<HistoryPart>(request, state.edges, {
    own,
    part: own,
    combine: (gather) => combineHistory(gather, query.limit),
  });
}

/** Resolves the parameter `app`, and rejects an app token's request for another app. */
async function historyAppOf(
  backend: DashboardBackend,
  typed: string | null,
  ownApp: string | null,
): Promise<string | null> {
  if (typed === null || typed === ownApp) return typed;
  const latest = {
    includesBulk: false,
    sinceMs: 0,
    beforeMs: Infinity,
    cursor: Infinity,
    limit: 1,
  };
  const hasRecords = async (app: string) =>
    ownApp === null && (await backend.history({ ...latest, app })).changes.length > 0;
  const app = await resolveAppFilter(typed, backend.ask, hasRecords);
  if (ownApp === null || app === ownApp) return app;
  throw scopeError(`the token is for the app ${ownApp}, not ${typedHostnameOf(typed) ?? typed}`);
}

function historyQueryOf({ url, token }: ServiceRequest): HistoryQuery {
  const parameters = url.searchParams;
  const ownApp = token?.scope === "app" ? token.app : null;
  const app = parameters.get("app") || ownApp;
  const cursor = parameters.get("cursor");
  const isForAll = isClusterToken(token);
  if (cursor !== null && !(isForAll ? isPosition(cursor) : /^\d{1,15}$/.test(cursor))) {
    throw invalid("cursor", cursor, "the value of next from the previous page");
  }
  return {
    app,
    includesBulk: ownApp === null,
    sinceMs: timeOf(parameters, "since") ?? 0,
    beforeMs: timeOf(parameters, "before") ?? Infinity,
    cursor: isForAll ? (cursor ?? "") : Number(cursor ?? Infinity),
    limit: limitOf(parameters, 100, PAGE_MAX),
  };
}

function textOf(parameters: URLSearchParams, name: string, lengthMax: number): string {
  const text = parameters.get(name) ?? "";
  if (text.length <= lengthMax) return text;
  throw new HttpProblem(400, `${name}: allowed: up to ${lengthMax} characters`);
}

function timeOf(parameters: URLSearchParams, name: string): number | null {
  // An unescaped plus sign in the offset arrives as a space.
  const text = (parameters.get(name) ?? "").replace(" ", "+");
  if (text === "") return null;
  if (/^\d{1,15}$/.test(text)) return Number(text);
  const timeMs = ISO_TIME.test(text) ? Date.parse(text) : Number.NaN;
  if (!Number.isNaN(timeMs)) return timeMs;
  throw invalid(name, text, "Unix milliseconds, or a time such as 2026-03-14T14:03:00Z");
}

function invalid(name: string, found: string, allowed: string): HttpProblem {
  return new HttpProblem(400, `${name}: found ${JSON.stringify(found)}; allowed: ${allowed}`);
}

const URL_LENGTH_MAX = 8_192;
/** Requires a time zone, because the edge's own zone would be a surprising default. */
const ISO_TIME = /^\d{4}-\d\d-\d\dT\d\d:\d\d(?::\d\d(?:\.\d+)?)?(?:Z|[+-]\d\d:\d\d)$/;
