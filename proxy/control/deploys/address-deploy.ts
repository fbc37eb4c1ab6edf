/**
 * Replaces this host's machines of one service with a machine at a new address. Every step leaves the app in
 * service, and the machines' rows show how far a deploy has come, so repeating it resumes it.
 */
import { errorText, PatinaError } from "#base/errors.ts";
import type { MachineDocument } from "../../../replica/store/write/objects.ts";
import { assertServicesGranted } from "../apps/tokens/app-limits.ts";
import { type AddressRequest, type DeployPlan, planDeploy, STARTING_CHECK } from "./deploy-plan.ts";
import {
  type Deploy,
  findFailure,
  findHealthProblem,
  INTERRUPTED,
  type Machine,
  Phase,
  pollDrains,
  pollEdges,
} from "./deploy.ts";
import type { DeployResult } from "./operations.ts";

export async function deployAddress(
  deploy: Deploy,
  request: AddressRequest,
): Promise<DeployResult> {
  const plan = await planDeploy(deploy, request);
  const { machine, isNew, old } = plan;
  if (deploy.grant !== null) assertServicesGranted(deploy.grant, machine);
  try {
    await putIntoService(deploy, plan);
  } catch (error) {
    const outcome = isNew ? await rollBack(deploy, machine.id) : "";
    throw withOutcome(error, `${outcome}${old.length > 0 ? "The old machines are unchanged" : ""}`);
  }
  await drainOld(deploy, plan);
  for (const { id, services } of old) {
    await deploy.backend.remove("machines", id);
    deploy.send({
      progress: `${id}: removed; you can stop the process at ${services[0]?.address}`,
    });
  }
  if (old.length === 0) deploy.send({ progress: "this host has no old machine to remove" });
  return { machines: [machine.id], removed: old.map(({ id }) => id) };
}

/** An existing machine is probed before it is changed, so that a wrong check cannot take it out of service. */
async function putIntoService(deploy: Deploy, { machine, isNew }: DeployPlan): Promise<void> {
  const { backend, send } = deploy;
  const { id, services } = machine;
  const phase = new Phase(deploy, "DEPLOY_FAILED");
  if (isNew) await put(deploy, { ...machine, checks: [STARTING_CHECK] });
  send({
    progress: `${id}: ${isNew ? "published" : "already published"} at ${services[0]?.address}`,
  });
  const checks = machine.checks.map((one) =>
    one.definition ? { ...one, status: "passing" } : one,
  );
  const passesNeeded = Math.max(...checks.map(({ definition }) => definition?.successes ?? 1));
  let passes = 0;
  await phase.until(async () => {
    const stored = await read(deploy, id);
    const problem = await findHealthProblem(deploy, {
      ...stored,
      state: isNew ? stored.state : "started",
      checks,
    });
    passes = problem === null ? passes + 1 : 0;
    return (
      problem ?? (passes < passesNeeded ? `${id} must pass ${passesNeeded} checks in a row` : null)
    );
  });
  if (deploy.signal.aborted) throw new PatinaError("DEPLOY_FAILED", INTERRUPTED);
  send({ progress: `${id}: healthy` });
  await put(deploy, machine);
  if (!isNew) await backend.act({ kind: "cordon", id, isCordoned: false });
  await phase.until(
    async () => (await findFailure(deploy, id)) ?? (await pollEdges(deploy, id, "routed")),
  );
}

/** Returns the old machines to service if the new one fails before they are drained. */
async function drainOld(deploy: Deploy, { machine, old }: DeployPlan): Promise<void> {
  const { backend } = deploy;
  if (old.length === 0) return;
  const phase = new Phase(deploy, "DRAIN_TIMEOUT");
  const pending = new Set(old.map(({ id }) => id));
  let failures = 0;
  try {
    for (const id of pending) await backend.act({ kind: "cordon", id, isCordoned: true });
    await phase.until(async () => {
      const reason =
        failures === 0 ? await pollDrains(deploy, pending) : "the new machine has recovered";
      const problem = await findFailure(deploy, machine.id);
      failures = problem === null ? 0 : failures + 1;
      if (failures < FAILURES_MAX) return problem ?? reason;
      throw new PatinaError("DEPLOY_FAILED", `the new machine failed during the drain: ${problem}`);
    });
  } catch (error) {
    if (failures === 0 || deploy.stopping.aborted)
      throw withOutcome(
        error,
        `${machine.id} stays in service. Keep the old process running, and repeat the deploy`,
      );
    // An earlier cordon may be the operator's, or belong to a process that has been stopped.
    const restored = old.filter((one) => one.cordonedAtMs === undefined).map(({ id }) => id);
    for (const id of restored) await backend.act({ kind: "cordon", id, isCordoned: false });
    if (restored.length === 0) throw withOutcome(error, "To roll back, deploy to the old address");
    throw withOutcome(error, "The old machines were returned to service");
  }
}

/** Removes the new machine after a short drain, because some edges may have used it. Returns the outcome. */
async function rollBack(deploy: Deploy, id: string): Promise<string> {
  const { backend, stopping } = deploy;
  if (stopping.aborted) return "The host is restarting, so repeat the deploy. ";
  try {
    const stored = await backend.get("machines", id);
    if (stored === null) return "";
    if (!stored.checks.some(({ name }) => name === STARTING_CHECK.name)) {
      await backend.act({ kind: "cordon", id, isCordoned: true });
      await backend.drain(id, AbortSignal.timeout(ROLLBACK_DRAIN_MS));
    }
    await backend.remove("machines", id);
    return `${id} was removed. `;
  } catch (error) {
    if (!(error instanceof PatinaError)) throw error;
    return `${id} could not be removed: ${errorText(error)}. `;
  }
}

async function read({ backend }: Deploy, id: string): Promise<Machine> {
  const stored = await backend.get("machines", id);
  if (stored === null)
    throw new PatinaError("DEPLOY_FAILED", `${id} was removed during the deploy`);
  return stored;
}

async function put({ backend, send }: Deploy, machine: MachineDocument): Promise<void> {
  const { warnings = [] } = await backend.put("machines", machine);
  for (const warning of warnings) send({ warning });
}

function withOutcome(error: unknown, outcome: string): unknown {
  if (!(error instanceof PatinaError) || outcome === "") return error;
  return new PatinaError(error.code, `${error.message}. ${outcome.replace(/\. $/, "")}`, {
    cause: error,
  });
}

/** Equals the default `failure_threshold` of a check. */
const FAILURES_MAX = 3;
const ROLLBACK_DRAIN_MS = 5_000;
