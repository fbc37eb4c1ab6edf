/** Expands a list of backends to machines. A site, each of its `paths` and its auth server have such a list. */
import { isObject } from "#model/settings/setting-values.ts";
import { isNamed, readServiceAddress } from "../../apps/objects/documents/service-address.ts";
import { machineIdOf } from "../labels.ts";
import type { Fields, Path, SiteObject, SiteOwner } from "./site-types.ts";

/** The service of the backends that have no name. */
export const MAIN_SERVICE = "web";

interface BackendGroup {
  /** The start of the machines' IDs after the host's name. */
  readonly name: string;
  readonly services: readonly Fields[];
  /** The health check as it is written, or undefined. */
  readonly check?: unknown;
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
    const text = String(address);
    return {
      name,
      ...(/^h2c:\/\//i.test(text) && { protocol: "h2c" }),
      ...fields,
      // Caddy and Docker use these spellings.
      address: text
        .replace(/^h2c:\/\/(?=unix[:/]|:?\d+$)/i, "")
        .replace(/^h2c:\/\//i, "http://")
        .replace(/^unix(?::\/)?\/\//, "unix:/")
        .replace(/^:?(\d+)$/, "localhost:$1"),
    };
  });
}

export function machinesOf(group: BackendGroup, { app, node }: SiteOwner): SiteObject[] {
  const { name, services, check, path, isList } = group;
  // Adding or removing a named backend must not give another service's address to a running machine.
  const rankOf = (service: Fields): number => Number(service["name"] !== MAIN_SERVICE);
  const numbered = services.toSorted((one, other) => rankOf(one) - rankOf(other));
  return services.map((service, at) => ({
    kind: "machines",
    value: {
      id: machineIdOf(node, "site", `${name}:${numbered.indexOf(service) + 1}`),
      app,
      state: "started",
      services: [service],
      checks: check === undefined ? [] : [checkOf(check, service)],
    },
    sitePathOf: ([list, _at, ...rest]) =>
      list === "checks"
        ? [...path.slice(0, -1), "check", ...rest]
        : [...path, ...(isList ? [at] : []), ...rest.filter((key) => key !== "address")],
  }));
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

function checkOf(check: unknown, { name: service }: Fields): Fields {
  return { name: "health", service, type: "http", ...(isObject(check) ? check : { path: check }) };
}
