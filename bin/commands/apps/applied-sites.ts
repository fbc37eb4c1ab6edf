/**
 * Matches the backends of the sites that `patina apply` publishes with the host's existing machines, and plans
 * their handover in the same order as for a watched directory.
 */
import { PatinaError } from "#base/errors.ts";
import { printDeclaration } from "../../../proxy/control/sources/declaration.ts";
import type { FileObject } from "../../../proxy/control/sources/files/document-file.ts";
import type { AppHandover } from "../../../proxy/control/deploys/handover-route.ts";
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
import { type ApiOptions, callApi, getIfExists } from "../client/api-client.ts";
import { listObjects, objectPath } from "../client/objects-client.ts";
import { followDeploy } from "./deploy.ts";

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
  /**
   * `evict` deletes the old machines before anything is written, because neither version of the access rules suits
   * both backends. `delay` writes the app after they are deleted, because they need its previous settings.
   */
  readonly order: "normal" | "evict" | "delay";
}

export async function matchBackends(
  objects: readonly FileObject[],
  api: ApiOptions,
  node: string,
): Promise<AppliedSites> {
  const declared = objects.flatMap(({ site, declaration: { kind, document } }) =>
    site !== undefined && kind === "machines" ? (document as MachineDocument) : [],
  );
  const listed = await listObjects<Omit<Backend, "appId"> & { app: string }>(api, "machines", {
    node,
  });
  const published = listed
    .filter(({ id }) => isSiteMachine({ kind: "machines", id }))
    .map((one) => ({ ...one, appId: one.app }));
  const ids = findPublishedIds(declared, published);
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
      const next = declared.filter((one) => serviceOf(one) === service);
      handovers.push({
        app,
        old: old.map(({ id }) => id),
        next: next.map(({ id }) => ids.get(id) ?? id),
        order,
      });
    }
  }
  const withId = (object: FileObject): FileObject => {
    const id = ids.get(object.declaration.document.id);
    return id ? { ...object, declaration: withMachineId(object.declaration, id) } : object;
  };
  return { objects: objects.map(withId), handovers };
}

/** Waits until one of the new machines is in service. Throws the cause after the deploy API's default timeout. */
export async function awaitReplacement(
  api: ApiOptions,
  { app, old, next }: Handover,
): Promise<void> {
  const path = `${objectPath("apps", app)}/deploy`;
  const body = { wait_for: next };
  const response = await callApi(api, { method: "POST", path, body, isLong: true });
  // A host of 0.6 does not have the route.
  if (response.status === 404) return void (await response.text());
  await followDeploy(response, remark).catch((error: unknown) => {
    if (!(error instanceof PatinaError)) throw error;
    const fix = `repeat the command when the new backend is ready, or run "patina machines rm ${old.join(" ")}"`;
    throw new PatinaError(error.code, `${error.message}. The old backend stays; ${fix}`, {
      cause: error,
    });
  });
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
  return isWeakened || changesOnlyHosts(before, after) ? "delay" : "normal";
}

async function listSourceMachines(api: ApiOptions, app: string): Promise<string[]> {
  const path = `/v1/apps/${encodeURIComponent(app)}/handover`;
  // A host of 0.6 does not have the route.
  return (await getIfExists<AppHandover>(api, path))?.machines.map(({ id }) => id) ?? [];
}
