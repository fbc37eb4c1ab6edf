/** Requests the steps of the handovers that `applied-sites.ts` has planned from the host. */
import { errorCode } from "#base/errors.ts";
import { type DeployRequest, PUBLISH_MAX } from "#proxy/control/deploys/operations.ts";
import type { FileObject } from "#proxy/control/sources/files/document-file.ts";
import { remark } from "../../terminal/output.ts";
import { type ApiOptions, getIfExists } from "../client/api-client.ts";
import { callJson, objectPath } from "../client/objects-client.ts";
import type { Handover } from "./applied-sites.ts";
import { type DeployLimits, followDeploy, requestDeploy } from "./deploy.ts";

/** Waits until the new machines are healthy, and writes nothing. Throws `DEPLOY_FAILED` otherwise. */
export async function probeFirst(
  api: ApiOptions,
  { app, old, former, probed, upstream }: Handover,
  limits: DeployLimits,
): Promise<void> {
  for (let at = 0; at < probed.length; at += PUBLISH_MAX) {
    const publish = bodiesOf(probed.slice(at, at + PUBLISH_MAX));
    await run(api, app, { publish, replace: [...old, ...former], probe: upstream }, limits);
  }
}

/**
 * Lets the host publish the new machines and hand over to them. Returns false if the caller must do so, because
 * the order is `switch` or the machines exceed the limit of a deploy.
 */
export async function handOver(
  api: ApiOptions,
  handover: Handover,
  limits: DeployLimits,
): Promise<boolean> {
  const { app, old, next, added, order } = handover;
  if (order === "switch" || added.length > PUBLISH_MAX) return false;
  const publish = bodiesOf(added);
  const kept = next.flat().filter((id) => !publish.some((one) => one.id === id));
  const body = { publish, replace: [...old], ...(kept.length > 0 && { wait_for: kept }) };
  await run(api, app, body, limits);
  return true;
}

/** Waits until one new machine of each service is in service. */
export async function awaitReplacement(
  api: ApiOptions,
  { app, next }: Handover,
  limits: DeployLimits,
): Promise<void> {
  for (const ids of next) await run(api, app, { wait_for: [...ids] }, limits);
}

/**
 * Finishes a handover whose old machines were evicted or have lost their hostnames: it waits for the new machines,
 * and drains the old ones. Call it after all writes.
 */
export async function confirm(
  api: ApiOptions,
  handover: Handover,
  limits: DeployLimits,
): Promise<void> {
  const { app, next, old, former, order } = handover;
  const replace = [...(order === "evict" ? old : []), ...former];
  try {
    await run(api, app, { wait_for: next.flat(), replace }, limits);
    await awaitReplacement(api, handover, limits);
  } catch (error) {
    if (errorCode(error) === "DEPLOY_FAILED") await returnHostnames(api, handover);
    throw error;
  }
  for (const [id, appId] of await findRemaining(api, former))
    remark(`${id} stays in the app ${appId}; drain and remove it once it is no longer needed`);
}

/** Routes the moved hostnames to their earlier apps again, unless the host has moved their backends instead. */
async function returnHostnames(api: ApiOptions, { former, moving }: Handover): Promise<void> {
  const apps = new Set((await findRemaining(api, former)).values());
  for (const { before } of moving.filter((one) => apps.has(one.before.app))) {
    await callJson(api, { method: "PUT", path: objectPath("hostnames", before.id), body: before });
    remark(`${before.id} leads to the app ${before.app} again`);
  }
}

/** Returns the app of each of the machines that still exists. */
async function findRemaining(api: ApiOptions, ids: readonly string[]) {
  const appById = new Map<string, string>();
  for (const id of ids) {
    const stored = await getIfExists<{ app: string }>(api, objectPath("machines", id));
    if (stored) appById.set(id, stored.app);
  }
  return appById;
}

async function run(
  api: ApiOptions,
  app: string,
  body: DeployRequest,
  limits: DeployLimits,
): Promise<void> {
  await followDeploy(await requestDeploy(api, app, body, limits), remark);
}

function bodiesOf(machines: readonly FileObject[]): { id: string }[] {
  return machines.map(({ body, declaration }) => ({
    ...(body as object),
    id: declaration.document.id,
  }));
}
