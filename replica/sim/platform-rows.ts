/**
 * Maps the simulation's random writes to rows of the platform's tables. A row's key selects the
 * platform row. Its columns `c0` to `c2`, each absent or one of `v0` to `v2`, select the values.
 * The first three keys are a hostname, a machine and its service, so even a run with few keys
 * affects routing.
 *
 * Rows have the columns that routing reads, in the order in which a `RoutingTable` returns them.
 */
import type { RowChange, SqlValue } from "../types.ts";

/** A row of one of the platform's tables. `row` is null if it is deleted. */
export type PlatformRow = Pick<RowChange, "table" | "key" | "row">;

/** A row of the model. `columns` is null if it is deleted. */
export interface WrittenRow {
  readonly pk: Uint8Array;
  readonly columns: Readonly<Record<string, SqlValue>> | null;
}

/**
 * Returns the platform row that a model row maps to, or null for a row written by a scripted
 * scenario.
 */
export function platformRowOf({ pk, columns }: WrittenRow): PlatformRow | null {
  const [, type, number = 0] = pk;
  // Random writes have one-byte keys, and scripted scenarios have two-byte keys.
  if (type !== ONE_BYTE) return null;
  const kind = KINDS[number % KINDS.length] as Kind;
  const { table, key, row } = kind(Math.floor(number / KINDS.length), (column, values) => {
    const value = columns?.[column];
    return values[typeof value === "string" ? Number(value.slice(1)) + 1 : 0] as string;
  });
  return { table, key, row: columns === null ? null : row };
}

/** All hostnames that can occur. */
export const HOSTNAMES: readonly string[] = Array.from({ length: 10 }, (_, at) => hostnameOf(at));

/**
 * Selects a value by a column's content: the first value if the column is absent, otherwise the one
 * for its number.
 */
type Choose = (column: string, values: readonly [string, string, string, string]) => string;
/** Builds one kind of row for a group of keys. */
type Kind = (group: number, choose: Choose) => PlatformRow;

const hostname: Kind = (group, choose) => {
  const name = hostnameOf(group);
  const app_id = choose("c0", appsOf(group));
  const service = choose("c1", ["", "", "web", "admin"]);
  const row = { hostname: name, app_id, service: service === "" ? null : `${app_id}/${service}` };
  return { table: "hostnames", key: [name], row };
};

const machine =
  (at: 0 | 1): Kind =>
  (group, choose) => {
    const id = machineOf(group, at);
    const row = {
      id,
      app_id: choose("c0", appsOf(group)),
      node_id: choose("c1", [`n${group}`, "n0", "", "n1"]),
      region: choose("c1", ["", "", "gru", ""]),
      state: choose("c2", ["started", "started", "stopped", "started"]),
    };
    return { table: "machines", key: [id], row };
  };

const service =
  (at: 0 | 1, name: string): Kind =>
  (group, choose) => {
    const machine_id = machineOf(group, at);
    const row = {
      machine_id,
      name,
      protocol: choose("c0", ["http", "http", "https", "tcp"]),
      address: choose("c1", ["192.0.2.1:80", "192.0.2.2:80", "[2001:db8::1]:80", "no address"]),
      soft_limit: Number(choose("c2", ["0", "1", "2", "3"])),
      hard_limit: Number(choose("c2", ["0", "4", "0", "6"])),
    };
    return { table: "services", key: [machine_id, name], row };
  };

const check =
  (at: 0 | 1, of: string): Kind =>
  (group, choose) => {
    const machine_id = machineOf(group, at);
    const status = choose("c0", ["passing", "critical", "warning", "unknown"]);
    const row = { machine_id, service: of, name: "up", status };
    return { table: "checks", key: [machine_id, of, "up"], row };
  };

const app: Kind = (group, choose) => {
  const id = `a${group}`;
  const row = { id, default_service: choose("c0", ["web", "web", "admin", "none"]) };
  return { table: "apps", key: [id], row };
};

const node: Kind = (group, choose) => {
  const id = `n${group}`;
  const region = choose("c0", ["fra", "ams", "gru", ""]);
  const row = { id, actor_id: `actor-${id}`, region, kind: "worker" };
  return { table: "nodes", key: [id], row: { ...row, latitude: null, longitude: null } };
};

function hostnameOf(group: number): string {
  return `h${group}.test`;
}

function machineOf(group: number, at: 0 | 1): string {
  return `m${group * 2 + at}`;
}

/**
 * Returns a group's apps. There are few, so that machines share apps, but several, so that an
 * update to one app cannot hide an error in another.
 */
function appsOf(group: number): [string, string, string, string] {
  const own = `a${group % 3}`;
  return [own, own, "a0", "a1"];
}

const KINDS: readonly Kind[] = [
  hostname,
  machine(0),
  service(0, "web"),
  machine(1),
  service(1, "web"),
  node,
  check(0, ""),
  service(1, "admin"),
  app,
  check(1, "web"),
];
/** Type byte of a one-byte integer in a packed key. */
const ONE_BYTE = 9;
