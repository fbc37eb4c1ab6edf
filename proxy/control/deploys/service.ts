/**
 * Serves `POST /v1/apps/{id}/deploy`. A deploy runs on the host that owns the machines, and lasts as long
 * as its request. The host can therefore exclude a concurrent deploy and roll back after a killed client,
 * without a stored lock.
 */
import { PatinaError } from "#base/errors.ts";
import { lazyImport } from "#base/lazy-import.ts";
import { readTimeout } from "#replica/api/routes/wait-route.ts";
import { pathParameter, sendJson } from "#replica/api/server/api-request.ts";
import { scopeError } from "#replica/api/server/route-access.ts";
import type { Members } from "../member-api.ts";
import type { ControlService, ServiceRequest } from "../service.ts";
import { HANDOVER_SERVICE } from "./handover-route.ts";
import { upstreamIn } from "../apps/checks/app-upstreams.ts";
import { CHECKS_SERVICE } from "../apps/checks/service.ts";
import { settingsOf } from "../apps/objects/documents/service-use.ts";
import { parse } from "../apps/objects/documents/validation.ts";
import { backendFor, type Objects, OBJECTS_SERVICE } from "../apps/objects/service.ts";
import type { Deploy, DeployHost } from "./deploy.ts";
import type { DeployHostParts } from "./deploy-hosts.ts";
import type { Machine } from "./machine-health.ts";
import type { DeployEvent, DeployRequest, DeployResult } from "./operations.ts";

interface Deploys {
  readonly host: DeployHost;
  readonly objects: Objects;
  readonly store: DeployHostParts["store"];
  /** The deploy that is changing machines for each app. */
  readonly running: Map<string, { readonly signal: AbortSignal; readonly done: Promise<void> }>;
}

const loadOperations = lazyImport(() => import("./operations.ts"));

export const DEPLOYS_SERVICE: ControlService<Deploys> = {
  name: "deploys",
  routes: [
    {
      method: "POST",
      path: "/v1/apps/{id}/deploy",
      needsRows: false,
      allow: { app: ["timeout", "drain_timeout"] },
      pool: "apps/deploy",
      forwardTo,
      handle,
    },
  ],
  describe: loadOperations,
  start({ config, cluster, replica, find, resources, log }) {
    const objects = find(OBJECTS_SERVICE);
    const checks = find(CHECKS_SERVICE)?.runner;
    const handover = find(HANDOVER_SERVICE);
    if (cluster === "global" || objects === null || handover === null || checks === undefined)
      return null;
    const stopping = resources.adopt(new AbortController(), (one) => one.abort());
    const host = {
      publisher: objects.publisher,
      probes: checks,
      handover,
      region: config.replica.region,
      isRestricted: config.uplink !== undefined,
      stopping: stopping.signal,
    };
    const state = { host, objects, store: replica.store, running: new Map() };
    // A source resumes its own handovers.
    const interrupted = [...host.publisher.origins.values()].flatMap(
      ({ id, claim, handoverCordon }) => (handoverCordon && !claim ? id : []),
    );
    // With an aborted signal, a client's deploy waits for the rollback instead of failing.
    const tryLock = (app: string) =>
      state.running.has(app) ? null : holdLock(state, app, AbortSignal.abort());
    if (interrupted.length > 0)
      void import("./interrupted-deploys.ts").then((loaded) =>
        loaded.watchInterruptedDeploys(interrupted, { host, tryLock, log }),
      );
    return state;
  },
};

async function forwardTo(
  request: ServiceRequest,
  { objects: { targets }, store }: Deploys,
  members: Members,
): Promise<string | null> {
  const { bodies, message } = request;
  await bodies.buffer(message);
  const { value } = await bodies.read(message, { kind: "json" });
  const body = parse((await loadOperations()).DeployRequest, value);
  const { hostOfDeploy } = await import("./deploy-hosts.ts");
  return body.ok
    ? await hostOfDeploy(request, body.value, { parts: { targets, store }, members })
    : null;
}

async function handle(request: ServiceRequest, state: Deploys): Promise<void> {
  const { bodies, message, response, token, url } = request;
  const app = pathParameter(request, "id", "the id");
  if (token?.scope === "app" && token.app !== app)
    throw scopeError(`the token is for the app ${token.app}, not ${app}`);
  const timeout = url.searchParams.get("timeout") ?? "60s";
  const startMs = readTimeout(timeout);
  const drainMs = readTimeout(url.searchParams.get("drain_timeout") ?? timeout, "drain_timeout");
  const { value } = await bodies.read(message, { kind: "json" });
  const body = parse((await loadOperations()).DeployRequest, value);
  if (!body.ok)
    return sendJson(response, 422, { error: "the deploy is invalid", places: body.error });
  const { node = state.host.publisher.nodeId } = body.value;
  if (node !== state.host.publisher.nodeId)
    throw scopeError("a deploy on another host needs a cluster token");
  const closed = new AbortController();
  response.once("close", () => closed.abort());
  if (response.destroyed) return;
  let isFinished = false;
  const send = (event: DeployEvent): void => {
    if (response.destroyed || isFinished) return;
    isFinished = "result" in event || "error" in event;
    if (!response.headersSent) response.writeHead(200, { "content-type": "application/x-ndjson" });
    response.write(`${JSON.stringify(event)}\n`);
  };
  const deploy: Deploy = {
    ...state.host,
    app,
    startMs,
    drainMs,
    backend: backendFor(token, state.objects),
    grant: token?.scope === "app" ? token : null,
    interruption: AbortSignal.any([closed.signal, state.host.stopping]),
    send,
  };
  try {
    send({ result: await run(state, deploy, body.value) });
  } catch (error) {
    isFinished ||= !response.headersSent;
    if (!(error instanceof PatinaError) || !response.headersSent) throw error;
    send({ error: error.message, code: error.code });
  }
  response.end();
}

async function run(state: Deploys, deploy: Deploy, request: DeployRequest): Promise<DeployResult> {
  const { to, wait_for: kept, publish, replace } = request;
  if ((to ?? kept ?? publish ?? replace) === undefined)
    return await (await import("./source-deploy.ts")).awaitSourceChange(deploy);
  if (request.probe) return await probe(state, deploy, request);
  using _lock = (to ?? publish ?? replace) ? await lockApp(state, deploy) : null;
  // The caller may have just written the app's site, whose access rules must precede the new machine.
  if (to) await deploy.handover.sources.readHandover(deploy.app);
  const { planDeploy, planReplacement } = await import("./deploy-plan.ts");
  const plan = await (to
    ? planDeploy(deploy, { ...request, to })
    : planReplacement(deploy, request));
  // The deploy probes a machine's checks before it publishes them.
  if (deploy.grant !== null)
    for (const { machine } of plan.next) await state.objects.addresses.admit(deploy.grant, machine);
  const { awaitOwnWrites, runDeploy } = await import("./deploy.ts");
  const result = await runDeploy(deploy, plan);
  if (kept && !replace && !deploy.isRestricted) await awaitOwnWrites(deploy);
  if (to && plan.old.length === 0)
    deploy.send({ progress: "this host has no old machine to remove" });
  return result;
}

async function probe(
  { objects }: Deploys,
  deploy: Deploy,
  request: DeployRequest,
): Promise<DeployResult> {
  const { app, backend, publisher, grant } = deploy;
  const machines = (await import("./deploy-plan.ts")).readMachines(deploy, request.publish ?? []);
  const previous: Machine[] = [];
  for (const id of request.replace ?? []) {
    const stored = await backend.get("machines", id);
    if (stored?.nodeId === publisher.nodeId) previous.push(stored);
  }
  let settings: object | undefined = request.probe;
  if (grant !== null) {
    // An app token may probe only what it could publish, and cannot choose the reserved settings of the probes.
    const earlier = { hostnames: 0, machines: -previous.length, services: 0, checks: 0 };
    const rehearsal = backendFor(grant, objects, { earlier });
    for (const machine of machines) await rehearsal.put("machines", machine);
    const stored = await backend.get("apps", app);
    settings = stored === null ? {} : settingsOf(stored);
  }
  const upstream = upstreamIn({ ...publisher.appDefaults, ...settings });
  await (await import("./trial-probes.ts")).awaitHealthy(deploy, { machines, previous, upstream });
  return { machines: [], removed: [] };
}

/**
 * Rejects a second deploy instead of queueing it, because the first one's script is about to stop a process
 * that the second may need. It waits only for the rollback of an interrupted deploy.
 */
async function lockApp(state: Deploys, { app, interruption }: Deploy): Promise<Disposable> {
  const { running } = state;
  for (let other = running.get(app); other !== undefined; other = running.get(app)) {
    const text = `another deploy of ${app} is in progress on this host; retry when it has finished`;
    if (!other.signal.aborted) throw new PatinaError("DEPLOY_BUSY", text);
    await other.done;
  }
  return holdLock(state, app, interruption);
}

function holdLock({ running }: Deploys, app: string, signal: AbortSignal): Disposable {
  const { promise: done, resolve } = Promise.withResolvers<void>();
  running.set(app, { signal, done });
  return {
    [Symbol.dispose]() {
      running.delete(app);
      resolve();
    },
  };
}
