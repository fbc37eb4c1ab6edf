/** Defines a deploy that a client has requested, and runs its handover. */
import { PatinaError } from "#base/errors.ts";
import type { ObjectBackend } from "../apps/objects/object-backend.ts";
import type { Publisher } from "../apps/objects/publisher.ts";
import type { AppGrant, TokenInfo } from "../token-info.ts";
import { timeoutText } from "./core/handover-machine.ts";
import { EdgeWatch } from "./edge-watch.ts";
import type { HandoverReader } from "./handover-route.ts";
import { Handover, type HandoverOptions, hasReplaced, INTERRUPTED } from "./handover.ts";
import { addressOf, type Machine, type MachineProbes, STARTING_CHECK } from "./machine-health.ts";
import type { DeployEvent, DeployResult } from "./operations.ts";

export interface DeployHost {
  readonly publisher: Publisher;
  readonly probes: MachineProbes;
  readonly handover: { readonly sources: HandoverReader };
  readonly region: string;
  readonly isRestricted: boolean;
  /** Aborts when the replica stops. */
  readonly stopping: AbortSignal;
}

export interface Deploy extends DeployHost {
  readonly app: string;
  /** The limits for the new machines to serve, and for the drain. */
  readonly startMs: number;
  readonly drainMs: number;
  /** The backend with the permissions of the request's token. */
  readonly backend: ObjectBackend;
  readonly grant: (AppGrant & TokenInfo) | null;
  /** Aborts when the client disconnects or the replica stops. */
  readonly interruption: AbortSignal;
  readonly send: (event: DeployEvent) => void;
}

export type DeployPlan = Pick<
  HandoverOptions,
  "next" | "old" | "previous" | "removed" | "services"
>;

/**
 * Publishes the machines that are not admitted yet, and hands over to them. The machines' rows show how far a
 * deploy has come, so repeating it resumes it. Throws the cause of a failure, followed by its outcome.
 */
export async function runDeploy(deploy: Deploy, plan: DeployPlan): Promise<DeployResult> {
  const { backend, publisher, startMs, drainMs, send } = deploy;
  const { next, old } = plan;
  const added = next.flatMap(({ machine, isNew, isAdmitted }) =>
    isNew && !isAdmitted ? machine : [],
  );
  const put = async (machine: (typeof added)[number]): Promise<void> => {
    const { warnings = [] } = await backend.put("machines", machine);
    for (const warning of warnings) send({ warning });
  };
  try {
    for (const machine of added) {
      await put({ ...machine, checks: [STARTING_CHECK] });
      send({ progress: `${addressOf(machine)}: published as ${machine.id}` });
    }
  } catch (error) {
    const removals = await Promise.all(added.map(({ id }) => withdraw(deploy, id)));
    if (!(error instanceof PatinaError) || !removals.includes(true)) throw error;
    throw new PatinaError(error.code, `${error.message}. The new machine was removed`, {
      cause: error,
    });
  }
  const resumed = next.flatMap(({ machine }) =>
    hasReplaced(publisher, machine.id, old) ? machine : [],
  );
  const handover: Handover = new Handover({
    ...deploy,
    ...plan,
    rules: { startMs, drainMs, patienceMs: Infinity, isUnattended: false, mayRollBack: true },
    async onAction(action) {
      // An earlier deploy's machines stay unless the old ones have returned.
      const failed = handover.performed.has("restore") ? [...added, ...resumed] : added;
      for (const { id } of action.kind === "withdraw" ? failed : []) await withdraw(deploy, id);
      if (action.kind === "cordon") await removeOriginals(deploy, old);
      const admitted = action.kind === "admit" && next.find((one) => one.machine.id === action.id);
      if (!admitted) return;
      if (!("nodeId" in admitted.machine)) await put(admitted.machine);
      if (!admitted.isNew) await backend.act({ kind: "cordon", id: action.id, isCordoned: false });
    },
  });
  const { error } = await handover.finished;
  if (handover.machine.state !== "done" || error !== undefined)
    throw errorOf(handover, error, { app: deploy.app, hasOld: old.length > 0 });
  const [machines, removed] = [next.map(({ machine }) => machine.id), old.map(({ id }) => id)];
  return { machines, removed, streams: handover.machine.streams };
}

/** Waits until the live edges have this host's writes, such as the hostnames that lead to the new machines. */
export async function awaitOwnWrites({ publisher, startMs, interruption }: Deploy): Promise<void> {
  const { backend } = publisher;
  const id = `${backend.actorId}:${backend.versions.head(backend.actorId)}`;
  const signal = AbortSignal.any([interruption, AbortSignal.timeout(startMs)]);
  const watch = new EdgeWatch(backend, { id, goal: "applied" }, signal);
  await watch.finished;
  if (watch.facts?.reason !== null)
    throw new PatinaError("DEPLOY_FAILED", timeoutText(startMs, watch.facts?.reason ?? null));
}

/** Returns this host's machines of the app. */
export function listOwnMachines({ backend, app, publisher }: Deploy): Promise<readonly Machine[]> {
  const filter = { appId: app, nodeId: publisher.nodeId };
  return backend.list("machines", { ...filter, after: "", limit: MACHINES_MAX });
}

export function rejectedError(text: string): PatinaError {
  return new PatinaError("DEPLOY_REJECTED", text);
}

/** Removes the machines that `copyToApp` has copied, once no edge routes a hostname to their app. */
async function removeOriginals(deploy: Deploy, copies: DeployPlan["old"]): Promise<void> {
  const { backend, publisher } = deploy;
  const ids = copies.flatMap(({ id }) => publisher.cordons.ofHandover(id)?.original ?? []);
  if (ids.length > 0) await awaitOwnWrites(deploy);
  for (const id of ids) {
    const { appId, nodeId } = (await backend.get("machines", id)) ?? {};
    if (appId !== undefined && nodeId === publisher.nodeId && !(await hasHostnames(deploy, appId)))
      await backend.remove("machines", id);
  }
}

export async function hasHostnames({ backend }: Deploy, appId: string): Promise<boolean> {
  return (await backend.list("hostnames", { appId, after: "", limit: 1 })).length > 0;
}

/** Removes a new machine after a short drain, because some edges may have used it. Returns false if it is absent. */
async function withdraw({ backend, send }: Deploy, id: string): Promise<boolean> {
  const stored = await backend.get("machines", id);
  if (stored === null) return false;
  try {
    if (!stored.checks.some(({ name }) => name === STARTING_CHECK.name)) {
      await backend.act({ kind: "cordon", id, isCordoned: true });
      await backend.awaitEdges(id, AbortSignal.timeout(WITHDRAWAL_MS));
    }
  } finally {
    await backend.remove("machines", id);
  }
  send({ progress: `${addressOf(stored)}: removed again, because the deploy has failed` });
  return true;
}

function errorOf(
  { machine, performed }: Handover,
  cause: unknown,
  { app, hasOld }: { app: string; hasOld: boolean },
): unknown {
  if (cause !== undefined && !(cause instanceof PatinaError)) return cause;
  const isDrain = performed.has("cordon") && !machine.isFailing;
  const code = cause?.code ?? (isDrain ? "DRAIN_TIMEOUT" : "DEPLOY_FAILED");
  let outcome = `The old machines of ${app} are unchanged`;
  if (cause !== undefined && performed.has("cordon"))
    outcome = "Keep the old process running, and repeat the deploy";
  else if (isDrain)
    outcome =
      "The new version stays in service. Keep the old process running, and repeat the deploy";
  else if (performed.has("restore")) outcome = "The old machines were returned to service";
  else if (performed.has("cordon"))
    outcome = "No old machine could return to service; to roll back, deploy the old address";
  const text =
    cause?.message ?? machine.failure ?? `${INTERRUPTED}, because the host is restarting`;
  return new PatinaError(code, hasOld || isDrain ? `${text}. ${outcome}` : text, { cause });
}

const WITHDRAWAL_MS = 5_000;
const MACHINES_MAX = 10_000;
