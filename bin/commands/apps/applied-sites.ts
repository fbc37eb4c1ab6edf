/** Matches the backends of the sites that `patina apply` publishes with the host's existing machines. */
import type { FileObject } from "../../../proxy/control/sources/files/document-file.ts";
import type { AppHandover } from "../../../proxy/control/sources/handover-route.ts";
import {
  type Backend,
  findPublishedIds,
  isSiteMachine,
  withMachineId,
} from "../../../proxy/control/sources/sites/site-machines.ts";
import type { MachineDocument } from "../../../replica/store/write/objects.ts";
import { type ApiOptions, callApi, requireSuccess } from "../client/api-client.ts";
import { listObjects } from "../client/objects-client.ts";

export interface AppliedSites {
  readonly objects: readonly FileObject[];
  /** The machines whose service now has other backends. It omits those that a source hands over itself. */
  readonly replaced: readonly string[];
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
  const replaced: string[] = [];
  for (const [app, all] of Map.groupBy(unused, ({ appId }) => appId)) {
    const ofSources = await listSourceMachines(api, app);
    replaced.push(...all.map(({ id }) => id).filter((id) => !ofSources.includes(id)));
  }
  const withId = (object: FileObject): FileObject => {
    const id = ids.get(object.declaration.document.id);
    return id ? { ...object, declaration: withMachineId(object.declaration, id) } : object;
  };
  return { objects: objects.map(withId), replaced };
}

async function listSourceMachines(api: ApiOptions, app: string): Promise<string[]> {
  const path = `/v1/apps/${encodeURIComponent(app)}/handover`;
  const response = await callApi(api, { method: "GET", path });
  // A host of 0.6 does not have the route.
  if (response.status === 404) return await response.text().then(() => []);
  return (JSON.parse(await requireSuccess(response)) as AppHandover).machines.map(({ id }) => id);
}
