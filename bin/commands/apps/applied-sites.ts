/**
 * Matches the backends of the sites that `patina apply` publishes with the host's existing machines, and plans
 * their handover in the same order as for a watched directory.
 */
import { printDeclaration } from "../../../proxy/control/sources/declaration.ts";
import type { FileObject } from "../../../proxy/control/sources/files/document-file.ts";
import type { AppHandover } from "../../../proxy/control/deploys/handover-route.ts";
import { STARTING_CHECK } from "../../../proxy/control/deploys/machine-health.ts";
import { changesOnlyHosts } from "../../../proxy/control/sources/machine-retirement.ts";
import {
  type Backend,
  findPublishedIds,
  isSiteMachine,
  withMachineId,
} from "../../../proxy/control/sources/sites/site-machines.ts";
import { compareProtection } from "../../../proxy/filters/protection-changes.ts";
import { APP_SETTINGS } from "../../../proxy/filters/settings.ts";
import type { MachineDocument } from "../../../replica/store/write/objects.ts";
import { remark } from "../../terminal/output.ts";
import { type ApiOptions, getIfExists } from "../client/api-client.ts";
import { listObjects, objectPath } from "../client/objects-client.ts";
import { type DeployLimits, followDeploy, requestDeploy } from "./deploy.ts";

export interface AppliedSites {
  readonly objects: readonly FileObject[];
  readonly handovers: readonly Handover[];
}

/** A service that now has other backends. */
export interface Handover {
  readonly app: string;
  /** The machines to delete. It omits those that a source hands over itself. */
  readonly old: readonly string[];
  readonly next: readonly string[];
  /** The machines among `next` that have never been in service. */
  readonly added: readonly FileObject[];
  /**
   * `evict` deletes the old machines before anything is written, because neither version of the access rules suits
   * both backends. `delay` writes the app after they are deleted, because they need its previous settings.
   * `switch` does so without a drain, because the new origin needs its own `Host` as soon as it serves.
   */
  readonly order: "normal" | "evict" | "delay" | "switch";
}

export async function matchBackends(
  objects: readonly FileObject[],
  api: ApiOptions,
  node: string,
): Promise<AppliedSites> {
  const declared = objects.flatMap(({ site, declaration: { kind, document } }) =>
    site !== undefined && kind === "machines" ? (document as MachineDocument) : [],
  );
  const listed = await listObjects<
    Omit<Backend, "appId"> & { app: string; checks: { name: string }[] }
  >(api, "machines", {
    node,
  });
  const published = listed
    .filter(({ id }) => isSiteMachine({ kind: "machines", id }))
    .map((one) => ({ ...one, appId: one.app }));
  const ids = findPublishedIds(declared, published);
  const matched = objects.map((object) => {
    const id = ids.get(object.declaration.document.id);
    return id ? { ...object, declaration: withMachineId(object.declaration, id) } : object;
  });
  const admitted = new Set(
    published.flatMap(({ id, checks }) =>
      checks.some(({ name }) => name === STARTING_CHECK.name) ? [] : id,
    ),
  );
  const used = new Set(declared.map(({ id }) => ids.get(id) ?? id));
  const serviceOf = ({ appId, services }: Backend): string => `${appId}/${services[0]?.name}`;
  const services = new Set(declared.map(serviceOf));
  const unused = published.filter((one) => !used.has(one.id) && services.has(serviceOf(one)));
  const handovers: Handover[] = [];
  for (const [app, all] of Map.groupBy(unused, ({ appId }) => appId)) {
    const ofSources = await listSourceMachines(api, app);
    const order = await chooseOrder(api, app, objects);
    const own = all.filter(({ id }) => !ofSources.includes(id));
    for (const [service, old] of Map.groupBy(own, serviceOf)) {
      const next = declared.flatMap((one) =>
        serviceOf(one) === service ? (ids.get(one.id) ?? one.id) : [],
      );
      const added = matched.filter(
        ({
          declaration: {
            kind,
            document: { id },
          },
        }) => kind === "machines" && next.includes(id) && !admitted.has(id),
      );
      handovers.push({ app, old: old.map(({ id }) => id), next, added, order });
    }
  }
  return { objects: matched, handovers };
}

/**
 * Lets the host publish the new machines and hand over to them. Returns false if the caller must do so, because
 * the host runs 0.7 or the order is `switch`.
 */
export async function handOver(
  api: ApiOptions,
  handover: Handover,
  limits: DeployLimits,
): Promise<boolean> {
  const { app, old, next, added, order } = handover;
  if (order === "switch") return false;
  const publish = added.map(({ body, declaration }) => ({
    ...(body as object),
    id: declaration.document.id,
  }));
  const kept = next.filter((id) => !publish.some((one) => one.id === id));
  const body = { publish, replace: [...old], ...(kept.length > 0 && { wait_for: kept }) };
  const response = await requestDeploy(api, app, body, limits);
  if (response.status === 422) return (await response.text(), false);
  await followDeploy(response, remark);
  return true;
}

/** Waits until one of the new machines is in service. */
export async function awaitReplacement(
  api: ApiOptions,
  { app, next }: Handover,
  limits: DeployLimits,
): Promise<void> {
  await followDeploy(await requestDeploy(api, app, { wait_for: [...next] }, limits), remark);
}

async function chooseOrder(
  api: ApiOptions,
  app: string,
  objects: readonly FileObject[],
): Promise<Handover["order"]> {
  const declared = objects.find(
    ({ declaration: { kind, document } }) => kind === "apps" && document.id === app,
  );
  if (declared === undefined) return "normal";
  const stored = await getIfExists(api, objectPath("apps", app));
  if (stored === null) return "normal";
  const [before, after] = [stored, printDeclaration(declared.declaration, APP_SETTINGS)].map(
    (one) => JSON.stringify((one as { settings?: unknown }).settings),
  );
  const { tightened, weakened } = compareProtection(before, after, { appId: app });
  const isWeakened = weakened.length > 0;
  if (tightened.length > 0) return isWeakened ? "evict" : "normal";
  if (changesOnlyHosts(before, after)) return "switch";
  return isWeakened ? "delay" : "normal";
}

async function listSourceMachines(api: ApiOptions, app: string): Promise<string[]> {
  const path = `/v1/apps/${encodeURIComponent(app)}/handover`;
  // A host of 0.6 does not have the route.
  return (await getIfExists<AppHandover>(api, path))?.machines.map(({ id }) => id) ?? [];
}
