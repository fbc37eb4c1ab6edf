/** Expands a site's `paths`, and chooses the service that receives the requests for all other paths. */
import { hash } from "node:crypto";
import { isObject } from "#model/settings/setting-values.ts";
import { rulePath } from "#model/settings/foreign-syntax.ts";
import { SITE_PATH_SERVICE } from "#routing/pick/service-choice.ts";
import { RULE_PATH } from "#routing/rules/rule-settings.ts";
import { machinesOf, originHostOf, servicesOf } from "./site-backends.ts";
import {
  MAIN_SERVICE,
  type Fields,
  type Path,
  type Reject,
  type SiteObject,
  type SiteOwner,
} from "./site-types.ts";

export interface SitePath {
  /** The position of the entry in the site. */
  readonly path: Path;
  readonly rule: Fields;
  readonly machines: readonly SiteObject[];
}

/** Returns a routing rule and the machines of a dedicated service for each path prefix. */
export function expandPaths(written: unknown, owner: SiteOwner, reject: Reject): SitePath[] {
  if (written === undefined || written === null) return [];
  if (!isObject(written)) {
    reject(["paths"], "expected path prefixes with their backends, as in {/api: 4000}");
    return [];
  }
  const names = new Set<string>();
  return Object.entries(written).flatMap(([key, value]): SitePath[] => {
    const path = ["paths", key];
    const prefix = prefixOf(key, (text) => reject(path, text));
    if (prefix === null) return [];
    const isLong = isObject(value) && "backends" in value;
    const {
      backends,
      check,
      upstream_host: ownHost,
      ...fields
    }: Fields = isLong ? value : { backends: value };
    const name = nameOf(prefix);
    const service = SITE_PATH_SERVICE + name;
    const services = servicesOf(backends, service);
    const problem = names.has(name)
      ? `the prefix ${prefix} is listed twice`
      : entryProblem(fields, services, service);
    names.add(name);
    if (problem !== null) {
      reject(path, problem);
      return [];
    }
    const host = ownHost === "" ? null : (ownHost ?? originHostOf(services));
    const rule = {
      match: { path_prefix: prefix },
      to: { service },
      ...(host !== null && { upstream_host: host }),
      ...fields,
    };
    const group = {
      name: `${owner.app}:path:${name}`,
      services,
      check,
      host: typeof host === "string" ? host : null,
      path: isLong ? [...path, "backends"] : path,
      isList: Array.isArray(backends),
    };
    return [{ path, rule, machines: machinesOf(group, owner) }];
  });
}

interface SiteServices {
  /** The services of the site's `backends`. */
  readonly backends: readonly Fields[];
  readonly settings: Fields;
  readonly hasPaths: boolean;
  /** The site names its app, so another source may publish further machines. */
  readonly isShared: boolean;
}

/**
 * Returns the app's `default_service`, or null if every backend may receive any request. Without a default,
 * each machine would receive a share of all requests on its only service.
 */
export function defaultServiceOf(site: SiteServices, reject: Reject): string | null {
  const { backends, settings, hasPaths, isShared } = site;
  const names = new Set(backends.map(({ name }) => String(name)));
  if (names.has(MAIN_SERVICE)) return names.size > 1 || hasPaths ? MAIN_SERVICE : null;
  if (names.size === 0) return hasPaths && !isShared ? MAIN_SERVICE : null;
  const unused = names.difference(servicesNamedBy(settings));
  const isOnePool = unused.size === names.size || (names.size === 1 && !isShared);
  if (isOnePool && !hasPaths) return null;
  if (unused.size > 1)
    reject(
      ["backends"],
      `no rule leads to ${[...unused].join(" or ")}; remove the names of the backends for all other requests`,
    );
  return [...unused][0] ?? MAIN_SERVICE;
}

/** Returns the services to which the app's own rules and split lead. */
function servicesNamedBy({ routes, split }: Fields): Set<string> {
  const destinations = [routes, split].flat().flatMap((one) => (isObject(one) ? one["to"] : []));
  return new Set(destinations.filter(isObject).map(({ service }) => String(service)));
}

/** Accepts Caddy's `/api/*`. Returns null after rejecting any other pattern. */
function prefixOf(key: string, reject: (text: string) => void): string | null {
  const text = key.replace(/\/\*$/, "/");
  const mistake = rulePath(text, "paths");
  const prefix = mistake === null ? RULE_PATH.read(text) : undefined;
  if (prefix !== undefined) return prefix.replace(/(?<=.)\/$/, "");
  reject(mistake?.fix ?? 'expected a path prefix such as "/api", without a query');
  return null;
}

/** Returns a part of an ID that does not depend on the order of the entries. */
function nameOf(prefix: string): string {
  if (/^(?:\/[\w.-]+)+$/.test(prefix) && prefix.length <= NAME_LENGTH_MAX)
    return prefix.slice(1).replaceAll("/", ":");
  return `:${hash("sha256", prefix).slice(0, 12)}`;
}

function entryProblem(fields: Fields, services: readonly Fields[], name: string): string | null {
  if (services.length === 0) return "expected an address or a list of addresses";
  if (services.some((service) => service["name"] !== name))
    return "the backends of a path cannot have a name";
  const reserved = ["match", "to"].find((key) => key in fields);
  return reserved === undefined ? null : `a path cannot have ${reserved}; write a rule in routes`;
}

/** Leaves room for the prefix of a service's name, which can have 128 characters. */
const NAME_LENGTH_MAX = 64;
