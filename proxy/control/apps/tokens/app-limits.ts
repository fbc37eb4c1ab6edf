/**
 * Decides which documents an app token may write. Fields are allowed by name, so one
 * that is added to the API is reserved for the operator until it is listed here. Each setting's
 * definition names its writers.
 */
import { PatinaError } from "#base/errors.ts";
import { splitHostPort } from "#base/net/host-port.ts";
import { DEEP_PREFIX, isBroadPattern } from "#base/net/hostname-patterns.ts";
import { NetworkSet } from "#base/net/network-set.ts";
import { isPublicName, isWithin } from "#base/net/public-names.ts";
import { NEVER_GRANTED } from "#model/rows/grants.ts";
import { UNGUARDED } from "#model/rows/route-guards.ts";
import type { SettingsSchema } from "#model/settings/settings-schema.ts";
import type { MachineDocument } from "#replica/store/write/objects.ts";
import { scopeError } from "#replica/api/server/route-access.ts";
import { hostRulesIn } from "#routing/rules/rule-settings.ts";
import type { Place } from "#routing/types.ts";
import { APP_SETTINGS, selectSettings } from "../../../filters/settings.ts";
import { assertWithinBudgets, type SettingsChange } from "./setting-budgets.ts";
import type { AppGrant } from "../../token-info.ts";

/**
 * The settings that affect only an app's own requests. Settings for resource shares and sizes
 * affect other apps on the edge, and autostart runs the operator's commands, so those are omitted
 * on purpose.
 */
export const APP_TOKEN_SETTINGS: ReadonlySet<string> = new Set(
  selectSettings(({ writers }) => writers.includes("token")),
);

/** The settings of `APP_TOKEN_SETTINGS` that keep clients out. An app's value replaces the default. */
export const APP_TOKEN_RULES: readonly string[] = [...APP_TOKEN_SETTINGS].filter(
  (name) => APP_SETTINGS.isAccessRule(name) && !UNGUARDED.has(name),
);

/** Throws `TOKEN_SCOPE` if a new or stored document uses a field that is not listed for its kind. */
export function assertKnownFields(kind: keyof typeof FIELDS, document: object | null): void {
  for (const [name, value] of Object.entries(document ?? {})) {
    const isUnset = (value ?? null) === null || (Array.isArray(value) && value.length === 0);
    if (isUnset || FIELDS[kind].includes(name) || METADATA.includes(name)) continue;
    throw scopeError(`an app token cannot write ${kind} that have the field ${name}`);
  }
}

/** The names that `custom_domains` does not grant. */
export interface Reservations {
  /** The value of `api.reserved_domains`. */
  readonly domains: readonly string[];
  /** Returns the app tokens that this host accepts. A name that is granted to an app stays free for that app. */
  readonly listTokens: () => readonly AppGrant[];
}

/**
 * Throws `TOKEN_SCOPE` unless a token may write a hostname, or `HOSTNAME_INVALID`.
 * `isNew` is false if the token's app already has the hostname.
 */
export function assertHostnameGranted(
  grant: AppGrant,
  hostname: string,
  { domains, listTokens, isNew }: Reservations & { readonly isNew: boolean },
): void {
  if (listsHostname(grant, hostname)) return;
  if (grant.custom_domains !== true)
    throw scopeError(
      `the token does not grant the hostname ${hostname}; it has ${listed(grant.hostnames)}`,
    );
  // A SaaS shows these messages to its customers, who do not know about tokens.
  if (hostname.includes("*"))
    throw scopeError(`${hostname} is a wildcard, which cannot be a custom domain`);
  if (!EXACT_NAME.test(hostname))
    throw new PatinaError(
      "HOSTNAME_INVALID",
      `${hostname} is invalid; each part between its dots must have 1 to 63 letters, digits or hyphens,` +
        " and cannot start or end with a hyphen",
    );
  if (!isPublicName(hostname)) throw scopeError(`${hostname} is not a public domain name`);
  const isOthers = (other: AppGrant) => other.app !== grant.app && listsHostname(other, hostname);
  if (
    domains.some((domain) => isWithin(hostname, domain)) ||
    (isNew && listTokens().some(isOthers))
  )
    throw scopeError(`${hostname} is reserved by the platform`);
}

/**
 * Both kinds of wildcard grant the names at any depth below their domain, but only `**.name` grants deep
 * wildcards. `*` grants nothing but the catch-all.
 */
function listsHostname({ hostnames }: AppGrant, hostname: string): boolean {
  return hostnames.some((granted) => {
    if (granted === hostname) return true;
    if (granted.startsWith(DEEP_PREFIX)) return hostname.endsWith(granted.slice(2));
    const isBelow = granted.startsWith("*.") && hostname.endsWith(granted.slice(1));
    return isBelow && !isBroadPattern(hostname);
  });
}

/**
 * An app token may never publish a service at a DNS name, because the name's owner could point it
 * at any address later.
 */
export function assertServicesGranted({ networks }: AppGrant, { services }: MachineDocument): void {
  const granted = new NetworkSet(networks);
  for (const service of services) {
    assertKnownFields("services", service);
    const { host } = splitHostPort(service.address);
    if (NEVER_GRANTED.has(host))
      throw scopeError(
        `${host} is a link-local, metadata or reserved address, which no token grants`,
      );
    if (granted.has(host)) continue;
    const text = `${service.address} is not an IP address in the token's networks`;
    throw scopeError(`${text}; it has ${listed(networks)}`);
  }
}

/** A local address means something else on each host, so a cluster token's networks apply only on its hosts. */
export function assertHostGranted({ hosts }: AppGrant, node: string): void {
  if (hosts === undefined || hosts.includes(node)) return;
  throw scopeError(
    `the token grants no address on the host ${node} (--host); it has ${listed(hosts)}`,
  );
}

/** An edge or a relay can reach every port of its host, including those of other apps and of databases. */
export function assertPortGranted({ loopback_ports: ranges = [] }: AppGrant, place: Place): void {
  const { host, port } = place;
  const covers = (range: string): boolean => {
    const [first = 0, last = first] = range.split("-").map(Number);
    return port >= first && port <= last;
  };
  if (ranges.some(covers)) return;
  throw scopeError(
    `the token does not grant the port ${port} on this host's address ${host} (--loopback-port); it has ${listed(ranges)}`,
  );
}

export function assertSettingAllowed(name: string): void {
  if (APP_TOKEN_SETTINGS.has(name)) return;
  throw scopeError(`only an admin token can set, change or remove the setting ${name}`);
}

/** Throws `TOKEN_SCOPE` if a change of the column affects a reserved setting or exceeds a budget. */
export function assertSettingsAllowed(schema: SettingsSchema, columns: SettingsChange): void {
  const before = schema.decodeColumn(columns.before ?? "");
  const after = schema.decodeColumn(columns.after ?? "");
  if (before.stored === null || after.stored === null) {
    throw scopeError("the app's settings are unreadable, so only an admin token can replace them");
  }
  for (const name of Object.keys({ ...before.stored, ...after.stored })) {
    const isSame =
      JSON.stringify(before.stored[name] ?? null) === JSON.stringify(after.stored[name] ?? null);
    if (!isSame) assertSettingAllowed(name);
  }
  for (const name of before.rules) if (!after.rules.includes(name)) assertSettingAllowed(name);
  assertValuesAllowed(schema, columns);
}

/**
 * Throws `TOKEN_SCOPE` if a change to allowed settings exceeds a budget, or affects a rule that replaces
 * `Host`. Like the reserved setting, such a rule can reach the other virtual hosts of a server.
 */
export function assertValuesAllowed(schema: SettingsSchema, columns: SettingsChange): void {
  const [before, after] = [columns.before, columns.after].map((column) =>
    JSON.stringify(hostRulesIn(schema.decodeColumn(column ?? "").stored)),
  );
  if (before !== after)
    throw scopeError("only an admin token can add, change or remove a rule that has upstream_host");
  assertWithinBudgets(schema, columns);
}

function listed(items: readonly string[]): string {
  return items.join(", ") || "none";
}

/** A name that a CA can certify. A published hostname may also have other characters, and empty labels. */
const EXACT_NAME = /^(?:[a-z\d](?:[a-z\d-]{0,61}[a-z\d])?(?:\.(?!$)|$))+$/;
const FIELDS = {
  apps: ["name", "defaultService", "settings"],
  hostnames: ["appId", "service", "tls"],
  machines: ["appId", "region", "state", "version", "services", "checks"],
  services: ["name", "address", "protocol", "connectAs", "softLimit", "hardLimit"],
};
const METADATA = ["id", "nodeId", "updatedAtMs", "cordonedAtMs"];
