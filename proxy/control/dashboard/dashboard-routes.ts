/**
 * Validates the requests of the routes that `dashboard-types.ts` describes, and confines app tokens
 * to their app. `route-access.ts` has already denied the routes that a token may not use at all.
 */
import { isIP } from "node:net";
import { PatinaError } from "#base/errors.ts";
import { scopeError } from "../tokens/route-access.ts";
import type { TokenInfo } from "../tokens/token-documents.ts";
import {
  decodePart,
  requireMethod,
  sendJson,
  type ApiRequest,
} from "../../../replica/api/server/api-request.ts";
import { HttpProblem } from "../../../replica/api/server/http-problem.ts";
import type {
  DashboardBackend,
  DashboardOptions,
} from "../../table-builder/views/dashboard-backend.ts";
import type { Whoami } from "../../table-builder/views/dashboard-types.ts";

export interface DashboardCaller {
  /** The scoped token, or null if the request has full access without one. */
  readonly token: TokenInfo | null;
  readonly hasAuth: boolean;
}

export async function handleDashboard(
  request: ApiRequest,
  { host, backend }: DashboardOptions,
  { token, hasAuth }: DashboardCaller,
): Promise<void> {
  const { url, response } = request;
  const app = token?.scope === "app" ? token.app : null;
  requireMethod(request, url.pathname.startsWith("/v1/quarantine/") ? "POST" : "GET");
  response.setHeader("cache-control", "no-store");
  if (url.pathname === "/v1/whoami") {
    return sendJson(response, 200, {
      ...host,
      has_auth: hasAuth,
      scope: token?.scope ?? "admin",
      app,
      token_name: token?.name ?? null,
      expires_at: token?.expires_at ?? null,
    } satisfies Whoami);
  }
  if (backend === null) {
    throw new HttpProblem(404, "this host has no routing table; send the request to an edge");
  }
  try {
    sendJson(response, 200, await read(await backend(), url, app));
  } catch (error) {
    const isSilent = error instanceof PatinaError && error.code === "EDGE_SILENT";
    throw isSilent ? new HttpProblem(503, error.message) : error;
  }
}

/** `ownApp` is the app of an app token, or null for any other caller. */
async function read(backend: DashboardBackend, url: URL, ownApp: string | null): Promise<object> {
  const [route, part = "", view] = url.pathname.split("/").slice(2);
  const parameters = url.searchParams;
  switch (route) {
    case "search":
      return await backend.search({
        text: textOf(parameters, "q", 253).trim(),
        limit: limitOf(parameters, 50, 200),
        app: ownApp,
      });
    case "apps": {
      const app = decodePart(part, "the app's ID");
      // IDs with a slash belong to internal rows, such as those that hold long settings.
      const isVisible = (ownApp ?? app) === app && !/[/\n]/.test(app);
      const body = isVisible ? await readApp(backend, { app, view, parameters, ownApp }) : null;
      if (body === null) throw new HttpProblem(404, `${app} was not found in apps`);
      return body;
    }
    case "explain":
      return await explain(backend, parameters);
    case "fleet":
      return await backend.fleet();
    case "history":
      return await readHistory(backend, parameters, ownApp);
    case "stalls":
      return await backend.stalls();
    default: {
      if (view === undefined) return await backend.quarantine();
      const id = decodePart(part, "the ID");
      if (await backend.release(id)) return {};
      throw new HttpProblem(404, `no quarantine entry has the ID ${id}`);
    }
  }
}

async function readApp(
  backend: DashboardBackend,
  query: {
    readonly app: string;
    readonly view: string | undefined;
    readonly parameters: URLSearchParams;
    readonly ownApp: string | null;
  },
): Promise<object | null> {
  const { app, view, parameters, ownApp } = query;
  if (view === "traffic") {
    const traffic = backend.traffic(app);
    if (traffic !== null) return traffic;
    throw new HttpProblem(404, "this edge does not count traffic per app; see usage.enabled");
  }
  if (view === "detail") {
    const detail = await backend.detail(app);
    if (detail === null || ownApp === null) return detail;
    // The defaults are part of the operator's config.
    return { ...detail, settings: detail.settings.filter(({ from }) => from === "app") };
  }
  const after = parameters.get("after") ?? "";
  return await backend.machines({ app, after, limit: limitOf(parameters, 100, 500) });
}

function explain(backend: DashboardBackend, parameters: URLSearchParams): Promise<object> {
  const url = textOf(parameters, "url", 8_192).trim();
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

function readHistory(
  backend: DashboardBackend,
  parameters: URLSearchParams,
  ownApp: string | null,
): Promise<object> {
  const app = parameters.get("app") || ownApp;
  if (ownApp !== null && app !== ownApp) {
    throw scopeError(`the token is for the app ${ownApp}, not ${app}`);
  }
  const cursor = parameters.get("cursor");
  if (cursor !== null && !/^\d{1,15}$/.test(cursor)) {
    throw invalid("cursor", cursor, "the value of next from the previous page");
  }
  return backend.history({
    app,
    includesBulk: ownApp === null,
    sinceMs: timeOf(parameters, "since") ?? 0,
    beforeMs: timeOf(parameters, "before") ?? Infinity,
    cursor: Number(cursor ?? Infinity),
    limit: limitOf(parameters, 100, 1_000),
  });
}

function textOf(parameters: URLSearchParams, name: string, lengthMax: number): string {
  const text = parameters.get(name) ?? "";
  if (text.length <= lengthMax) return text;
  throw new HttpProblem(400, `${name}: allowed: up to ${lengthMax} characters`);
}

function limitOf(parameters: URLSearchParams, fallback: number, max: number): number {
  const text = parameters.get("limit") ?? String(fallback);
  const limit = Number(text);
  if (/^\d+$/.test(text) && limit >= 1 && limit <= max) return limit;
  throw invalid("limit", text, `1 to ${max}`);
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

/** Requires a time zone, because the edge's own zone would be a surprising default. */
const ISO_TIME = /^\d{4}-\d\d-\d\dT\d\d:\d\d(?::\d\d(?:\.\d+)?)?(?:Z|[+-]\d\d:\d\d)$/;
