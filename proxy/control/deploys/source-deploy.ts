/** Implements the deploy that writes nothing, and waits for a change to a file, a container or a Consul service. */
import { PatinaError } from "#base/errors.ts";
import { pauseUnreferenced } from "../polling.ts";
import { objectKey } from "../apps/objects/object-key.ts";
import { timeoutText } from "./core/handover-machine.ts";
import { type Deploy, listOwnMachines, rejectedError, runDeploy } from "./deploy.ts";
import { type AppHandover, HIDDEN_PROBLEM } from "./handover-route.ts";
import { INTERRUPTED } from "./handover.ts";
import { addressOf, isServing, type Machine } from "./machine-health.ts";
import type { DeployResult } from "./operations.ts";

/**
 * Follows the source's own handovers, and then confirms their result with one that has nothing left to write.
 * That one also drains the machines that a source has removed without a handover, such as a stopped container's.
 */
export async function awaitSourceChange(deploy: Deploy): Promise<DeployResult> {
  const { app, publisher, send } = deploy;
  await deploy.handover.sources.retryHandover(app);
  const { declared, leftMs, released, streams } = await followSources(deploy);
  const own = await listOwnMachines(deploy);
  const removed = [...publisher.removedMachines.values()].filter(
    ({ id, appId }) =>
      appId === app &&
      !publisher.origins.has(objectKey("machines", id)) &&
      !own.some((one) => one.id === id),
  );
  if (declared.length + removed.length === 0)
    throw rejectedError(
      `no file, container or Consul service declares a running machine of ${app} on this host; check the app's name, or add --to ADDRESS`,
    );
  if (removed.length === 0) assertNoUndeclared(deploy, own, declared);
  if (declared.length === 0)
    send({ warning: `this host's sources no longer declare a running machine of ${app}` });
  const result = await runDeploy(
    { ...deploy, ...leftMs },
    {
      next: declared.map((machine) => ({ machine, isNew: true, isAdmitted: true })),
      old: [],
      previous: [...removed, ...olderContainers(deploy, declared)],
      removed: removed.filter(({ id }) => !released.has(id)),
    },
  );
  for (const machine of removed) {
    publisher.removedMachines.delete(machine.id);
    // A new first hostname replaces a machine with one at the same address.
    if (!declared.some((one) => addressOf(one) === addressOf(machine)))
      send({ progress: `${addressOf(machine)}: removed; you can stop its process` });
  }
  if (removed.length === 0) send({ progress: "this host has no old machine to drain" });
  return {
    ...result,
    removed: removed.map(({ id }) => id),
    streams: streams + (result.streams ?? 0),
  };
}

/** Returns the declared machines, the rest of the limits, and the old machines that only streams were using. */
async function followSources(deploy: Deploy) {
  const { interruption, send } = deploy;
  const leftMs = { startMs: deploy.startMs, drainMs: deploy.drainMs };
  const released = new Set<string>();
  let streams = 0;
  let switched: readonly Machine[] | undefined;
  let lastReason = "";
  let progress = await readProgress(deploy);
  for (let lastMs = performance.now(); ; progress = await readNextProgress(deploy, progress)) {
    const { declared, waiting, draining, warnings } = progress;
    if (switched?.some(({ id }) => !declared.some((one) => one.id === id)))
      throw new PatinaError(
        "DEPLOY_FAILED",
        "the app's machines were changed again during the deploy",
      );
    const reason = waiting ?? draining[0]?.reason;
    if (reason === undefined) {
      for (const warning of warnings) send({ warning });
      // The final confirmation needs some time even if the source has used up a limit.
      for (const limit of ["startMs", "drainMs"] as const)
        leftMs[limit] = Math.min(
          deploy[limit],
          Math.max(Math.ceil(leftMs[limit] / 1_000) * 1_000, CONFIRMATION_MS),
        );
      return { declared, leftMs, released, streams };
    }
    const limit = waiting === null ? "drainMs" : "startMs";
    const code = waiting === null ? "DRAIN_TIMEOUT" : "DEPLOY_FAILED";
    if (waiting === null) switched ??= declared;
    if (interruption.aborted) throw new PatinaError(code, INTERRUPTED);
    leftMs[limit] -= performance.now() - lastMs;
    lastMs = performance.now();
    if (reason !== lastReason) send({ progress: `waiting: ${reason}` });
    lastReason = reason;
    const drains = [
      ...new Set(waiting === null ? draining.flatMap((one) => one.handover ?? []) : []),
    ];
    // A drain has no reason while its edges are about to report.
    const graceMs = drains.some(({ machine }) => machine.reason === null) ? CONFIRMATION_MS : 0;
    // A failing machine soon recovers or is rolled back, which decides the result.
    if (leftMs[limit] + graceMs > 0 || drains.some(({ machine }) => machine.isFailing)) continue;
    if (drains.length === 0 || drains.some(({ machine }) => machine.streams === 0))
      throw new PatinaError(
        code,
        `${timeoutText(deploy[limit], reason)}. Keep the old process running`,
      );
    for (const { id } of draining) released.add(id);
    for (const { machine, finished } of drains) {
      streams += machine.streams;
      machine.release();
      await finished;
    }
  }
}

/** Returns all containers but the newest of each service, because they stay declared until they are stopped. */
function olderContainers({ publisher }: Deploy, declared: readonly Machine[]): Machine[] {
  const containers = declared
    .filter(
      ({ id }) => publisher.origins.get(objectKey("machines", id))?.claim?.source === "docker",
    )
    .toSorted((a, b) => a.updatedAtMs - b.updatedAtMs);
  const byService = Map.groupBy(containers, ({ services }) => services[0]?.name);
  return [...byService.values()].flatMap((all) => all.slice(0, -1));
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
    `${old.id} still serves at ${addressOf(old)}, because no file or container declares it; run "patina machines drain ${old.id}" and "patina machines rm ${old.id}"`,
  );
}

/** A handover's reason and a limit can change without a pass, so the wait for one is limited. */
async function readNextProgress(deploy: Deploy, last: Pick<AppHandover, "superseded">) {
  await pauseUnreferenced(PAUSE_MS, last.superseded);
  return await readProgress(deploy);
}

/** Returns the declared machines that are meant to serve, and the reasons why the handover has not finished. */
async function readProgress(deploy: Deploy) {
  const { app, handover, grant } = deploy;
  const { pending, reason, machines, problems, warnings, superseded } =
    await handover.sources.readHandover(app);
  // A problem can quote other apps' parts of the operator's files.
  const problem = problems[0] && (grant ? HIDDEN_PROBLEM : problems[0]);
  if (problem && !pending) throw rejectedError(`the change may not have been applied: ${problem}`);
  const failure = machines.find((one) => one.failure)?.failure;
  if (failure) throw new PatinaError("DEPLOY_FAILED", failure);
  const ids = new Set(machines.filter(({ state }) => state === "declared").map(({ id }) => id));
  const declared = (await listOwnMachines(deploy)).filter(
    ({ id, state, cordonedAtMs }) =>
      ids.has(id) && state === "started" && cordonedAtMs === undefined,
  );
  const open = machines.find(({ state }) => state === "unpublished" || state === "waiting");
  const draining = machines.filter(({ state }) => state === "draining");
  let waiting =
    reason ?? (pending && draining.length === 0 ? "the host is reading its sources" : null);
  if (open?.state === "unpublished") waiting = problem ?? `${open.id} is not published yet`;
  else if (open) waiting = open.reason ?? `${open.id} has not been replaced yet`;
  // An earlier edit's handover continues after a later edit has been rejected.
  if (waiting && problem && waiting !== problem)
    waiting += `; the latest change may not have been applied: ${problem}`;
  return { declared, waiting, draining, warnings, superseded };
}

const PAUSE_MS = 100;
const CONFIRMATION_MS = 5_000;
