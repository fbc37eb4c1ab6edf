/** Serves the routes that suspend, resume and remove an app. Any member can serve them. */
import { API_ADDRESS } from "#model/rows/dashboard-address.ts";
import { OBJECT_ID } from "#model/rows/object-id.ts";
import {
  readTimeout,
  VERSION_HEADER,
  versionHeader,
  withTimeout,
} from "#replica/api/routes/wait-route.ts";
import { pathParameter, sendJson } from "#replica/api/server/api-request.ts";
import { HttpProblem } from "#replica/api/server/http-problem.ts";
import { scopeError } from "#replica/api/server/route-access.ts";
import { backendFor, type Objects, OBJECTS_SERVICE } from "../apps/objects/service.ts";
import { TOKENS_SERVICE } from "../apps/tokens/service.ts";
import { CERTIFICATES_SERVICE } from "../certificates/stored/service.ts";
import { GRANTS_SERVICE } from "../hosts/grants/service.ts";
import { readFlag } from "../list-pages.ts";
import { MEMBERS_SERVICE } from "../members/service.ts";
import type { ControlService, ServiceRequest } from "../service.ts";
import type { Removal } from "./app-removal.ts";
import { assertOnlyParameters } from "./exact-request.ts";
import { confirmWrites, isSuspended, resume, suspend } from "./suspensions.ts";

interface AppLifecycle extends Pick<
  Removal,
  "replica" | "members" | "grants" | "tokens" | "certificates" | "isRegional"
> {
  readonly objects: Objects;
}

/** These requests wait for the edges, so they must not use up the limit of the other requests for apps. */
const WAITING = { method: "POST", pool: "apps/lifecycle" } as const;

export const APP_LIFECYCLE_SERVICE: ControlService<AppLifecycle> = {
  name: "app-lifecycle",
  needsMembership: true,
  routes: [
    { method: "GET", path: "/v1/apps/{id}/suspension", allow: { read: [], app: [] }, handle: get },
    { ...WAITING, path: "/v1/apps/{id}/suspend", handle: (...args) => change(...args, true) },
    { ...WAITING, path: "/v1/apps/{id}/resume", handle: (...args) => change(...args, false) },
    { ...WAITING, path: "/v1/apps/{id}/remove", handle: remove },
  ],
  describe: () => import("./operations.ts"),
  start({ config, replica, find }) {
    const objects = find(OBJECTS_SERVICE);
    const members = find(MEMBERS_SERVICE);
    // Neither the global cluster nor a restricted host has grants.
    const grants = find(GRANTS_SERVICE)?.grants;
    if (objects === null || members === null || grants === undefined) return null;
    return {
      replica,
      objects,
      members,
      grants,
      tokens: find(TOKENS_SERVICE),
      certificates: find(CERTIFICATES_SERVICE),
      isRegional: config.global !== undefined,
    };
  },
};

async function get(request: ServiceRequest, { replica }: AppLifecycle): Promise<void> {
  const { token, response } = request;
  const app = appOf(request);
  if (token?.scope === "app" && token.app !== app)
    throw scopeError(`the token is for the app ${token.app}, not ${app}`);
  sendJson(response, 200, { suspended: await isSuspended(replica, app) });
}

async function change(
  request: ServiceRequest,
  { replica, objects: { backend }, members, tokens }: AppLifecycle,
  suspends: boolean,
): Promise<void> {
  await assertOnlyParameters(request, ["timeout"]);
  const app = appOf(request);
  const timeoutMs = readTimeout(request.url.searchParams.get("timeout") ?? "60s");
  // A host that has yet to sync may lack a suspension, or the deletion that its own row has to supersede.
  await replica.completeness.awaitComplete();
  if (suspends && (await replica.store.select(API_MACHINE, [app])).length > 0) {
    const text = `the app ${app} publishes the API, which could then not resume it; remove its site instead`;
    throw new HttpProblem(409, text);
  }
  const changed = (await isSuspended(replica, app)) !== suspends;
  const isKnown = (await replica.store.select(ANY_PART, [app, app, app])).length > 0;
  const version = await (suspends
    ? suspend(replica, { app, node: members.self })
    : resume(replica, app));
  if (request.token !== null && version !== null)
    tokens?.history?.recordWrite(request.token, version);
  request.response.setHeader(VERSION_HEADER, versionHeader({ backend }, version));
  const outcome = `the app ${app} is ${suspends ? "suspended" : "resumed"}`;
  const warnings = await withTimeout(request, timeoutMs, (signal) =>
    confirmWrites(backend, { signal, outcome }),
  );
  if (!isKnown) warnings.push(`this cluster has no app, hostname or machine for the ID ${app}`);
  sendJson(request.response, 200, { version, changed, warnings });
}

async function remove(request: ServiceRequest, { objects, ...state }: AppLifecycle): Promise<void> {
  const { url, response, token } = request;
  await assertOnlyParameters(request, ["dry_run", "take_over", "timeout"]);
  const app = appOf(request);
  const isDryRun = readFlag(url.searchParams, "dry_run") === true;
  const takesOver = readFlag(url.searchParams, "take_over") === true;
  const timeoutMs = readTimeout(url.searchParams.get("timeout") ?? "60s");
  await state.replica.completeness.awaitComplete();
  const { planRemoval, removeApp, removeOwnParts } = await import("./app-removal.ts");
  const backend = backendFor(token, objects);
  const body = await withTimeout(request, timeoutMs, async (signal) => {
    const options = { app, request, takesOver, timeoutMs, signal };
    const removal = { ...state, ...options, backend, publisher: objects.publisher };
    if (request.via.length > 0) return { tokens: await removeOwnParts(removal, isDryRun) };
    return isDryRun ? (await planRemoval(removal)).summary : await removeApp(removal);
  });
  sendJson(response, 200, body, { [VERSION_HEADER]: versionHeader({ backend }, null) });
}

function appOf(request: ServiceRequest): string {
  const app = pathParameter(request, "id", "the id");
  if (OBJECT_ID.test(app)) return app;
  throw new HttpProblem(400, "id: allowed: 1 to 128 letters, digits, . _ : -");
}

const API_MACHINE = `SELECT 1 FROM patina_machines m CROSS JOIN patina_services s ON s.machine_id = m.id
  WHERE m.app_id = ? AND s.address GLOB '${API_ADDRESS}*' LIMIT 1`;
const ANY_PART = `SELECT 1 FROM patina_apps WHERE id = ?
  UNION ALL SELECT 1 FROM patina_hostnames WHERE app_id = ?
  UNION ALL SELECT 1 FROM patina_machines WHERE app_id = ? LIMIT 1`;
