/** Expands a list of backends to machines. A site, each of its `paths` and its auth server have such a list. */
import { hash } from "node:crypto";
import { isObject } from "#model/settings/setting-values.ts";
import {
  expandBackend,
  isNamed,
  readServiceAddress,
} from "../../apps/objects/documents/service-address.ts";
import { machineIdOf } from "../labels.ts";
import {
  type Fields,
  MAIN_SERVICE,
  type Path,
  type SiteObject,
  type SiteOwner,
} from "./site-types.ts";

interface BackendGroup {
  /** The start of the machines' IDs after the host's name. */
  readonly name: string;
  readonly services: readonly Fields[];
  /** The health check as it is written, or undefined. */
  readonly check?: unknown;
  /** The `Host` of the checks, which must not depend on the published settings during a handover. */
  readonly host?: string | null;
  /** The position of the backends in the site, and whether they are written as a list. */
  readonly path: Path;
  readonly isList: boolean;
}

/** Returns one service for each backend. `name` is the default for their names. */
export function servicesOf(backends: unknown, name = MAIN_SERVICE): Fields[] {
  return itemsOf(backends).map((backend) => {
    const fields = isObject(backend) ? backend : { address: backend };
    const { address } = fields;
    if (typeof address !== "string" && typeof address !== "number" && typeof address !== "bigint")
      return { name, ...fields };
    const expanded = expandBackend(String(address));
    return { name, ...expanded, ...fields, address: expanded.address };
  });
}

/** A machine's ID follows from its service and address, so an edit never gives its state to another backend. */
export function machinesOf(group: BackendGroup, owner: SiteOwner): SiteObject[] {
  const { name, services, check, host = null, path, isList } = group;
  // An address can be listed several times.
  const repeatsByPlace = new Map<string, number>();
  return services.map(({ node: ownNode, ...service }, at) => {
    const named = ownNode ?? owner.namedNode ?? undefined;
    const node = typeof named === "string" ? named : owner.node;
    const { address } = readServiceAddress(String(service["address"])) ?? {};
    const key = JSON.stringify([service["name"], address]);
    const repeats = repeatsByPlace.get(key + node) ?? 0;
    repeatsByPlace.set(key + node, repeats + 1);
    const backendName = `${name}:${hash("sha256", `${key}${repeats}`).slice(0, 8)}`;
    const position = [...path, ...(isList ? [at] : [])];
    return {
      kind: "machines",
      backendName,
      value: {
        id: machineIdOf(node, "site", backendName),
        app: owner.app,
        ...(named !== undefined && { node: named }),
        state: "started",
        services: [service],
        checks: check === undefined ? [] : [checkOf(check, service, host)],
      },
      sitePathOf: ([list, _at, ...rest]) => {
        if (list === "node") return ownNode === undefined ? [list] : [...position, list];
        if (list === "checks") return [...path.slice(0, -1), "check", ...rest];
        return [...position, ...rest.filter((field) => field !== "address")];
      },
    };
  });
}

/**
 * Returns the `Host` for services that are all one HTTPS origin, and otherwise null. A hosted origin selects
 * its site by `Host`, which must match the name that it receives by SNI.
 */
export function originHostOf(services: readonly Fields[]): string | null {
  const authorities = services.map(({ address }) => {
    const read = typeof address === "string" ? readServiceAddress(address) : null;
    return read?.scheme === "https" && isNamed(read.address)
      ? read.address.replace(".:", ":").replace(/:443$/, "")
      : null;
  });
  const [host = null, ...others] = new Set(authorities);
  return others.length > 0 ? null : host;
}

/** Accepts a list, one value, or a string of values that are separated by commas or spaces. */
export function itemsOf(value: unknown): unknown[] {
  // The path of a socket can contain a space.
  const items =
    typeof value === "string"
      ? value.split(value.includes("unix:") ? "," : /[\s,]/).filter((one) => one.trim() !== "")
      : [value ?? []].flat();
  return items.map((item) => (typeof item === "string" ? item.trim() : item));
}

function checkOf(check: unknown, { name: service }: Fields, host: string | null): Fields {
  const own: Fields = isObject(check) ? check : { path: check };
  const { type = "http", port, headers = {} } = own;
  const needsHost =
    host !== null &&
    type === "http" &&
    port === undefined &&
    isObject(headers) &&
    Object.keys(headers).every((key) => key.toLowerCase() !== "host");
  return {
    name: "health",
    service,
    type,
    ...own,
    ...(needsHost && { headers: { host, ...headers } }),
  };
}
