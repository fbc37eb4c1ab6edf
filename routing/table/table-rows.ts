/**
 * Converts between the replica's SQL rows and the typed rows that routing uses.
 *
 * Rows come from other replicas and may contain any value, so these functions never throw. A value
 * of the wrong type is treated as the column's default, and an invalid address excludes its service
 * from routing.
 */
import { SETTINGS_LENGTH_MAX } from "#model/settings/settings-schema.ts";
import { httpProtocolOf } from "#model/rows/http-protocols.ts";
import { addressText, ipv4Bytes, ipv6Bytes } from "#base/net/ip-address.ts";
import type { ImageRow, Place, RowChange } from "../types.ts";
import { REGION_APPS, ROOM, type Room } from "../regions/global-rows.ts";

type Row = NonNullable<RowChange["row"]>;

/** A worker host or edge. */
export interface NodeRow {
  readonly id: string;
  readonly actorId: string;
  readonly region: string;
  /** Either `worker` or `edge`. */
  readonly kind: string;
  readonly latitude: number | null;
  readonly longitude: number | null;
}

/** The routing columns of an `apps` row. An empty string means that the column is not set. */
export interface AppRow {
  readonly defaultService: string;
  /** The app's settings as unvalidated JSON. */
  readonly settings: string;
}

/** The app and service that a hostname routes to. */
interface HostnameRow {
  readonly appId: string;
  /** The service that receives the hostname's requests, or null if the row specifies none. */
  readonly service: string | null;
}

export interface MachineRow {
  readonly id: string;
  readonly appId: string;
  readonly nodeId: string;
  readonly region: string;
  readonly state: string;
}

/** A port on which a machine accepts traffic. */
export interface ServiceRow {
  readonly machineId: string;
  readonly name: string;
  readonly protocol: string;
  readonly address: string;
  readonly softLimit: number;
  readonly hardLimit: number;
}

/**
 * A health check result from a worker host. If `service` is empty, the check applies to the whole
 * machine.
 */
export interface CheckRow {
  readonly machineId: string;
  readonly service: string;
  readonly name: string;
  readonly status: string;
}

/** Reads a `nodes` row. */
export function readNode(row: Row): NodeRow {
  return {
    id: text(row.id),
    actorId: text(row.actor_id),
    region: text(row.region),
    kind: text(row.kind),
    latitude: real(row.latitude),
    longitude: real(row.longitude),
  };
}

/**
 * Reads a `hostnames` row. The `service` column has the form `app/service`, because a replica
 * without that column can move the hostname to another app. A service name that belongs to a
 * different app is then ignored.
 */
export function readHostname(row: Row): HostnameRow {
  const appId = text(row.app_id);
  const named = text(row.service);
  if (named.startsWith(`${appId}/`)) return { appId, service: named.slice(appId.length + 1) };
  return { appId, service: named === "" || named.includes("/") ? null : named };
}

/**
 * Reads an `apps` row. Oversized settings are truncated to one character over the limit, so that
 * validation still rejects them.
 */
export function readApp(row: Row): AppRow {
  const settings = text(row.settings).slice(0, SETTINGS_LENGTH_MAX + 1);
  return { defaultService: text(row.default_service), settings };
}

/** Reads a `machines` row. */
export function readMachine(row: Row): MachineRow {
  return {
    id: text(row.id),
    appId: text(row.app_id),
    nodeId: text(row.node_id),
    region: text(row.region),
    state: text(row.state),
  };
}

/** Reads a `services` row. */
export function readService(row: Row): ServiceRow {
  return {
    machineId: text(row.machine_id),
    name: text(row.name),
    protocol: text(row.protocol),
    address: text(row.address),
    softLimit: count(row.soft_limit),
    hardLimit: count(row.hard_limit),
  };
}

/** Reads a `checks` row. */
export function readCheck(row: Row): CheckRow {
  return {
    machineId: text(row.machine_id),
    service: text(row.service),
    name: text(row.name),
    status: text(row.status),
  };
}

/**
 * Reads an app's spare capacity in a region from a `patina_region_apps` row. Returns `ROOM.none`
 * for a deleted row.
 */
export function readRoom(row: Row | null): Room {
  return Math.min(count(Number(row?.room)), ROOM.some) as Room;
}

/** Converts a host back to a `nodes` row. */
export function writeNode(id: string, node: NodeRow): ImageRow {
  const { actorId: actor_id, region, kind, latitude, longitude } = node;
  return { id, actor_id, region, kind, latitude, longitude };
}

/**
 * Converts an app back to an `apps` row. Returns null if it has neither a default service nor
 * settings.
 */
export function writeApp(id: string, { defaultService, settings }: AppRow): ImageRow | null {
  if (settings !== "") return { id, default_service: defaultService || null, settings };
  return defaultService === "" ? null : { id, default_service: defaultService };
}

/** Converts a hostname back to a `hostnames` row. */
export function writeHostname(hostname: string, { appId, service }: HostnameRow): ImageRow {
  return { hostname, app_id: appId, service: service === null ? null : `${appId}/${service}` };
}

/** Converts a health check back to a `checks` row. */
export function writeCheck(machineId: string, { service, name, status }: CheckRow): ImageRow {
  return { machine_id: machineId, service, name, status };
}

/** Converts a machine back to a `machines` row. */
export function writeMachine(id: string, machine: MachineRow): ImageRow {
  const { appId: app_id, nodeId: node_id, region, state } = machine;
  return { id, app_id, node_id, region, state };
}

/** Converts a service back to a `services` row. */
export function writeService(machineId: string, service: ServiceRow): ImageRow {
  const { name, protocol, address, softLimit: soft_limit, hardLimit: hard_limit } = service;
  return { machine_id: machineId, name, protocol, address, soft_limit, hard_limit };
}

/**
 * Normalises a changed row to the columns that routing uses. Returns null if the row is deleted or
 * irrelevant to routing.
 */
export function imageOf({ table, key, row }: Pick<RowChange, "table" | "key" | "row">) {
  if (row === null) return null;
  const id = String(key[0]);
  switch (table) {
    case "nodes":
      return writeNode(id, readNode(row));
    case "apps":
      return writeApp(id, readApp(row));
    case "hostnames": {
      const hostname = readHostname(row);
      return hostname.appId === "" ? null : writeHostname(id.toLowerCase(), hostname);
    }
    case REGION_APPS: {
      const room = readRoom(row);
      return room === ROOM.none ? null : { app_id: id, region: String(key[1]), room };
    }
    case "machines":
      return writeMachine(id, readMachine(row));
    case "services":
      return writeService(id, { ...readService(row), name: String(key[1]) });
    case "checks":
      return writeCheck(id, { ...readCheck(row), service: String(key[1]), name: String(key[2]) });
    default:
      return null;
  }
}

/** Returns whether a machine in this state receives traffic. */
export function isRoutableState(state: string): boolean {
  return state === "started";
}

/** Returns whether a service with this protocol accepts HTTP requests. */
export function isHttp(protocol: string): boolean {
  return httpProtocolOf(protocol) !== undefined;
}

/**
 * Returns whether a health check with this status allows traffic. Unknown statuses count as
 * failing.
 */
export function isPassing(status: string): boolean {
  return status === "passing" || status === "warning";
}

/**
 * Parses `192.0.2.1:80` or `[2001:db8::1]:80` into a canonical IP address (see
 * `base/net/ip-address.ts`) and a port. Returns null for anything else. Hostnames are rejected, because
 * resolving one would make a request wait for DNS.
 */
export function parseAddress(address: string): Place | null {
  const match = /^(?:\[([0-9a-fA-F:.]+)\]|([0-9.]+)):(\d{1,5})$/.exec(address);
  const port = Number(match?.[3]);
  if (!match || !(port >= 1 && port <= 65_535)) return null;
  const [, v6, v4 = ""] = match;
  // Fast path for the most common form, since addresses are parsed repeatedly as apps change.
  if (PLAIN_IPV4.test(v4)) return { host: v4, port };
  const bytes = v6 === undefined ? ipv4Bytes(v4.replaceAll(OCTAL, decimalOf)) : ipv6Bytes(v6);
  return bytes === null ? null : { host: addressText(bytes), port };
}

/**
 * Converts an octal IPv4 component to decimal. The system treats a leading zero as octal, so
 * `010.0.0.1` is 8.0.0.1.
 */
function decimalOf(octal: string): string {
  return String(Number.parseInt(octal, 8));
}

/** Matches an IPv4 address that is already canonical. */
const PLAIN_IPV4 = /^(?:(?:25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)(?:\.(?!$)|$)){4}$/;
const OCTAL = /\b0[0-7]+\b/g;

function text(value: unknown): string {
  return typeof value === "string" ? value : "";
}

function real(value: unknown): number | null {
  if (typeof value === "bigint") return Number(value);
  return typeof value === "number" && Number.isFinite(value) ? value : null;
}

function count(value: unknown): number {
  const number = typeof value === "bigint" ? Number(value) : value;
  return typeof number === "number" && number > 0 && Number.isFinite(number)
    ? Math.floor(number)
    : 0;
}
