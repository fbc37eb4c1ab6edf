/**
 * Generates the changesets of a synthetic cluster with 20 regions.
 *
 * Each worker host is an actor, and each object is written in its own version, as the HTTP API
 * does. Each machine has one service and
 * one check, and an app's machines are spread over a few regions.
 */
import { packKey } from "#replica/core/wire/packed-key.ts";
import type { ActorId, ColumnChange, FullChangeset, SqlValue } from "#replica/types.ts";
import { hash, idOf } from "../table/rows.ts";

export interface PlatformSize {
  /** Total number of machines in all regions. */
  readonly machines: number;
  readonly machinesPerApp: number;
  /** Maximum number of regions per app. */
  readonly regionsPerApp: number;
}

/** A row as it is first written, with its values by column. */
export interface Row {
  readonly table: string;
  readonly key: readonly SqlValue[];
  readonly values: Readonly<Record<string, SqlValue>>;
}

const REGIONS: readonly string[] =
  "ams arn bom cdg dfw ewr fra gru iad jnb lax lhr nrt ord sea sin sjc syd waw yyz".split(" ");

/** Reads the platform size from a benchmark's flags. */
export function platformSizeOf(flags: ReadonlyMap<string, string>): PlatformSize {
  return {
    machines: Number(flags.get("machines") ?? 1_000_000),
    machinesPerApp: Number(flags.get("machines-per-app") ?? 5),
    regionsPerApp: Number(flags.get("regions-per-app") ?? 2),
  };
}

export class Platform {
  readonly machines: number;
  readonly apps: number;
  readonly #size: PlatformSize;
  readonly #versions = new Map<ActorId, number>();

  constructor(size: PlatformSize) {
    this.#size = size;
    this.machines = size.machines;
    this.apps = Math.ceil(size.machines / size.machinesPerApp);
  }

  appOf(machine: number): number {
    return Math.floor(machine / this.#size.machinesPerApp);
  }

  regionOf(machine: number): number {
    const slot = (machine % this.#size.machinesPerApp) % this.#size.regionsPerApp;
    return (this.appOf(machine) + slot * REGION_STEP) % REGIONS.length;
  }

  /** Returns an app's machines. */
  machinesOf(app: number): readonly number[] {
    const { machinesPerApp } = this.#size;
    const first = app * machinesPerApp;
    const count = Math.min(machinesPerApp, this.machines - first);
    return Array.from({ length: count }, (_, at) => first + at);
  }

  /** Yields all changesets of the cluster. */
  *changesets(): Generator<FullChangeset> {
    for (let host = 0; host < HOSTS; host += 1) yield this.#insert(host, [hostRow(host)]);
    for (let app = 0; app < this.apps; app += 1) {
      const machines = this.machinesOf(app);
      const writer = this.regionOf(machines[0] as number);
      const owner = hostId(writer);
      yield this.#insert(writer, [appRow(app, owner)]);
      yield this.#insert(writer, [hostnameRow(app, owner)]);
      for (const machine of machines) yield this.published(machine);
    }
  }

  /** Returns the changeset that publishes a machine with its service and check. */
  published(machine: number): FullChangeset {
    const region = this.regionOf(machine);
    const host = region + REGIONS.length * (hash(machine) % (HOSTS / REGIONS.length));
    return this.#insert(host, machineRows(machine, { app: this.appOf(machine), host, region }));
  }

  #insert(writer: number, rows: readonly Row[]): FullChangeset {
    const actorId = actorOf(writer);
    const version = (this.#versions.get(actorId) ?? 0) + 1;
    this.#versions.set(actorId, version);
    return insertOf(actorId, version, rows);
  }
}

/** Returns the changeset of a transaction that inserts rows. */
export function insertOf(actorId: ActorId, version: number, rows: readonly Row[]): FullChangeset {
  const changes = changesOf(rows);
  const lastSeq = changes.length - 1;
  const seqs = { start: 0, end: lastSeq };
  return { kind: "full", actorId, version, changes, seqs, lastSeq, ts: TS };
}

function changesOf(rows: readonly Row[]): ColumnChange[] {
  const changes: ColumnChange[] = [];
  for (const { table, key, values } of rows) {
    const pk = packKey(key);
    for (const [cid, val] of Object.entries(values)) {
      changes.push({ table, pk, cid, val, colVersion: 1, seq: changes.length, cl: 1 });
    }
  }
  return changes;
}

function hostRow(host: number): Row {
  const region = REGIONS[host % REGIONS.length] as string;
  return nodeRow(hostId(host), { kind: "worker", actor_id: actorOf(host), region });
}

function nodeRow(id: string, values: Row["values"]): Row {
  const rest = { latitude: null, longitude: null, address: "198.51.100.1:8787" };
  return {
    table: "nodes",
    key: [id],
    values: { ...values, ...rest, published_rows: null, updated_at: STAMP },
  };
}

function appRow(app: number, owner: string): Row {
  const values = {
    name: "",
    default_service: null,
    settings: null,
    node_id: owner,
    updated_at: STAMP,
  };
  return { table: "apps", key: [appId(app)], values };
}

function hostnameRow(app: number, owner: string): Row {
  const values = { app_id: appId(app), service: null, node_id: owner, updated_at: STAMP };
  return { table: "hostnames", key: [`${appId(app)}.example.test`], values };
}

function machineRows(
  machine: number,
  of: { readonly app: number; readonly host: number; readonly region: number },
): Row[] {
  const { app, host, region } = of;
  const id = machineId(machine);
  const group = (shift: number): string => ((hash(machine) >>> shift) & 0xffff).toString(16);
  const address = `[fdaa:0:${group(0)}:a7b:${group(8)}:${group(16)}:${group(4)}:2]:8080`;
  const owner = { node_id: hostId(host) };
  const own = { region: REGIONS[region] as string, state: "started", updated_at: STAMP };
  const limits = { soft_limit: 20n, hard_limit: 25n, updated_at: STAMP };
  return [
    { table: "machines", key: [id], values: { app_id: appId(app), ...owner, ...own } },
    {
      table: "services",
      key: [id, "web"],
      values: { ...owner, address, protocol: "http", ...limits },
    },
    {
      table: "checks",
      key: [id, "web", "http"],
      values: { ...owner, status: "passing", updated_at: STAMP },
    },
  ];
}

export function appId(app: number): string {
  return `shop-${idOf(app, 8)}`;
}

function hostId(host: number): string {
  return `worker-${REGIONS[host % REGIONS.length]}-${Math.floor(host / REGIONS.length)}`;
}

function machineId(machine: number): string {
  return idOf(machine, 14);
}

export function actorOf(writer: number): ActorId {
  return `00112233-4455-6677-8899-${writer.toString(16).padStart(12, "0")}`;
}

/** Total number of worker hosts, spread evenly over the regions. */
const HOSTS = 2_000;
/** Distance between an app's regions in `REGIONS`. */
const REGION_STEP = 7;
/** An arbitrary time (2025-06-15), in Unix milliseconds and in NTP64. */
const STAMP = 1_750_000_000_000n;
const TS = 0x684ee18000000000n;
