/**
 * Serves the routes that drain a host or several machines. A host drains its own machines, because only their
 * owner can cordon them. `replica/store/write/cordons.ts` describes what a drain stores.
 */
import { errorText, PatinaError } from "#base/errors.ts";
import { lazyImport } from "#base/lazy-import.ts";
import {
  readTimeout,
  VERSION_HEADER,
  versionHeader,
  withTimeout,
} from "#replica/api/routes/wait-route.ts";
import { pathParameter, sendJson } from "#replica/api/server/api-request.ts";
import { HttpProblem } from "#replica/api/server/http-problem.ts";
import type { Replica } from "#replica/replica.ts";
import { storeError } from "#replica/store/errors.ts";
import { parse } from "../apps/objects/documents/validation.ts";
import type { ObjectBackend } from "../apps/objects/object-backend.ts";
import { backendFor, type Objects, OBJECTS_SERVICE } from "../apps/objects/service.ts";
import { EdgeWatch } from "../deploys/edge-watch.ts";
import { readFlag } from "../list-pages.ts";
import type { Members } from "../member-api.ts";
import { MEMBERS_SERVICE } from "../members/service.ts";
import type { ControlService, ServiceRequest } from "../service.ts";
import type { DrainedMachine } from "./drain-operations.ts";
import { assertOnlyParameters } from "./exact-request.ts";
import { listDependentApps, listHostMachines } from "./host-machines.ts";

interface Drains {
  readonly replica: Replica;
  readonly objects: Objects;
  readonly members: Members;
  /** Aborts the waits of this host's drains when the host resumes. */
  resumption: AbortController;
}

interface Failure {
  readonly status: number;
  readonly code: string;
}

const loadOperations = lazyImport(() => import("./drain-operations.ts"));
const OF_HOST = { method: "POST", pool: "hosts/drain", forwardTo: findHost } as const;

export const DRAINS_SERVICE: ControlService<Drains> = {
  name: "drains",
  routes: [
    { ...OF_HOST, path: "/v1/hosts/{name}/drain", handle: drainHost },
    { ...OF_HOST, path: "/v1/hosts/{name}/resume", handle: resumeHost },
    { method: "POST", path: "/v1/drains", allow: { app: ["timeout"] }, handle: drainMachines },
  ],
  describe: loadOperations,
  start({ cluster, replica, find }) {
    const objects = find(OBJECTS_SERVICE);
    const members = find(MEMBERS_SERVICE);
    if (cluster === "global" || objects === null || members === null) return null;
    return { replica, objects, members, resumption: new AbortController() };
  },
};

async function drainHost(request: ServiceRequest, state: Drains): Promise<void> {
  const { url, response } = request;
  const { replica, members, objects } = state;
  await assertOnlyParameters(request, ["confirm", "dry_run", "timeout"]);
  const host = await requireOwnName(request, members);
  const timeoutMs = readTimeout(url.searchParams.get("timeout") ?? "60s");
  const isConfirmed = readFlag(url.searchParams, "confirm") === true;
  const isDryRun = readFlag(url.searchParams, "dry_run") === true;
  const down = (await members.list()).flatMap(({ name, isUp }) => (isUp ? [] : name));
  const apps = await listDependentApps(replica, host, down);
  if (isDryRun) {
    const machines = (await listHostMachines(replica, host)).map(({ id }) => ({
      id,
      drained: false,
    }));
    return sendJson(response, 200, { machines, apps_without_machines: apps, warnings: [] });
  }
  if (apps.length > 0 && !isConfirmed) {
    const error = `these apps have no other healthy machine that ${host} knows: ${listSome(apps)}; add confirm=true to drain it anyway`;
    return sendJson(response, 409, {
      error,
      code: "DRAIN_UNCONFIRMED",
      apps_without_machines: apps,
    });
  }
  const backend = backendFor(request.token, objects);
  const resumed = state.resumption.signal;
  await setDrained(request, backend, true);
  const ids = (await listHostMachines(replica, host)).map(({ id }) => id);
  const watches = await withTimeout(request, timeoutMs, async (timeout) => {
    const signal = AbortSignal.any([timeout, resumed]);
    const all = new Map(
      ids.map((id) => [id, new EdgeWatch(backend, { id, goal: "drained" }, signal)]),
    );
    await Promise.all(all.values().map(({ finished }) => finished));
    return all;
  });
  if (resumed.aborted)
    throw new PatinaError("DRAIN_CANCELLED", `${host} was resumed during the drain`);
  const machines = [...watches].map(([id, { facts }]): DrainedMachine => {
    if (facts?.reason === null) return { id, drained: true };
    return { id, drained: false, error: facts?.reason ?? "the edges have yet to confirm it" };
  });
  const edges = [...watches.values()].flatMap((watch) => watch.edges);
  sendDrained(request, { machines, apps_without_machines: apps, warnings: describeSkipped(edges) });
}

async function resumeHost(request: ServiceRequest, state: Drains): Promise<void> {
  const { replica, members, objects } = state;
  await assertOnlyParameters(request, []);
  const host = await requireOwnName(request, members);
  const before = await listHostMachines(replica, host);
  state.resumption.abort();
  state.resumption = new AbortController();
  await setDrained(request, backendFor(request.token, objects), false);
  const after = await listHostMachines(replica, host);
  const cordoned = new Set(after.flatMap(({ id, isCordoned }) => (isCordoned ? id : [])));
  const machines = before.flatMap(({ id, isCordoned }) =>
    isCordoned && !cordoned.has(id) ? id : [],
  );
  sendJson(request.response, 200, { machines, still_cordoned: [...cordoned] });
}

/** Drains the machines concurrently. Each call is forwarded to its machine's owner, and checks the token. */
async function drainMachines(request: ServiceRequest, { members }: Drains): Promise<void> {
  const timeoutMs = readTimeout(request.url.searchParams.get("timeout") ?? "60s");
  const { value } = await request.bodies.read(request.message, { kind: "json" });
  const body = parse((await loadOperations()).DrainRequest, value);
  if (!body.ok)
    return sendJson(request.response, 422, { error: "the drain is invalid", places: body.error });
  const edges: { node: string; state: string }[] = [];
  let rejection: Failure | undefined;
  const drain = async (id: string): Promise<DrainedMachine> => {
    const path = `/v1/machines/${encodeURIComponent(id)}/drain?timeout=${timeoutMs}ms`;
    const call = { method: "POST", path, timeoutMs: timeoutMs + RESPONSE_MS };
    try {
      const { status, body: reply } = await members.call(request, members.self, call);
      const {
        error = `status ${status}`,
        code = "",
        edges: own = [],
      } = reply as {
        error?: string;
        code?: string;
        edges?: typeof edges;
      };
      edges.push(...own);
      if (status >= 400 && status < 500) rejection ??= { status, code };
      return status === 200 ? { id, drained: true } : { id, drained: false, error };
    } catch (error) {
      return { id, drained: false, error: errorText(error) };
    }
  };
  const machines = await Promise.all([...new Set(body.value.machines)].map(drain));
  sendDrained(request, { machines, warnings: describeSkipped(edges) }, rejection);
}

async function setDrained(
  { response }: ServiceRequest,
  backend: ObjectBackend,
  isDrained: boolean,
) {
  while ((await backend.act({ kind: "drainHost", isDrained })).existed);
  response.setHeader(VERSION_HEADER, versionHeader({ backend }, null));
}

function sendDrained(
  { response }: ServiceRequest,
  body: {
    machines: readonly DrainedMachine[];
    warnings: string[];
    apps_without_machines?: string[];
  },
  { status, code }: Failure = { status: 504, code: "DRAIN_TIMEOUT" },
): void {
  const left = body.machines.flatMap(({ id, drained }) => (drained ? [] : id));
  if (left.length === 0) return sendJson(response, 200, body);
  const error = `these machines are not drained: ${listSome(left)}`;
  sendJson(response, status, { error, code, ...body });
}

function describeSkipped(edges: readonly { node: string; state: string }[]): string[] {
  const names = new Set(edges.flatMap(({ node, state }) => (state === "down" ? node : [])));
  return [...names].map((node) => `edge ${node} is down or unreachable, and was skipped`);
}

/** Returns the member that the path names. */
async function findHost(
  request: ServiceRequest,
  { members }: Pick<Drains, "members">,
): Promise<string> {
  const name = pathParameter(request, "name", "the name");
  if (name === members.self) return name;
  const host = await members.find(name);
  if (host === null) throw new HttpProblem(404, `${name} was not found in nodes`);
  if (host.kind !== "restricted") return name;
  const text = `${name} is a restricted host; run "${commandOf(request, name)}" there`;
  throw new PatinaError("MEMBER_RESTRICTED", text);
}

async function requireOwnName(request: ServiceRequest, members: Members): Promise<string> {
  const name = await findHost(request, { members });
  if (name === members.self) return name;
  const text = `this token is valid only on ${members.self}; use a cluster admin token, or run "${commandOf(request, name)}" on ${name}`;
  throw storeError("STORE_OWNER", text);
}

function commandOf({ url }: ServiceRequest, host: string): string {
  return `patina hosts ${url.pathname.endsWith("/drain") ? "drain" : "resume"} ${host}`;
}

function listSome(names: readonly string[]): string {
  const more = names.length > NAMES_MAX ? ` and ${names.length - NAMES_MAX} more` : "";
  return names.slice(0, NAMES_MAX).join(", ") + more;
}

/** Number of names in a message. The response lists all of them. */
const NAMES_MAX = 10;
/** Time for a drain's response to arrive after its timeout. */
const RESPONSE_MS = 10_000;
