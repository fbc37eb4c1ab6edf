/** Requests the steps of the handovers that `applied-sites.ts` has planned from the host. */
import { errorCode } from "#base/errors.ts";
import { visibleText } from "#base/text/visible-text.ts";
import {
  type DeployEvent,
  type DeployRequest,
  PUBLISH_MAX,
} from "#proxy/control/deploys/operations.ts";
import { remark } from "../../../terminal/output.ts";
import { type ApiOptions, getIfExists } from "../../client/api-client.ts";
import { callJson, objectPath } from "../../client/objects-client.ts";
import { hasClusterToken } from "../../client/targets.ts";
import { type DeployLimits, followDeploy, requestDeploy } from "../deploy.ts";
import type { Handover } from "./applied-sites.ts";
import { inBatches, REQUESTS_MAX, slicesOf } from "./batches.ts";
import type { Declared } from "./declared-object.ts";
import type { Plan } from "./plan.ts";
import { documentOf } from "./site-hosts.ts";

/** Waits until the machines are healthy, and writes nothing. Throws `DEPLOY_FAILED` otherwise. */
export async function probe(
  handover: Handover,
  machines: readonly Declared[],
  limits: DeployLimits,
): Promise<void> {
  const { old, former, upstream } = handover;
  for (const some of slicesOf(machines, PUBLISH_MAX)) {
    const body = { publish: bodiesOf(some), replace: [...old, ...former], probe: upstream };
    await run(handover, body, limits);
  }
}

/** Probes the machines for which a handover would wait: all new ones, or else one machine of each service. */
export async function rehearse(handover: Handover, limits: DeployLimits): Promise<void> {
  const { probed, added, next } = handover;
  const awaited = new Set([...probed, ...added]);
  await probe(handover, [...awaited], limits);
  for (const machines of next.filter((all) => !all.some((one) => awaited.has(one)))) {
    for (const [at, machine] of machines.entries()) {
      try {
        await probe(handover, [machine], at === 0 ? limits : { timeout: SINGLE_PROBE });
        break;
      } catch (error) {
        if (errorCode(error) !== "DEPLOY_FAILED" || at === machines.length - 1) throw error;
      }
    }
  }
}

/**
 * Lets the host publish the new machines and hand over to them. Returns false if the caller must do so, because
 * the order is `switch` or the machines exceed the limit of a deploy.
 */
export async function handOver(handover: Handover, limits: DeployLimits): Promise<boolean> {
  const { old, next, added, order } = handover;
  if (order === "switch" || added.length > PUBLISH_MAX) return false;
  const kept = idsOf([...new Set(next.flat()).difference(new Set(added))]);
  const publish = bodiesOf(added);
  await run(
    handover,
    { publish, replace: [...old], ...(kept.length > 0 && { wait_for: kept }) },
    limits,
  );
  return true;
}

/** Waits until one new machine of each service is in service. */
export async function awaitReplacement(handover: Handover, limits: DeployLimits): Promise<void> {
  for (const machines of handover.next) await run(handover, { wait_for: idsOf(machines) }, limits);
}

/**
 * Finishes a handover whose old machines were evicted or have lost their hostnames: it waits for the new machines,
 * and drains the old ones. Call it after all writes. Returns the app of each former machine that still exists.
 */
export async function confirm(
  handover: Handover,
  limits: DeployLimits,
): Promise<Map<string, string>> {
  const { next, old, former, order } = handover;
  const replace = [...(order === "evict" ? old : []), ...former];
  try {
    await run(handover, { wait_for: idsOf(next.flat()), replace }, limits);
    await awaitReplacement(handover, limits);
  } catch (error) {
    if (errorCode(error) === "DEPLOY_FAILED") await returnHostnames(handover);
    throw error;
  }
  return await findRemaining(handover);
}

/** Returns warnings about failing backends that replace none. They are no error, because a site can precede its backend. */
export async function findFailingBackends(
  api: ApiOptions,
  { objects, handovers }: Plan,
): Promise<string[]> {
  const replacing = new Set(handovers.flatMap(({ next }) => next.flat()));
  const backends = objects.filter((one) => one.backendName !== undefined && !replacing.has(one));
  const check = async (backend: Declared): Promise<string[]> => {
    const { id, appId } = documentOf(backend);
    const { host: node } = backend;
    const target = hasClusterToken(api) && node !== undefined ? { ...api, node } : api;
    const body = { wait_for: [id] };
    const response = await requestDeploy(target, appId, body, { timeout: SINGLE_PROBE });
    const last = (await response.text()).trim().split("\n").at(-1) ?? "";
    // A failure before the first progress line has status 504. Other statuses do not concern the backend.
    if (response.status !== 200 && response.status !== 504) return [];
    const [failure] = /the check of .*/.exec((JSON.parse(last) as DeployEvent).error ?? "") ?? [];
    return failure ? [`warning: app ${appId}: ${visibleText(failure)}`] : [];
  };
  // Only one batch is probed, so the written backends come first.
  const ranked = backends.toSorted(
    (one, other) => Number(other.needsWrite) - Number(one.needsWrite),
  );
  return (await inBatches(ranked.slice(0, REQUESTS_MAX), check)).flat();
}

/** Routes the moved hostnames to their earlier apps again, unless the host has moved their backends instead. */
async function returnHostnames(handover: Handover): Promise<void> {
  const { api, moving } = handover;
  const apps = new Set((await findRemaining(handover)).values());
  for (const { before } of moving.filter((one) => apps.has(one.before.app))) {
    await callJson(api, { method: "PUT", path: objectPath("hostnames", before.id), body: before });
    remark(`${before.id} leads to the app ${before.app} again`);
  }
}

async function findRemaining({ api, former }: Handover): Promise<Map<string, string>> {
  const appById = new Map<string, string>();
  for (const id of former) {
    const stored = await getIfExists<{ app: string }>(api, objectPath("machines", id));
    if (stored) appById.set(id, stored.app);
  }
  return appById;
}

async function run(
  { api, app }: Handover,
  body: DeployRequest,
  limits: DeployLimits,
): Promise<void> {
  await followDeploy(await requestDeploy(api, app, body, limits), remark);
}

function bodiesOf(machines: readonly Declared[]): { id: string }[] {
  return machines.map(({ body, id }) => ({ ...(body as object), id }));
}

function idsOf(machines: readonly Declared[]): string[] {
  return machines.map(({ id }) => id);
}

/** A deploy probes its machines once, however short its timeout is. */
const SINGLE_PROBE = "1ms";
