/** Serves `GET /v1/requests` and `GET /v1/requests/ID` from the edge's recent slow and failed requests. */
import { pathParameter, sendJson } from "#replica/api/server/api-request.ts";
import { HttpProblem } from "#replica/api/server/http-problem.ts";
import { REQUESTS_MAX, type RequestStore } from "./request-store.ts";
import type { RecentRequests, RecordedRequest } from "../../../data-plane/request-types.ts";
import { allowAnyToken } from "#replica/api/server/route-table.ts";
import type { ServiceRequest, ServiceRoute } from "../../service.ts";
import { pageOf } from "../../list-pages.ts";

export interface RequestState {
  /** Null on a replica that has no proxy. */
  readonly store: RequestStore | null;
}

/** `confineToApp` limits what an app token sees. */
export const REQUEST_ROUTES: readonly ServiceRoute<RequestState>[] = [
  {
    method: "GET",
    path: "/v1/requests",
    needsRows: false,
    acceptsTrailingSlash: true,
    allow: allowAnyToken("app", "kind", "after", "limit"),
    handle: (request, state) => respond(request, state, null),
  },
  {
    method: "GET",
    path: "/v1/requests/{id}",
    needsRows: false,
    allow: allowAnyToken(),
    handle: (request, state) =>
      respond(request, state, pathParameter(request, "id", "the request ID")),
  },
];

/** Responds with the request that has this ID, or with a list if `id` is null. */
function respond(request: ServiceRequest, { store }: RequestState, id: string | null): void {
  const { url, response, token } = request;
  if (store === null) {
    const error = "this replica handles no requests; use the API address of an edge";
    return sendJson(response, 404, { error });
  }
  const all = store.list();
  const visible = token?.scope === "app" ? confineToApp(all, token.app) : all;
  if (id === null) {
    const { node, slowMs } = store;
    const body: RecentRequests = { node, slowMs, ...select(visible, url.searchParams) };
    return sendJson(response, 200, body);
  }
  const found = visible.find((one) => one.id === id);
  if (found !== undefined) return sendJson(response, 200, found);
  const error =
    `the edge ${store.node} has no record of this request; each edge keeps only a sample of its` +
    " own recent slow and failed requests, and the access log has all of them";
  sendJson(response, 404, { error });
}

function select(
  all: readonly RecordedRequest[],
  query: URLSearchParams,
): Pick<RecentRequests, "requests" | "next"> {
  const [app, kind] = [query.get("app"), query.get("kind")];
  const limit = query.get("limit") ?? String(DEFAULT_LIMIT);
  if (kind !== null && kind !== "slow" && kind !== "failed")
    throw new HttpProblem(400, "kind: allowed: slow or failed");
  if (!/^[1-9]\d*$/.test(limit) || Number(limit) > REQUESTS_MAX)
    throw new HttpProblem(400, `limit: allowed: 1 to ${REQUESTS_MAX}`);
  const selected = all.filter(
    (one) => (kind === null || one.kind === kind) && (app === null || involves(one, app)),
  );
  const order = { keyOf: ({ time, id }: RecordedRequest) => `${time}_${id}`, isDescending: true };
  const { items, ...rest } = pageOf(selected, query, order, DEFAULT_LIMIT);
  return { requests: items, ...rest };
}

/** A rule or a replay can send a request for one app's hostname to the machines of another. */
function involves(request: RecordedRequest, app: string): boolean {
  return request.app === app || request.attempts.some((attempt) => attempt.app === app);
}

/** Returns an app's requests, without the names and attempts of the other apps that they involve. */
function confineToApp(all: readonly RecordedRequest[], app: string): RecordedRequest[] {
  return all
    .filter((request) => involves(request, app))
    .map((request) => {
      const attempts = request.attempts.filter((attempt) => attempt.app === app);
      return { ...request, app, attempts };
    });
}

/** Default number of requests in a list. */
export const DEFAULT_LIMIT = 100;
