/**
 * Reads the addresses of hosts and their machines, and writes displacements. In the global cluster, a host's
 * only machine is its gateway, which counts as being at the host's gossip address.
 */
import { joinHostPort } from "#base/net/host-port.ts";
import { serialQueue } from "#base/serial-task.ts";
import { displacementsColumn, parseDisplacements } from "#model/rows/displacements.ts";
import type { Displacement, Displacements } from "#model/rows/displacements.ts";
import { grantKeyOf, grantRowId, type GrantKey } from "#model/rows/grants.ts";
import { parseObject } from "#model/settings/setting-values.ts";
import type { SqlValue } from "#replica/types.ts";
import { globalNodeOf } from "#routing/regions/global-rows.ts";
import { parseAddress } from "#routing/table/table-rows.ts";
import { readIdentity } from "../enrollment/host-identity.ts";
import { WITH_MACHINES } from "../expiry/host-writes.ts";
import { readGrantRow, writeGrantRow, type GrantReplica } from "../grants/grant-rows.ts";
import type { Arrival } from "./arrival.ts";

export interface PlacedService {
  readonly host: string;
  readonly appId: string;
  readonly ip: string;
  /** `IP:PORT` in canonical form. */
  readonly address: string;
  readonly isStarted: boolean;
  /** Unix time of the last change to the service or its machine, by the clock of its host. */
  readonly updatedAtMs: number;
}

export class AddressStore {
  readonly #replica: GrantReplica;
  readonly #isGlobal: boolean;
  readonly #enqueue = serialQueue();

  constructor(replica: GrantReplica, { isGlobal }: { readonly isGlobal: boolean }) {
    this.#replica = replica;
    this.#isGlobal = isGlobal;
  }

  async servicesOf(hosts: readonly string[]): Promise<PlacedService[]> {
    const { store } = this.#replica;
    if (hosts.length === 0) return [];
    if (this.#isGlobal) return placed(await store.select(GATEWAYS_OF, [JSON.stringify(hosts)]));
    const pages: PlacedService[][] = [];
    for (const host of new Set(hosts)) {
      for (let after: SqlValue | undefined = 0n; after !== undefined;) {
        const rows: SqlValue[][] = await store.select(SERVICES_OF, [host, after]);
        pages.push(placed(rows));
        after = rows.length < PAGE_ROWS ? undefined : rows.at(-1)?.at(-1);
      }
    }
    return pages.flat();
  }

  /** Returns those of `hosts` that own a machine. */
  async withMachines(hosts: readonly string[]): Promise<string[]> {
    if (hosts.length === 0) return [];
    const rows = await this.#replica.store.select(WITH_MACHINES, [JSON.stringify(hosts)]);
    return rows.map(([host]) => String(host));
  }

  /** Returns the services that some hosts have at any of these canonical IP addresses. */
  async servicesAt(ips: ReadonlySet<string>, hosts: readonly string[]): Promise<PlacedService[]> {
    if (ips.size === 0) return [];
    if (hosts.length <= LOOKUPS_MAX)
      return (await this.servicesOf(hosts)).filter(({ ip }) => ips.has(ip));
    const names = new Set(hosts);
    return (await this.#scan(ips)).filter(({ host }) => names.has(host));
  }

  /** Returns the hosts that have a machine at an IP address. Scans all services. */
  async hostsWithMachinesAt(ip: string): Promise<string[]> {
    return [...new Set((await this.#scan(new Set([ip]))).map(({ host }) => host))];
  }

  /** Returns a member's gossip IP address or a restricted host's certified one, or "" without a row. */
  async ipOf(host: string): Promise<string> {
    const address = String((await this.#replica.store.select(ADDRESS_OF, [host]))[0]?.[0] ?? "");
    return parseAddress(address)?.host ?? address;
  }

  /** Returns the restricted hosts whose certified IP address is `ip`. */
  async restrictedHostsAt(ip: string): Promise<string[]> {
    return (await this.#replica.store.select(RESTRICTED_AT, [ip])).map(([id]) => String(id));
  }

  /** Returns whether a host's identity is in the cluster. The host publishes it before any machine. */
  async hasStarted({ name, id }: Pick<Arrival, "name" | "id">): Promise<boolean> {
    if (id === undefined) return false;
    const rows = await this.#replica.store.select(REGISTRATIONS_OF, [name]);
    return rows.some(
      ([column]) => readIdentity(String(parseObject(String(column))?.["identity"]))?.id === id,
    );
  }

  /** Returns the displacements of all hosts. */
  async readAll(): Promise<Map<string, Displacements>> {
    const prefix = grantRowId(this.#keyOf(""));
    // `0` is the character after the slash.
    const rows = await this.#replica.store.select(ROWS, [prefix, `${prefix.slice(0, -1)}0`]);
    const skipped = this.#keyOf("").name.length;
    return new Map(
      rows.map(([id, column]) => [
        grantKeyOf(String(id))?.name.slice(skipped) ?? "",
        parseDisplacements(String(column ?? "")),
      ]),
    );
  }

  /** Changes a host's stored displacements. Returns whether that changed the row. */
  edit(host: string, change: (all: Map<string, Displacement>) => void): Promise<boolean> {
    const key = this.#keyOf(host);
    return this.#enqueue(async () => {
      const before = await readGrantRow(this.#replica, key);
      const all = parseDisplacements(before ?? "");
      change(all);
      const after = displacementsColumn(all);
      return after !== before && (await writeGrantRow(this.#replica, key, after)) !== null;
    });
  }

  /** Deletes a host's machines that last changed before a Unix time, and returns their number. */
  async deleteMachines(host: string, beforeMs = Number.MAX_SAFE_INTEGER): Promise<number> {
    const replica = this.#replica;
    const rows = await replica.store.select(MACHINES_OF, [host, beforeMs]);
    for (const [id] of rows) {
      const write = { host, id: String(id), machine: null, mayInsert: false, mayUpdate: false };
      const { commit } = await replica.store.putHostedMachine(write, replica.stamp());
      if (commit !== null) replica.committed(commit);
    }
    return rows.length;
  }

  /** Returns all services at these IP addresses, which no index covers. */
  async #scan(ips: ReadonlySet<string>): Promise<PlacedService[]> {
    const { store } = this.#replica;
    const keys = JSON.stringify([...ips].map(spellingKeyOf));
    const pages: PlacedService[][] = [];
    for (let after: SqlValue = 0n; ;) {
      const last: SqlValue = (await store.select(PAGE_END, [after]))[0]?.[0] ?? null;
      if (last === null) return pages.flat();
      const candidates = placed(await store.select(SERVICES_AT, [after, last, keys]));
      pages.push(candidates.filter(({ ip }) => ips.has(ip)));
      after = last;
    }
  }

  /** The row has the name under which the routing table knows the host. */
  #keyOf(host: string): GrantKey {
    return { kind: "displaced", name: this.#isGlobal ? globalNodeOf(host) : host };
  }
}

function placed(rows: readonly (readonly SqlValue[])[]): PlacedService[] {
  return rows.flatMap(([host, appId, address, state, updatedAtMs]) => {
    const place = parseAddress(String(address));
    if (place === null) return [];
    return {
      host: String(host),
      appId: String(appId),
      ip: place.host,
      address: joinHostPort(place.host, place.port),
      isStarted: state === "started",
      updatedAtMs: Number(updatedAtMs),
    };
  });
}

/** Returns the value of `SPELLING_KEY` for a canonical IP address. */
function spellingKeyOf(ip: string): string {
  return (ip.includes(":") ? `[${ip}]` : ip).replaceAll(/[0:]/g, "");
}

/** Rows that one query examines. The store thread does nothing else during a query. */
export const PAGE_ROWS = 4_000;
/** Number of hosts beyond which a scan is used. Reading a service by its host costs ten times as much. */
export const LOOKUPS_MAX = 100;
const COLUMNS = "m.node_id, m.app_id, s.address, m.state, max(m.updated_at, s.updated_at)";
/** Returns at least one row for each machine of the page, so a short result is the last one. */
const SERVICES_OF = `SELECT ${COLUMNS}, m.position FROM
  (SELECT rowid AS position, * FROM patina_machines WHERE node_id = ? AND rowid > ?
    ORDER BY rowid LIMIT ${PAGE_ROWS}) m
  LEFT JOIN patina_services s ON s.machine_id = m.id ORDER BY m.position`;
const PAGE_END = `SELECT max(rowid) FROM
  (SELECT rowid FROM patina_services WHERE rowid > ? ORDER BY rowid LIMIT ${PAGE_ROWS})`;
/** A service's IP address in lowercase and without zeros or colons, in which spellings of IPv6 differ. */
const SPELLING_KEY = "replace(replace(lower(rtrim(s.address, '0123456789')), '0', ''), ':', '')";
/** Spellings that have another key: IPv4 in IPv6, in decimal or hexadecimal, and IPv4 in octal. */
const IS_UNUSUAL = `iif(s.address GLOB '[[]*', instr(s.address, '.') OR s.address LIKE '%:ffff:%',
  '.' || s.address GLOB '*.0[0-9]*')`;
const SERVICES_AT = `SELECT ${COLUMNS} FROM patina_services s
  CROSS JOIN patina_machines m ON m.id = s.machine_id WHERE s.rowid > ? AND s.rowid <= ?
  AND (${SPELLING_KEY} IN (SELECT value FROM json_each(?)) OR ${IS_UNUSUAL})`;
const GATEWAYS_OF = `SELECT n.id, '', n.address, 'started', 0 FROM patina_gateways g
  JOIN patina_nodes n ON n.id = g.node_id WHERE g.node_id IN (SELECT value FROM json_each(?))`;
const ADDRESS_OF = "SELECT address FROM patina_nodes WHERE id = ?";
const RESTRICTED_AT = "SELECT id FROM patina_nodes WHERE kind = 'restricted' AND address = ?";
const REGISTRATIONS_OF = "SELECT address FROM patina_nodes WHERE id GLOB 'actor/*/' || ?";
const MACHINES_OF = "SELECT id FROM patina_machines WHERE node_id = ? AND updated_at < ?";
const ROWS = "SELECT id, settings FROM patina_apps WHERE id > ? AND id < ?";
