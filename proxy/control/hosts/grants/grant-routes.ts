/**
 * Routes that manage the grants of restricted hosts. App tokens cannot reach them.
 *
 * | Request | Response |
 * |---|---|
 * | `GET /v1/grants` | 200 `{"grants": [...]}` |
 * | `PUT /v1/grants/hosts/{name}` with `{"apps", "networks"}` | 200 `{"version", "unenforced_by"}`; or 422 |
 * | `DELETE /v1/grants/hosts/{name}` | the same; or 404 |
 *
 * `/v1/grants/pools/{name}` works in the same way.
 */
import { readNetwork } from "#base/net/network-set.ts";
import { parseGrant, type Grant, type GrantKey } from "#model/rows/grants.ts";
import { VERSION_HEADER, versionHeader } from "#replica/api/routes/wait-route.ts";
import { pathParameter, sendJson, type ApiRequest } from "#replica/api/server/api-request.ts";
import { name as nameField } from "#replica/config-fields.ts";
import { parse } from "../../apps/objects/documents/validation.ts";
import type { ServiceRoute } from "../../service.ts";
import { grantDocument } from "./grant-documents.ts";
import { readGrantRow, readGrantRows } from "./grant-rows.ts";
import type { Grants } from "./grants.ts";
import { matches, pageOf } from "../../list-pages.ts";

export interface GrantsState {
  readonly grants: Grants;
}

export const GRANT_ROUTES: readonly ServiceRoute<GrantsState>[] = [
  {
    method: "GET",
    path: "/v1/grants",
    acceptsTrailingSlash: true,
    allow: { read: ["after", "limit", "app"] },
    handle: list,
  },
  ...(["host", "pool"] as const).flatMap((kind): ServiceRoute<GrantsState>[] => {
    const path = `/v1/grants/${kind}s/{name}`;
    const keyOf = (request: ApiRequest) => ({
      kind,
      name: pathParameter(request, "name", "the name"),
    });
    return [
      {
        method: "PUT",
        path,
        handle: (request, { grants }) => put(request, grants, keyOf(request)),
      },
      {
        method: "DELETE",
        path,
        handle: (request, { grants }) => remove(request, grants, keyOf(request)),
      },
    ];
  }),
];

async function list({ response, url }: ApiRequest, state: GrantsState): Promise<void> {
  const grants = (await readGrantRows(state.grants.replica)).map(({ kind, name, column }) => {
    const { apps = [], networks = [] } = parseGrant(column) ?? {};
    return { kind, name, apps, networks };
  });
  const { items, next } = pageOf(
    grants.filter(({ apps }) => matches(url.searchParams, "app", ...apps)),
    url.searchParams,
    { keyOf: ({ kind, name }) => `${kind}/${name}` },
  );
  sendJson(response, 200, { grants: items, next });
}

async function put(request: ApiRequest, grants: Grants, key: GrantKey): Promise<void> {
  const { value } = await request.bodies.read(request.message, { kind: "json" });
  const read = parse(grantDocument, value);
  const [nameIssue] = nameField.safeParse(key.name).error?.issues ?? [];
  if (!read.ok || nameIssue !== undefined) {
    const places = [
      ...(nameIssue ? [`name: allowed: ${nameIssue.message}`] : []),
      ...(read.ok ? [] : read.error),
    ];
    return sendJson(request.response, 422, {
      error: "the grant is invalid",
      places: places.slice(0, PLACES_MAX),
    });
  }
  const apps = [...new Set(read.value.apps)].toSorted();
  const networks = [...new Set(read.value.networks.flatMap((one) => readNetwork(one) ?? []))];
  await write(request, grants, key, { apps, networks });
}

async function remove(request: ApiRequest, grants: Grants, key: GrantKey): Promise<void> {
  if ((await readGrantRow(grants.replica, key)) !== null)
    return await write(request, grants, key, null);
  sendJson(request.response, 404, { error: `the ${key.kind} ${key.name} has no grant` });
}

async function write(
  { response }: ApiRequest,
  grants: Grants,
  key: GrantKey,
  grant: Grant | null,
): Promise<void> {
  const version = await grants.write(key, grant);
  const { store, versions } = grants.replica;
  const unenforced_by = await grants.findUnresponsiveEdges();
  response.setHeader(
    VERSION_HEADER,
    versionHeader({ backend: { actorId: store.actorId, versions } }, version),
  );
  sendJson(response, 200, { version, unenforced_by });
}

const PLACES_MAX = 20;
