/** Combines the recent requests of all edges. */
import { PatinaError } from "#base/errors.ts";
import { HttpProblem } from "#replica/api/server/http-problem.ts";
import type { RecentRequests, RecordedRequest } from "../../../data-plane/request-types.ts";
import { describeMissing, type Gather } from "../edges/cluster-edges.ts";
import { defaultPageOf } from "./request-selection.ts";

/** Clients can choose request IDs, so two edges can have the same time and ID. */
export const NEWEST_FIRST = {
  keyOf: ({ time, id, node }: RecordedRequest) => `${time}_${id}${node ? `_${node}` : ""}`,
  isDescending: true,
};

/** Returns one page of all edges' requests. `node` is the name of this host. A null limit selects the default page. */
export async function combineLists(
  gather: Gather<RecentRequests>,
  node: string,
  limit: number | null,
): Promise<RecentRequests> {
  const { parts, missing } = await gather(limit === null ? {} : { limit });
  const { keyOf } = NEWEST_FIRST;
  // Beyond the end of an edge's page, the list would lack that edge's requests.
  const end = parts
    .flatMap(([, { next }]) => next ?? [])
    .toSorted()
    .at(-1);
  const complete = parts
    .flatMap(([, { requests }]) => requests)
    .filter((one) => end === undefined || keyOf(one) >= end)
    .toSorted((one, other) => (keyOf(one) < keyOf(other) ? 1 : -1));
  const common = {
    node,
    slowMs: Math.min(...parts.map(([, { slowMs }]) => slowMs)),
    total: parts.reduce((sum, [, { total }]) => sum + total, 0),
    missing_edges: missing,
  };
  if (limit === null) return { ...common, requests: defaultPageOf(complete) };
  const last = complete.length > limit ? complete[limit - 1] : undefined;
  const next = last === undefined ? (end ?? null) : keyOf(last);
  return { ...common, requests: complete.slice(0, limit), next };
}

/** Returns the newest of the edges' requests with one ID. Throws if no edge has one. */
export async function combineMatches(
  gather: Gather<RecordedRequest | null>,
): Promise<RecordedRequest> {
  const { parts, missing } = await gather();
  const [newest] = parts
    .flatMap(([node, found]) => (found === null ? [] : { ...found, node }))
    .toSorted((one, other) => (one.time < other.time ? 1 : -1));
  if (newest !== undefined) return { ...newest, missing_edges: missing };
  if (missing.length === 0) throw notFound("no edge has a record of this request");
  const text = `this request was not found, but these edges were not searched: ${describeMissing(missing)}`;
  // A retry cannot reach an edge that has left.
  throw missing.every((one) => one.left_at !== undefined)
    ? notFound(text)
    : new PatinaError("EDGES_MISSING", text);
}

export function notFound(cause: string): HttpProblem {
  const hint =
    "each edge keeps only a sample of its own recent slow and failed requests, and the access log has all of them";
  return new HttpProblem(404, `${cause}; ${hint}`);
}
