/** Implements the deploys that write nothing, and only wait for a change that a source or the client has made. */
import { PatinaError } from "#base/errors.ts";
import { HIDDEN_PROBLEM } from "./handover-route.ts";
import { isServing } from "../sources/machine-handover.ts";
import { objectKey, usesDashboard } from "../apps/objects/publisher.ts";
import {
  type Deploy,
  findHealthProblem,
  listOwnMachines,
  type Machine,
  Phase,
  pollDrains,
  pollEdges,
  rejectedError,
} from "./deploy.ts";
import type { DeployResult } from "./operations.ts";

/** Waits until a change to a file, a container or a Consul service has been handed over and drained. */
export async function awaitSourceChange(deploy: Deploy): Promise<DeployResult> {
  const { app, publisher, send } = deploy;
  const starting = new Phase(deploy, "DEPLOY_FAILED");
  let declared: Machine[] = [];
  await starting.until(async () => {
    const progress = await readProgress(deploy);
    declared = progress.declared;
    // A failing check is the cause of a pending handover, so it is the better reason.
    const probed = declared.filter((one) => !usesDashboard(one));
    const problems = await Promise.all(probed.map((one) => findHealthProblem(deploy, one)));
    const reason = problems.find((one) => one !== null) ?? progress.waiting;
    // An earlier edit's handover continues after a later edit has been rejected.
    if (reason === null || !progress.problem || reason === progress.problem) return reason;
    return `${reason}; the latest change may not have been applied: ${progress.problem}`;
  });
  for (const { id } of declared) await starting.until(() => pollEdges(deploy, id, "routed"));
  const draining = new Phase(deploy, "DRAIN_TIMEOUT");
  await draining.until(async () => {
    const progress = await readProgress(deploy);
    const ids = new Set(progress.declared.map(({ id }) => id));
    if (declared.some(({ id }) => !ids.has(id)))
      throw new PatinaError(
        "DEPLOY_FAILED",
        "the app's machines were changed again during the deploy",
      );
    return progress.waiting ?? progress.draining;
  });
  // A source removes some machines without a drain, such as a backend that has no replacement.
  const own = await listOwnMachines(deploy);
  const present = new Set(own.map(({ id }) => id));
  const removed = [...publisher.removedMachines].flatMap(([id, appId]) =>
    appId === app && !present.has(id) ? id : [],
  );
  if (declared.length + removed.length === 0)
    throw rejectedError(
      `no file, container or Consul service declares a running machine of ${app} on this host; check the app's name, or add --to ADDRESS`,
    );
  if (removed.length === 0) assertNoUndeclared(deploy, own, declared);
  if (declared.length === 0)
    send({ warning: `this host's sources no longer declare a running machine of ${app}` });
  const pending = new Set(removed);
  await draining.until(() => pollDrains(deploy, pending, "removed"));
  for (const id of removed) publisher.removedMachines.delete(id);
  if (removed.length === 0) send({ progress: "this host has no old machine to drain" });
  return { machines: declared.map(({ id }) => id), removed };
}

/** Waits until one of this host's machines in `ids` is healthy and the edges have it. */
export async function awaitAnyMachine(
  deploy: Deploy,
  ids: readonly string[],
): Promise<DeployResult> {
  const phase = new Phase(deploy, "DEPLOY_FAILED");
  let readyId = "";
  await phase.until(async () => {
    const machines = (await listOwnMachines(deploy)).filter(
      ({ id, cordonedAtMs }) => ids.includes(id) && cordonedAtMs === undefined,
    );
    let problem: string | null = "the machines are cordoned or not published";
    for (const one of machines) {
      problem = usesDashboard(one) ? null : await findHealthProblem(deploy, one);
      readyId = one.id;
      if (problem === null) break;
    }
    return problem;
  });
  await phase.until(() => pollEdges(deploy, readyId, "routed"));
  return { machines: [readyId], removed: [] };
}

/** Throws if the old version comes from the API, because no source removes it before the script stops it. */
function assertNoUndeclared(
  { publisher }: Deploy,
  own: readonly Machine[],
  declared: readonly Machine[],
): void {
  const names = declared.flatMap(({ services }) => services.map(({ name }) => name));
  const old = own.find(
    (one) =>
      !publisher.origins.get(objectKey("machines", one.id))?.claim &&
      names.some((name) => isServing(one, name)),
  );
  if (old === undefined) return;
  throw new PatinaError(
    "DEPLOY_FAILED",
    `${old.id} still serves, because no file or container declares it; run "patina machines drain ${old.id}" and "patina machines rm ${old.id}"`,
  );
}

/** Returns the declared machines that are meant to serve, and the reasons why the handover has not finished. */
async function readProgress(deploy: Deploy) {
  const { app, handover, grant } = deploy;
  const { pending, machines, problems } = await handover.sources.readHandover(app);
  // A problem can quote other apps' parts of the operator's files.
  const problem = problems[0] && (grant ? HIDDEN_PROBLEM : problems[0]);
  if (problem && !pending) throw rejectedError(`the change may not have been applied: ${problem}`);
  const ids = new Set(machines.filter(({ state }) => state === "declared").map(({ id }) => id));
  const declared = (await listOwnMachines(deploy)).filter(
    ({ id, state, cordonedAtMs }) =>
      ids.has(id) && state === "started" && cordonedAtMs === undefined,
  );
  const open = machines.find(({ state }) => state === "unpublished" || state === "waiting");
  const closing = machines.find(({ state }) => state === "draining");
  let waiting = pending && closing === undefined ? "the host is reading its sources" : null;
  if (open?.state === "unpublished") waiting = problem ?? `${open.id} is not published yet`;
  else if (open) waiting = open.reason ?? `${open.id} has not been replaced yet`;
  return { declared, problem, waiting, draining: closing ? `${closing.id} is not drained` : null };
}
