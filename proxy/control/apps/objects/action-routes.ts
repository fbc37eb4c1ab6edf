/**
 * Routes that act on an object without replacing its document.
 *
 * | Request | Response |
 * |---|---|
 * | `POST /v1/machines/{id}/cordon`, `/uncordon` | 200 `{"version": n}`; `n` is null if unchanged |
 * | `POST /v1/machines/{id}/drain?timeout=` | 200 `{"version": n, "edges": [...]}`; or 504 |
 * | `POST /v1/{apps,hostnames}/{id}/take-over` | 200 `{"version": n}` |
 */
import { PatinaError } from "#base/errors.ts";
import { describeWaitingEdges } from "./drain/edge-reasons.ts";
import type { EdgeProgress } from "./drain/machine-drains.ts";
import type { ObjectKind } from "#replica/store/write/objects.ts";
import type { ObjectAction, WriteConditions } from "#replica/store/write/write-conditions.ts";
import { sendJson } from "#replica/api/server/api-request.ts";
import { HttpProblem } from "#replica/api/server/http-problem.ts";
import {
  readTimeout,
  VERSION_HEADER,
  versionHeader,
  withTimeout,
} from "#replica/api/routes/wait-route.ts";
import { objectIdOf, type ObjectRequest, type ObjectRoute } from "./object-request.ts";
import { readFlag } from "../../list-pages.ts";

export const ACTION_ROUTES: readonly ObjectRoute[] = [
  {
    method: "POST",
    path: "/v1/machines/{id}/cordon",
    needsRows: "machines",
    allow: { app: [] },
    handle: (request) => act(request, "machines", "cordon"),
  },
  {
    method: "POST",
    path: "/v1/machines/{id}/uncordon",
    needsRows: "machines",
    allow: { app: [] },
    handle: (request) => act(request, "machines", "uncordon"),
  },
  {
    method: "POST",
    path: "/v1/machines/{id}/drain",
    needsRows: "machines",
    allow: { app: ["timeout"] },
    // Drains take long, so they must not use up the limit of the other requests for machines.
    pool: "machines/drain",
    handle: (request) => act(request, "machines", "drain"),
  },
  {
    method: "POST",
    path: "/v1/apps/{id}/take-over",
    needsRows: "apps",
    handle: (request) => act(request, "apps", "take-over"),
  },
  {
    method: "POST",
    path: "/v1/hostnames/{id}/take-over",
    needsRows: "hostnames",
    handle: (request) => act(request, "hostnames", "take-over"),
  },
];

async function act(
  request: ObjectRequest,
  kind: "machines" | "apps" | "hostnames",
  name: "cordon" | "uncordon" | "drain" | "take-over",
): Promise<void> {
  const id = objectIdOf(request, kind);
  const action: ObjectAction =
    kind === "machines"
      ? { kind: "cordon", id, isCordoned: name !== "uncordon" }
      : { kind: "takeOver", objectKind: kind, id };
  const { backend, response, url } = request;
  const timeoutMs = name === "drain" ? readTimeout(url.searchParams.get("timeout") ?? "60s") : null;
  const conditions = action.kind === "takeOver" ? await fromCurrentOwner(request, kind, id) : {};
  const { version, existed, warnings } = await backend.act(action, conditions);
  if (!existed) return sendJson(response, 404, { error: `${id} was not found in ${kind}` });
  response.setHeader(VERSION_HEADER, versionHeader(request, version));
  if (name === "uncordon" && (await backend.get("machines", id))?.cordonedAtMs !== undefined) {
    const text =
      'the machine stays cordoned while its host is drained; "patina hosts resume" ends that';
    return sendJson(response, 200, { version, warnings: [...(warnings ?? []), text] });
  }
  if (timeoutMs === null) return sendJson(response, 200, { version, warnings });
  const { isDrained, edges } = await withTimeout(request, timeoutMs, (signal) =>
    backend.awaitEdges(id, signal),
  );
  const body = {
    version,
    edges: edges.map(({ node, state, inFlight }) => ({ node, state, in_flight: inFlight })),
  };
  if (isDrained) return sendJson(response, 200, body);
  const { message: error, code } = timeoutError(id, edges);
  sendJson(response, 504, { error, code, ...body });
}

/**
 * Returns the ownership conditions for a `PUT` or `DELETE`. With `?take_over=true`, the request may
 * take over another host's object.
 */
export function takeOverParameter(
  request: ObjectRequest,
  kind: ObjectKind,
  id: string,
): Promise<WriteConditions> | WriteConditions {
  if (readFlag(request.url.searchParams, "take_over") !== true) return {};
  if (request.message.method === "PUT" && (kind === "machines" || kind === "nodes")) {
    throw new HttpProblem(
      400,
      `take_over: ${kind} belong to their host; it applies to DELETE only`,
    );
  }
  return fromCurrentOwner(request, kind, id);
}

async function fromCurrentOwner(
  { backend }: ObjectRequest,
  kind: ObjectKind,
  id: string,
): Promise<WriteConditions> {
  const owner = kind === "nodes" ? id : (await backend.get(kind, id))?.nodeId;
  return owner === undefined ? {} : { takeOverFrom: owner };
}

function timeoutError(id: string, edges: readonly EdgeProgress[]): PatinaError {
  const reason = describeWaitingEdges(edges);
  return new PatinaError("DRAIN_TIMEOUT", `machine ${id} is cordoned but not drained: ${reason}`);
}
