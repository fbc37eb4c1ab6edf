/**
 * Sends a read to every edge of the cluster, and names the edges that did not respond.
 *
 * The member that a client has called sends the same route to each edge, with the client's token. An edge
 * responds with its own part, and with the departures that it knows, because the caller may have joined later.
 */
import { PatinaError } from "#base/errors.ts";
import { isObject } from "#model/settings/setting-values.ts";
import type { MissingEdge } from "#replica/api/missing-edges.ts";
import { isClusterToken, sendJson } from "#replica/api/server/api-request.ts";
import type { Members } from "../../member-api.ts";
import type { ServiceRequest } from "../../service.ts";
import { type Departure, keyOf } from "./departures.ts";
import type { EdgeRoster } from "./host-roles.ts";

/** One read, in its three forms. `Part` is what one edge contributes. */
export interface EdgeRead<Part> {
  /** Returns the response for a token that is valid only on this host. */
  readonly own: () => Promise<object> | object;
  /** Returns this edge's part, for the member that combines the parts. */
  readonly part: () => Promise<Part> | Part;
  readonly combine: (gather: Gather<Part>) => Promise<object>;
}

/**
 * Requests the part of each edge. Throws `EDGES_MISSING` if no edge responds. A later call for the same request
 * skips the edges that have failed, and still names them.
 */
export type Gather<Part> = (options?: GatherOptions<Part>) => Promise<Gathered<Part>>;

interface GatherOptions<Part> {
  /** The number of entries to request from each edge. A large cluster gets a lower one. */
  readonly limit?: number;
  /** Query parameters that replace those of the client. */
  readonly parameters?: Readonly<Record<string, string>>;
  /** Returns whether an edge lacks the data of its predecessor with the same name. By default, it never does. */
  readonly lacksDataOf?: (part: Part, predecessor: Departure) => boolean;
}

export interface Gathered<Part> {
  /** Ordered by name, and never empty. */
  readonly parts: readonly (readonly [node: string, part: Part])[];
  readonly missing: readonly MissingEdge[];
}

interface EdgeReply<Part> {
  readonly part: Part;
  readonly departures: readonly Departure[];
}

export interface ClusterEdges {
  readonly members: Pick<Members, "callAll">;
  readonly roster: Pick<EdgeRoster, "edges">;
  readonly departures: () => readonly Departure[];
}

/** Responds for all edges if the request has a cluster token, and otherwise for this host. */
export async function serveRead<Part>(
  request: ServiceRequest,
  edges: ClusterEdges | null | undefined,
  read: EdgeRead<Part>,
): Promise<void> {
  const { response, token, via } = request;
  if (!edges || !isClusterToken(token)) return sendJson(response, 200, await read.own());
  if (via.length === 0)
    return sendJson(response, 200, await read.combine(gatherer(request, edges)));
  const reply: EdgeReply<Part> = { part: await read.part(), departures: edges.departures() };
  sendJson(response, 200, reply);
}

/** Returns one sentence that names each edge and its failure. */
export function describeMissing(missing: readonly MissingEdge[]): string {
  return missing.map(({ node, code }) => `${node} (${code})`).join(", ");
}

function gatherer<Part>(request: ServiceRequest, edges: ClusterEdges): Gather<Part> {
  const roster = edges.roster.edges;
  const current = new Set(roster.map(([node, actorId]) => keyOf({ node, actorId })));
  const failures = new Map<string, MissingEdge>();
  return async ({ limit, parameters = {}, lacksDataOf = () => false } = {}) => {
    const names = [...new Set(roster.map(([name]) => name))].filter((name) => !failures.has(name));
    const query = new URLSearchParams(request.url.searchParams);
    for (const [name, value] of Object.entries(parameters)) query.set(name, value);
    const share = Math.max(Math.floor(ENTRIES_MAX / names.length), SHARE_MIN);
    if (limit !== undefined) query.set("limit", String(Math.min(limit, share)));
    const call = { method: "GET", path: `${request.url.pathname}?${query.toString()}` };
    const result = await edges.members.callAll(request, names, call);
    for (const { node, code, error } of result.failures) failures.set(node, { node, code, error });
    const parts = new Map<string, Part>();
    const departures = [...edges.departures()];
    for (const [node, { status, body }] of result.replies) {
      if (status === 200 && isReply<Part>(body)) {
        parts.set(node, body.part);
        departures.push(...body.departures);
      } else failures.set(node, failureOf(node, status, body));
    }
    const left = earliestOf(departures).filter((one) => {
      const successor = parts.get(one.node);
      return !current.has(keyOf(one)) && (successor === undefined || lacksDataOf(successor, one));
    });
    const missing = [...failures.values(), ...left.map(asMissing)];
    missing.sort((one, other) => Number(one.node > other.node) - Number(one.node < other.node));
    if (parts.size === 0) {
      // Only an edge can resolve a hostname in the request to an app that the token may not read.
      const denial = missing.find(({ code }) => code === "TOKEN_SCOPE");
      if (denial !== undefined) throw new PatinaError("TOKEN_SCOPE", denial.error);
      const cause = missing.length === 0 ? "the cluster has none" : describeMissing(missing);
      throw new PatinaError("EDGES_MISSING", `no edge has responded: ${cause}`);
    }
    return { parts: [...parts].toSorted(([one], [other]) => (one < other ? -1 : 1)), missing };
  };
}

function isReply<Part>(body: unknown): body is EdgeReply<Part> {
  return isObject(body) && "part" in body && Array.isArray(body["departures"]);
}

function failureOf(node: string, status: number, body: unknown): MissingEdge {
  const { code, error } = isObject(body) ? body : {};
  return {
    node,
    code: typeof code === "string" ? code : "MEMBER_NO_RESPONSE",
    error: `${node} responded with ${status}${typeof error === "string" ? `: ${error}` : ""}`,
  };
}

/** A member that was stopped notices a change late, so the earliest times are the most accurate. */
function earliestOf(departures: readonly Departure[]): Departure[] {
  return Array.from(Map.groupBy(departures, keyOf).values(), (copies) =>
    copies.reduce((one, other) => ({
      ...one,
      knownAt: Math.min(one.knownAt, other.knownAt),
      leftAt: Math.min(one.leftAt, other.leftAt),
    })),
  );
}

function asMissing({ node, leftAt }: Departure): MissingEdge {
  const error = `${node} left the cluster with its data at ${new Date(leftAt).toISOString()}`;
  return { node, code: "EDGE_LEFT", error, left_at: leftAt };
}

/** Maximum number of entries from all edges together. They are parsed on the replica's thread. */
const ENTRIES_MAX = 20_000;
/** A read of usage can select 200 apps, and gets them in one page. */
const SHARE_MIN = 200;
