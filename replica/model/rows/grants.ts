/**
 * The stored form of grants, and the rules that members and edges both apply to the machines of
 * restricted hosts. See docs/guides/restricted-hosts.md.
 *
 * Grants are hidden rows of `apps`, like the block list, so they reach the routing table, its snapshot
 * and Corrosion nodes without a schema change. Each keeps its whole content in the `settings` column,
 * which a merge never splits. A row that is missing or malformed allows nothing.
 *
 *     settings/@grant/host/NAME       {"apps": [...], "networks": [...]}
 *     settings/@grant/pool/NAME       the same, for all hosts of a pool
 *     settings/@grant/identity/NAME   {"region", "pool", "ip"}, copied from the host's certificate
 *     settings/@grant/displaced/NAME  see `displacements.ts`
 *     settings/@grant/moved/NAME      see `displacements.ts`
 */
import { addressValue, LOOPBACK, NetworkSet, readNetwork } from "#base/net/network-set.ts";
import { LONG_ROW_PREFIX } from "../settings/long-settings.ts";
import { parseObject } from "../settings/setting-values.ts";
import { GATEWAY_PROTOCOL } from "./http-protocols.ts";
import { type ServiceTarget, socketPathOf, splitVia, joinVia } from "./service-via.ts";

/** The attributes of a restricted host that a signer has certified. */
export interface RestrictedIdentity {
  readonly name: string;
  readonly region: string;
  readonly pool: string | null;
  /** `NO_ADDRESS` for an outbound-only host. */
  readonly ip: string;
}

export interface Grant {
  readonly apps: readonly string[];
  /** Networks in the form of `readNetwork`. If there are none, a host may use only its own IP address. */
  readonly networks: readonly string[];
}

/** A grant that is prepared for lookups. */
export interface ParsedGrant extends Grant {
  readonly appSet: ReadonlySet<string>;
  readonly networkSet: NetworkSet;
  /** The single addresses and loopback networks among `networks`. */
  readonly listedSet: NetworkSet;
}

/** A host with its own grant and its pool's grant, if they exist. */
export interface HostAccess {
  readonly identity: RestrictedIdentity;
  readonly grants: readonly ParsedGrant[];
}

/** The fields of a machine that a grant restricts. */
export interface CheckedMachine {
  readonly appId: string;
  readonly region: string;
  readonly services: readonly (ServiceTarget & Readonly<Record<"name" | "protocol", string>>)[];
}

const GRANT_KINDS = ["host", "pool", "identity", "displaced", "moved"] as const;

export interface GrantKey {
  readonly kind: (typeof GRANT_KINDS)[number];
  readonly name: string;
}

export const GRANT_PREFIX = `${LONG_ROW_PREFIX}@grant/`;

/** The certified IP address of an outbound-only host. No grant covers it, in any release. */
export const NO_ADDRESS = "0.0.0.0";

/** Returns whether a restricted host accepts no connections, and dials the edges instead. */
export function isOutboundOnly({ ip }: { readonly ip: string | null }): boolean {
  return ip === NO_ADDRESS;
}

/** Returns a machine's ID in the cluster. The API accepts no `~` in an ID, so no other machine has it. */
export function restrictedMachineId(host: string, localId: string): string {
  return `${host}~${localId}`;
}

/** Returns the host in an ID from `restrictedMachineId`, or null for any other ID. */
export function restrictedHostOf(machineId: string): string | null {
  const end = machineId.indexOf("~");
  return end > 0 ? machineId.slice(0, end) : null;
}

/**
 * Returns the restricted host whose grants apply to a stored machine, or null if none do. A machine
 * whose owner has not arrived yet is restricted too. One with another owner was written with SQL.
 */
export function restrictedOwnerOf(machineId: string, nodeId: string): string | null {
  const host = restrictedHostOf(machineId);
  return nodeId === "" || nodeId === host ? host : null;
}

export function grantRowId({ kind, name }: GrantKey): string {
  return `${GRANT_PREFIX}${kind}/${name}`;
}

/** Reverses `grantRowId`. Returns null for the ID of any other row of `apps`. */
export function grantKeyOf(rowId: string): GrantKey | null {
  if (!rowId.startsWith(GRANT_PREFIX)) return null;
  const [first, ...name] = rowId.slice(GRANT_PREFIX.length).split("/");
  const kind = GRANT_KINDS.find((one) => one === first);
  return kind === undefined ? null : { kind, name: name.join("/") };
}

/** Parses the `settings` column of a host's or pool's grant. Returns null if it is malformed. */
export function parseGrant(column: string): ParsedGrant | null {
  const { apps, networks: written } = parseObject(column) ?? {};
  if (!isStrings(apps) || !isStrings(written)) return null;
  const networks = written.map(readNetwork);
  if (!isStrings(networks)) return null;
  const listed = networks.filter((one) => !one.includes("/") || one.startsWith("127."));
  const networkSet = new NetworkSet(networks);
  const listedSet = new NetworkSet(listed);
  return { apps, networks, appSet: new Set(apps), networkSet, listedSet };
}

export function identityColumn({ region, pool, ip }: RestrictedIdentity): string {
  return JSON.stringify({ region, pool, ip });
}

/** Reverses `identityColumn`. Returns null if the column is malformed. */
export function parseIdentity(name: string, column: string): RestrictedIdentity | null {
  const { region, pool, ip } = parseObject(column) ?? {};
  if (typeof region !== "string" || typeof ip !== "string") return null;
  return pool === null || typeof pool === "string" ? { name, region, pool, ip } : null;
}

/** Collects the grants that apply to a host. `find` returns null for a grant that does not exist. */
export function accessOf(
  identity: RestrictedIdentity,
  find: (key: GrantKey) => ParsedGrant | null,
): HostAccess {
  const { name, pool } = identity;
  const grants = [find({ kind: "host", name }), pool ? find({ kind: "pool", name: pool }) : null];
  return { identity, grants: grants.filter((grant) => grant !== null) };
}

/**
 * Returns why a host may not publish a machine, or null if it may. `hostAt` returns the name of another
 * host that has an IP address, whose API or machines the address would expose.
 */
export function machineProblem(
  access: HostAccess,
  { appId, region, services }: CheckedMachine,
  hostAt: (ip: string) => string | null = () => null,
): string | null {
  const { identity, grants } = access;
  if (!grants.some(({ appSet }) => appSet.has(appId))) {
    const pool = identity.pool === null ? "" : ` or its pool ${identity.pool}`;
    return `the app ${appId} is not granted to the host ${identity.name}${pool}`;
  }
  if (region !== "" && region.toLowerCase() !== identity.region) {
    return `the machine's region ${region} is not the region of its host, ${identity.region}`;
  }
  for (const service of services) {
    const { name, protocol } = service;
    // A row has both parts in its address.
    const { address, via } = splitVia(joinVia(service));
    // An edge would present its own certificate to a gateway.
    if (protocol === GATEWAY_PROTOCOL) return `service ${name}: only edges can use ${protocol}`;
    if (isOutboundOnly(identity) && via !== identity.name)
      return `service ${name}: ${address} ${ONLY_RELAYED}`;
    const problem =
      via === undefined
        ? addressProblem(access, { appId, ip: ipOf(address) }, hostAt)
        : relayedProblem(access, { appId, address, via });
    if (problem !== null) return `service ${name}: ${address} ${problem}`;
  }
  return null;
}

/**
 * Returns why a host may use an address for an app, or null if it may not: the address is its `own`, the
 * operator has `listed` it explicitly, or it is merely inside a granted `network`.
 */
export function addressBasis(
  { identity, grants }: HostAccess,
  { appId, ip }: { readonly appId: string; readonly ip: string },
): "own" | "listed" | "network" | null {
  const ofApp = grants.filter(({ appSet }) => appSet.has(appId));
  const isListed = ofApp.some(({ listedSet }) => listedSet.has(ip));
  // A loopback address leads to the edge's computer, whichever host has published it.
  if (LOOPBACK.has(ip)) return isListed ? "listed" : null;
  const isInNetwork = ofApp.some(({ networkSet }) => networkSet.has(ip));
  const hasDefault = ofApp.some(({ networks }) => networks.length === 0);
  if (addressValue(ip) === addressValue(identity.ip) && (isInNetwork || hasDefault)) return "own";
  return isListed ? "listed" : isInNetwork ? "network" : null;
}

/** Returns the host of `HOST:PORT`, without brackets. */
export function ipOf(address: string): string {
  return address.slice(0, Math.max(0, address.lastIndexOf(":"))).replace(/^\[(.*)\]$/, "$1");
}

/** Only the host connects to a relayed address, so a grant without networks covers all of its local ones. */
function relayedProblem(
  { identity, grants }: HostAccess,
  { appId, address, via }: Readonly<Record<"appId" | "address" | "via", string>>,
): string | null {
  const prefix = `${identity.name}@`;
  const relayIp = via.startsWith(prefix) ? addressValue(ipOf(via.slice(prefix.length))) : null;
  if (!isOutboundOnly(identity) && (relayIp === null || relayIp !== addressValue(identity.ip)))
    return `needs the host's own relay at ${identity.ip}; set relay.mode to "on"`;
  const value = addressValue(socketPathOf(address) === null ? ipOf(address) : "127.0.0.1");
  if (value === null || NEVER_GRANTED.hasValue(value))
    return "is a link-local, metadata or reserved address";
  const isGranted = grants.some(
    ({ appSet, networks, networkSet }) =>
      appSet.has(appId) && (networks.length === 0 || networkSet.hasValue(value)),
  );
  return isGranted ? null : `is outside the networks that are granted for the app ${appId}`;
}

function addressProblem(
  access: HostAccess,
  target: { readonly appId: string; readonly ip: string },
  hostAt: (ip: string) => string | null,
): string | null {
  const { appId, ip } = target;
  const value = addressValue(ip);
  // An IPv4-mapped address would be a second spelling of another machine's address.
  if (value === null || (typeof value === "number" && ip.includes(":"))) {
    return "is not a plain IP address with a port";
  }
  if (NEVER_GRANTED.hasValue(value)) return "is a link-local, metadata or reserved address";
  const basis = addressBasis(access, target);
  if (basis === null && LOOPBACK.hasValue(value)) {
    return "is a loopback address, which the grant must list explicitly";
  }
  const ofApp = access.grants.filter(({ appSet }) => appSet.has(appId));
  if (basis === null) {
    const own = `the host's own address ${access.identity.ip}`;
    const granted = ofApp.flatMap(({ networks }) => (networks.length > 0 ? networks : own));
    const shown = [
      ...granted.slice(0, NETWORKS_SHOWN),
      ...(granted[NETWORKS_SHOWN] ? ["..."] : []),
    ];
    return `is outside the networks that are granted for the app ${appId} (${shown.join(", ")})`;
  }
  const other = ofApp.some(({ listedSet }) => listedSet.hasValue(value)) ? null : hostAt(ip);
  return other && `belongs to the host ${other}, so the grant must list this address explicitly`;
}

function isStrings(value: unknown): value is string[] {
  return Array.isArray(value) && value.every((item) => typeof item === "string");
}

const ONLY_RELAYED =
  "is not relayed, which an outbound-only host requires; use a local address, or add it to relay.local_networks";
const NETWORKS_SHOWN = 5;
/**
 * Addresses that no grant covers: unspecified, link-local, multicast and reserved ones (RFC 6890), NAT64's
 * spelling of IPv4 addresses, and the metadata services of AWS, Google, Alibaba, Azure and Oracle.
 */
export const NEVER_GRANTED = new NetworkSet([
  "0.0.0.0/8",
  "169.254.0.0/16",
  "224.0.0.0/4",
  "255.255.255.255",
  "::",
  "fe80::/10",
  "ff00::/8",
  "64:ff9b::/96",
  "fd00:ec2::/32",
  "fd20:ce::254",
  "100.100.100.200",
  "168.63.129.16",
  "192.0.0.192",
]);
