/**
 * Routes for an edge's per-app traffic. They validate the request and leave the rest to a backend
 * that the process supplies.
 *
 * | Request | Response |
 * |---|---|
 * | `GET /v1/metrics/apps?app=` | 200 in Prometheus's text format |
 * | `GET /v1/usage?app=&after=&limit=` | 200 with a `UsagePage` |
 */
import { setImmediate as nextIteration } from "node:timers/promises";
import { PatinaError } from "#base/errors.ts";
import type { UsageBackend, UsageBaseline } from "../../../usage/usage-types.ts";
import type { TokenInfo } from "../../token-info.ts";
import { writeText } from "#replica/api/server/api-request.ts";
import { HttpProblem } from "#replica/api/server/http-problem.ts";
import { allowAnyToken } from "#replica/api/server/route-table.ts";
import type { ServiceRequest, ServiceRoute } from "../../service.ts";
import { limitOf } from "../../list-pages.ts";
import { type ClusterEdges, serveRead } from "../edges/cluster-edges.ts";
import { combineUsage } from "./cluster-usage.ts";

export interface UsageState {
  /** Null if the host does not count usage. */
  readonly loadBackend: (() => Promise<UsageBackend>) | null;
  /** Returns the usage of the deleted apps that had this ID. */
  readonly baselineOf?: ((app: string) => Promise<UsageBaseline>) | undefined;
  readonly edges?: ClusterEdges | null;
}

/** `selectedApps` confines an app token to its app. */
export const USAGE_ROUTES: readonly ServiceRoute<UsageState>[] = [
  {
    method: "GET",
    path: "/v1/usage",
    needsRows: false,
    allow: allowAnyToken("after", "limit", "app"),
    handle: sendTotals,
  },
  {
    method: "GET",
    path: "/v1/metrics/apps",
    needsRows: false,
    allow: { ...allowAnyToken("app"), metrics: ["app"] },
    pool: "usage",
    handle: sendMetrics,
  },
];

async function sendTotals(request: ServiceRequest, state: UsageState): Promise<void> {
  const { url, token } = request;
  const apps = selectedApps(url, token);
  const after = url.searchParams.get("after") ?? "";
  const limit = limitOf(url.searchParams, LIMIT_DEFAULT, LIMIT_MAX);
  const own = async () =>
    await (await backendOf(state)).list({ apps, after, limit }, await baselineFor(token, state));
  await serveRead(request, state.edges, {
    own,
    part: own,
    combine: (gather) => combineUsage(gather, limit),
  });
}

async function sendMetrics(request: ServiceRequest, state: UsageState): Promise<void> {
  const { response, url, token } = request;
  const backend = await backendOf(state);
  const parts = await backend.metrics(selectedApps(url, token), await baselineFor(token, state));
  response.writeHead(200, { "content-type": "text/plain; version=0.0.4; charset=utf-8" });
  for (const part of parts) {
    await writeText(request, part);
    await nextIteration();
  }
  response.end();
}

/** Other tokens see the sum of all apps that have had an ID, which the last bill needs. */
async function baselineFor(
  token: TokenInfo | null,
  { baselineOf }: UsageState,
): Promise<UsageBaseline | undefined> {
  return token?.scope === "app" ? await baselineOf?.(token.app) : undefined;
}

function backendOf({ loadBackend }: UsageState): Promise<UsageBackend> {
  if (loadBackend !== null) return loadBackend();
  const text = "this host does not count usage; send the request to an edge with usage.enabled";
  throw new PatinaError("USAGE_DISABLED", text);
}

/** Returns null for all apps. To an app token, other apps appear not to exist. */
function selectedApps(url: URL, token: TokenInfo | null): readonly string[] | null {
  const named = [...new Set(url.searchParams.getAll("app"))];
  if (named.includes("")) throw new HttpProblem(400, "app: must not be empty");
  if (named.length > APPS_MAX)
    throw new HttpProblem(400, `app: found ${named.length} apps; allowed: up to ${APPS_MAX}`);
  if (token?.scope !== "app") return named.length === 0 ? null : named;
  return named.length === 0 || named.includes(token.app) ? [token.app] : [];
}

/** Maximum number of apps that one request may select. */
export const APPS_MAX = 200;
/** Default and maximum number of apps per page. */
export const LIMIT_DEFAULT = 1_000;
export const LIMIT_MAX = 10_000;
