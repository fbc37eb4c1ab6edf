/** Chooses the host of each machine in the files, and gives the backends of sites their IDs on that host. */
import type { FileObject } from "#proxy/control/sources/files/document-file.ts";
import { machineIdOf } from "#proxy/control/sources/labels.ts";
import { findPublishedIds, withMachineId } from "#proxy/control/sources/sites/site-machines.ts";
import type { MachineDocument } from "#replica/store/write/objects.ts";
import { usageError } from "../../../errors.ts";
import type { ApiOptions } from "../../client/api-client.ts";
import { hasClusterToken } from "../../client/targets.ts";
import type { PrintedMachine, StoredObjects } from "./stored-objects.ts";

export interface PlacedObject extends FileObject {
  /** For a machine, the host on which it runs. It is undefined if the API chooses one. */
  readonly host?: string | undefined;
}

/**
 * With a cluster token, a backend's host is the one that it names, that of `--node`, or else the one that already
 * has the site's backends. It is never the member that serves the API. The API still rejects a new backend at a
 * local address unless its host is named.
 */
export async function placeMachines(
  objects: readonly FileObject[],
  api: ApiOptions,
  stored: StoredObjects,
): Promise<PlacedObject[]> {
  const machines = objects.filter(({ declaration }) => declaration.kind === "machines");
  const needsHost = machines.some(({ site, node }) => (site ?? node) !== undefined);
  const own = needsHost && !hasClusterToken(api) ? await stored.readNode() : undefined;
  const foreign = machines.find(({ node = own }) => own !== undefined && node !== own);
  if (foreign !== undefined)
    throw usageError(
      `a machine of ${documentOf(foreign).appId} names the host ${foreign.node}, which needs a cluster token; other tokens act on ${own}`,
    );
  const backends = machines.filter(({ backendName }) => backendName !== undefined);
  const byApp = Map.groupBy(backends, (one) => documentOf(one).appId);
  await stored.loadBackends([...byApp.keys()]);
  const placed = new Map<FileObject, PlacedObject>();
  for (const [app, declared] of byApp) {
    const published = stored.backendsOf(app);
    const hostOf = hostChooser(declared, published);
    const byHost = Map.groupBy(declared, (one) => one.node ?? own ?? api.node ?? hostOf(one));
    const publishedByHost = Map.groupBy(published, ({ node }) => node);
    for (const [host, some] of byHost) {
      const present = publishedByHost.get(host ?? "") ?? [];
      const named = withIds(some, present, idPrefixOf(host, stored));
      for (const [at, one] of some.entries()) placed.set(one, { ...(named[at] ?? one), host });
    }
  }
  const all = objects.map((one): PlacedObject => {
    if (one.declaration.kind !== "machines") return one;
    const node = one.node ?? api.node;
    const object = placed.get(one) ?? { ...one, host: node ?? own };
    const isNamed = node !== undefined && hasClusterToken(api);
    return isNamed ? { ...object, body: { node, ...(one.body as object) } } : object;
  });
  // A backend that names its host equals one that has the same host by default.
  const keyOf = ({ declaration: { kind, document } }: FileObject) => `${kind}/${document.id}`;
  return [...new Map(all.map((one) => [keyOf(one), one])).values()];
}

/** Returns a function that infers the host of an app's backend that names none. */
function hostChooser(declared: readonly FileObject[], published: readonly PrintedMachine[]) {
  const named = new Set(declared.map(({ node }) => node));
  const unnamed = published.filter(({ node }) => !named.has(node));
  const byPlace = Map.groupBy([...unnamed, ...published], placeOf);
  const hosts = [...new Set(unnamed.map(({ node }) => node))];
  return (backend: FileObject): string | undefined => {
    const machine = documentOf(backend);
    const [same] = byPlace.get(placeOf(machine)) ?? [];
    if (same !== undefined || hosts.length < 2) return same?.node ?? hosts[0];
    throw usageError(
      `the site ${backend.site} has backends on ${hosts.join(", ")}; name the host of ${machine.services[0]?.address} with "node" or --node`,
    );
  };
}

/** Returns the backends of one host with the IDs that its watched directory would give them, or that they have. */
function withIds(
  declared: readonly FileObject[],
  published: readonly PrintedMachine[],
  prefix: string,
): FileObject[] {
  const withId = (one: FileObject, id: string | undefined): FileObject =>
    id === undefined ? one : { ...one, declaration: withMachineId(one.declaration, id) };
  const named = declared.map((one) =>
    withId(one, machineIdOf(prefix, "site", one.backendName ?? "")),
  );
  const ids = findPublishedIds(
    named.map(documentOf),
    published.map((one) => ({ ...one, appId: one.app })),
  );
  return named.map((one) => withId(one, ids.get(one.declaration.document.id)));
}

/** An app token's IDs start with its prefix. A further hyphen could make them look like those of another app. */
function idPrefixOf(host: string | undefined, { grant }: StoredObjects): string {
  const name = host ?? NO_HOST;
  return grant === undefined ? name : grant.machine_prefix + name.replaceAll("-", "_");
}

function placeOf({ services: [service] }: Pick<PrintedMachine, "services">): string {
  return `${service?.name} ${service?.address}`;
}

export function documentOf({ declaration }: FileObject): MachineDocument {
  return declaration.document as MachineDocument;
}

/** Stands for the host in the IDs of new backends, until the API has chosen one. */
const NO_HOST = "cluster";
