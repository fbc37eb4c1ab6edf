/**
 * Generates routing table rows for a synthetic region: hosts, apps with five machines each, and for
 * each machine a service with an IPv6 address and a check. IDs have realistic lengths.
 */
import type { ChangeStreamEvent } from "#replica/types.ts";
import type { RowChange } from "#routing/types.ts";

export const MACHINES_PER_APP = 5;

/** Returns the hostname of an app. */
export function hostnameOf(app: number): string {
  return `${appId(app)}.example.test`;
}

/** Returns the rows of the worker hosts. */
export function hostRows(): RowChange[] {
  return Array.from({ length: HOSTS }, (_, host) => {
    const id = hostId(host);
    const region = regionOf(host);
    return rowOf("nodes", [id], { id, actor_id: `actor-${id}`, region, kind: "worker" });
  });
}

/** Returns the rows of an app and its hostname. */
export function appRows(app: number): RowChange[] {
  const id = appId(app);
  const hostname = hostnameOf(app);
  return [rowOf("apps", [id], { id }), rowOf("hostnames", [hostname], { hostname, app_id: id })];
}

/**
 * Returns a machine's row, its service's and its check's. All three change with each `version`, and
 * the check fails in odd versions.
 */
export function machineRows(machine: number, version = 0): [RowChange, RowChange, RowChange] {
  const id = idOf(machine, 14);
  const host = (machine * 7 + version) % HOSTS;
  const app_id = appId(Math.floor(machine / MACHINES_PER_APP));
  const group = (shift: number): string => ((hash(machine) >>> shift) & 0xffff).toString(16);
  const address = `[fdaa:0:${group(0)}:a7b:${group(8)}:${group(16)}:${group(4)}:2]`;
  const port = 8_000 + (version % 2);
  return [
    rowOf("machines", [id], {
      id,
      app_id,
      node_id: hostId(host),
      region: regionOf(host),
      state: "started",
    }),
    rowOf("services", [id, "web"], {
      machine_id: id,
      name: "web",
      protocol: "http",
      address: `${address}:${port}`,
      soft_limit: 20n,
      hard_limit: 25n,
    }),
    rowOf("checks", [id, "web", "http"], {
      machine_id: id,
      service: "web",
      name: "http",
      status: version % 2 === 0 ? "passing" : "critical",
    }),
  ];
}

/** Yields all rows of a region with this many machines, as change stream events. */
export function* regionEvents(machines: number): Generator<ChangeStreamEvent> {
  yield eventOf(hostRows());
  for (let from = 0; from < machines; from += MACHINES_PER_EVENT) {
    const rows: RowChange[] = [];
    for (let machine = from; machine < Math.min(machines, from + MACHINES_PER_EVENT); machine++) {
      if (machine % MACHINES_PER_APP === 0) rows.push(...appRows(machine / MACHINES_PER_APP));
      rows.push(...machineRows(machine));
    }
    yield eventOf(rows);
  }
}

/** Wraps rows in a change stream event. */
export function eventOf(rows: readonly RowChange[]): ChangeStreamEvent {
  return { kind: "rows", rows, watermark: { databaseId: "bench", dbVersion: 1 } };
}

function rowOf(table: string, key: string[], row: NonNullable<RowChange["row"]>): RowChange {
  return { table, key, row, actorId: ACTOR, version: 1 };
}

export function appId(app: number): string {
  return `shop-${idOf(app, 8)}`;
}

function hostId(host: number): string {
  return `worker-${idOf(host, 6)}`;
}

function regionOf(host: number): string {
  return REGIONS[host % REGIONS.length] as string;
}

/** Returns a hexadecimal ID that is unique to the number. */
export function idOf(number: number, digits: number): string {
  const text = number.toString(16).padStart(6, "0") + hash(number).toString(16).padStart(8, "0");
  return text.slice(-digits);
}

/** Returns a 32-bit hash that is unique to the number. */
export function hash(number: number): number {
  return Math.imul(number + 1, 0x9e37_79b1) >>> 0;
}

const HOSTS = 2_000;
const REGIONS = ["ams", "fra", "iad", "gru", "nrt", "syd"];
const MACHINES_PER_EVENT = 300;
const ACTOR = "00112233-4455-6677-8899-aabbccddeeff";
