/** Serves `GET /v1/requests` and `GET /v1/requests/ID` from the edge's recent slow and failed requests. */
import { pathParameter } from "#replica/api/server/api-request.ts";
import { HttpProblem } from "#replica/api/server/http-problem.ts";
import { REQUESTS_MAX, type RequestStore } from "./request-store.ts";
import type { RecentRequests, RecordedRequest } from "../../../data-plane/request-types.ts";
import { allowAnyToken } from "#replica/api/server/route-table.ts";
import type { ServiceRequest, ServiceRoute } from "../../service.ts";
import type { TokenState } from "../../apps/tokens/token-routes.ts";
import { pageOf } from "../../list-pages.ts";
import type { QueryEdge } from "../../../table-builder/edge-query.ts";
import { resolveAppFilter } from "../app-names.ts";
import { type ClusterEdges, serveRead } from "../edges/cluster-edges.ts";
import { combineLists, combineMatches, NEWEST_FIRST, notFound } from "./cluster-requests.ts";
import { DEFAULT_LIMIT, defaultPageOf, readFilter } from "./request-selection.ts";

export interface RequestState {
  /** Null on a replica that has no proxy. */
  readonly store: RequestStore | null;
  readonly node?: string;
  readonly edges?: ClusterEdges | null;
  readonly queryEdge?: QueryEdge | undefined;
  readonly deletions?: TokenState["deletions"];
}

/** `confineToApp` limits what an app token sees. */
export const REQUEST_ROUTES: readonly ServiceRoute<RequestState>[] = [
  {
    method: "GET",
    path: "/v1/requests",
    needsRows: false,
    acceptsTrailingSlash: true,
    allow: allowAnyToken("app", "kind", "status", "after", "limit"),
    handle: sendList,
  },
  {
    method: "GET",
    path: "/v1/requests/{id}",
    needsRows: false,
    allow: allowAnyToken(),
    handle: sendOne,
  },
];

async function sendList(request: ServiceRequest, state: RequestState): Promise<void> {
  const query = request.url.searchParams;
  const isSelected = readFilter(query);
  const limit = readLimit(query);
  const list = async (label: Pick<RecordedRequest, "node">): Promise<RecentRequests> => {
    const { node, slowMs } = storeOf(state);
    const ofApp = await selectApp(await visibleTo(request, state), query.get("app"), state);
    const all = ofApp.filter(isSelected).map((one) => ({ ...one, ...label }));
    const { items, ...rest } =
      limit === null ? { items: defaultPageOf(all) } : pageOf(all, query, NEWEST_FIRST, limit);
    return { node, slowMs, requests: items, total: all.length, ...rest };
  };
  await serveRead(request, state.edges, {
    own: () => list({}),
    part: () => list({ node: storeOf(state).node }),
    combine: (gather) => combineLists(gather, state.node ?? "", limit),
  });
}

async function sendOne(request: ServiceRequest, state: RequestState): Promise<void> {
  const id = pathParameter(request, "id", "the request ID");
  const find = async () => (await visibleTo(request, state)).find((one) => one.id === id) ?? null;
  await serveRead(request, state.edges, {
    async own() {
      const found = await find();
      if (found !== null) return found;
      throw notFound(`the edge ${storeOf(state).node} has no record of this request`);
    },
    part: find,
    combine: combineMatches,
  });
}

function storeOf({ store }: RequestState): RequestStore {
  if (store !== null) return store;
  throw new HttpProblem(404, "this replica handles no requests; use the API address of an edge");
}

async function visibleTo(
  { token }: ServiceRequest,
  state: RequestState,
): Promise<RecordedRequest[]> {
  const all = storeOf(state).list();
  if (token?.scope !== "app") return all;
  const startMs = (await state.deletions?.startOf(token.app)) ?? 0;
  return confineToApp(all, token.app).filter(({ time }) => Date.parse(time) > startMs);
}

/** Returns null for a list that is not paged. */
function readLimit(query: URLSearchParams): number | null {
  const limit = query.get("limit");
  if (limit === null) return query.has("after") ? DEFAULT_LIMIT : null;
  if (/^[1-9]\d*$/.test(limit) && Number(limit) <= REQUESTS_MAX) return Number(limit);
  throw new HttpProblem(400, `limit: allowed: 1 to ${REQUESTS_MAX}`);
}

async function selectApp(
  all: RecordedRequest[],
  typed: string | null,
  { queryEdge }: RequestState,
): Promise<RecordedRequest[]> {
  if (typed === null) return all;
  const app = await resolveAppFilter(typed, queryEdge, (id) =>
    all.some((one) => involves(one, id)),
  );
  return all.filter((one) => involves(one, app));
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
