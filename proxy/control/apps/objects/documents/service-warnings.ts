/**
 * Warns when a published document leaves it ambiguous which service receives a hostname's requests.
 * The choice is unambiguous if the hostname or its app names a service, or if all of the app's HTTP
 * services are in one group and on different machines.
 *
 * Only a sample of the app's machines and hostnames is checked, so the cost of publishing does not
 * depend on the size of the app.
 */
import { decodeTcpService, isTcpProtocol } from "#model/rows/tcp-claims.ts";
import type {
  DocumentByKind,
  HostnameDocument,
  MachineDocument,
  ObjectKind,
} from "#replica/store/write/objects.ts";
import { groupOfService, SITE_PATH_SERVICE } from "#routing/pick/service-choice.ts";
import type { ObjectBackend, ObjectWriteResult } from "../object-backend.ts";
import { isHttpService } from "./document-warnings.ts";

type Backend = Pick<ObjectBackend, "get" | "list">;
type Machine = Pick<MachineDocument, "id" | "services">;

/** Returns service selection warnings for a written document. Each starts with the field to change. */
export async function serviceWarnings<Kind extends ObjectKind>(
  backend: Backend,
  kind: Kind,
  document: DocumentByKind[Kind],
  written: Pick<ObjectWriteResult, "defaultService">,
): Promise<string[]> {
  switch (kind) {
    case "machines": {
      const machine = document as MachineDocument;
      const service = written.defaultService;
      const { appId } = machine;
      // A machine with the usual name is the right choice, and publishing it should cost no query.
      const isUsual = machine.services.every(({ name }) => name === "web");
      const others = service || isUsual ? [] : await machinesOf(backend, appId);
      const machines = [machine, ...others];
      return await warningsOf(backend, { appId, field: "services", service, machines });
    }
    case "hostnames": {
      const { appId, service: named } = document as HostnameDocument;
      const tcp = decodeTcpService(named?.slice(appId.length + 1) ?? null);
      if (tcp !== null) return tcpWarnings(await machinesOf(backend, appId), tcp.name);
      const service = named?.slice(appId.length + 1) ?? (await defaultServiceOf(backend, appId));
      const machines = await machinesOf(backend, appId);
      return await warningsOf(backend, { appId, field: "service", service, machines });
    }
    case "apps": {
      const { id: appId, defaultService: service } = document as DocumentByKind["apps"];
      const machines = await machinesOf(backend, appId);
      return await warningsOf(backend, { appId, field: "default_service", service, machines });
    }
    default:
      return [];
  }
}

async function warningsOf(
  backend: Backend,
  reference: {
    readonly appId: string;
    readonly field: string;
    readonly service: string | null | undefined;
    readonly machines: readonly Machine[];
  },
): Promise<string[]> {
  const { appId, field, service } = reference;
  const machines = reference.machines
    .map(({ id, services }) => ({
      id,
      names: services
        .filter(isHttpService)
        .map(({ name }) => name)
        // The backend of a site's path receives only the requests that name it.
        .filter((name) => name === service || !name.startsWith(SITE_PATH_SERVICE)),
    }))
    // A machine without an HTTP service is not meant to receive requests.
    .filter(({ names }) => names.length > 0);
  if (service) {
    const without = machines.find(({ names }) => !names.includes(service));
    if (without === undefined) return [];
    const text = `${without.id} has no HTTP service ${JSON.stringify(service)}`;
    return [
      `${field}: ${text}, so it receives no requests for that service; it has` +
        ` ${without.names.join(", ")}`,
    ];
  }
  const unclear = machines.find(({ names }) => names.length > 1);
  const all = [...new Set(machines.flatMap(({ names }) => names))].toSorted();
  if (unclear === undefined && new Set(all.map(groupOfService)).size < 2) return [];
  if (field !== "service" && (await allHostnamesNameService(backend, appId))) return [];
  const { id, names } = unclear ?? { id: `the app ${appId}`, names: all };
  const text = `${id} has several HTTP services (${names.join(", ")})`;
  return [
    `${field}: ${text}, so the edge chooses one by name, which may not be the public one: set "default_service" on` +
      ` the app ${appId}, or "service" on each hostname; "patina explain" shows which service` +
      " is in use",
  ];
}

function tcpWarnings(machines: readonly Machine[], service: string): string[] {
  const hasService = ({ services }: Machine): boolean =>
    services.some(({ name, protocol }) => name === service && isTcpProtocol(protocol));
  if (machines.length === 0 || machines.some(hasService)) return [];
  const text = `${machines[0]?.id} has no service ${JSON.stringify(service)} with the protocol "tcp" or "tls"`;
  return [`service: ${text}, so it receives no connections`];
}

async function defaultServiceOf(backend: Backend, appId: string): Promise<string | null> {
  return (await backend.get("apps", appId))?.defaultService ?? null;
}

function machinesOf(backend: Backend, appId: string): Promise<readonly Machine[]> {
  return backend.list("machines", { after: "", limit: MACHINES_MAX, appId });
}

/** Returns whether the app has hostnames and all of them name a service. */
async function allHostnamesNameService(backend: Backend, appId: string): Promise<boolean> {
  const hostnames = await backend.list("hostnames", { after: "", limit: HOSTNAMES_MAX, appId });
  return hostnames.length > 0 && hostnames.every(({ service }) => Boolean(service));
}

/** Number of machines to sample. The machines of an app are usually alike. */
const MACHINES_MAX = 10;
const HOSTNAMES_MAX = 100;
