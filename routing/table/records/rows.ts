/**
 * Stores all routing rows in shared memory, together with the indexes that are used to build
 * candidates and the list of apps that need a rebuild.
 *
 * ```
 * hostname -> route    app -> machines, service, regions     node -> machines
 * machine -> services, checks                                actor -> node
 * ```
 *
 * A change stream reset, after which the stream resends all rows, works like mark and
 * sweep. Each resent row is tagged and takes effect immediately, and `removeIfStale` removes the rows that
 * were not resent. Rows that still exist are therefore never missing during a reset. Rows from the
 * other stream are not affected.
 */
import { GATEWAY_PROTOCOL, HTTP_PROTOCOLS } from "#model/rows/http-protocols.ts";
import type { RowChange, StreamNumber, TableRow } from "../../types.ts";
import { rankOfService, SITE_PATH_SERVICE } from "../../pick/service-choice.ts";
import type { DenySet } from "../../quarantine/deny-set.ts";
import { REGION_APPS } from "../../regions/global-rows.ts";
import {
  readApp,
  readCheck,
  readHostname,
  readMachine,
  readNode,
  readRoom,
  readService,
  writeApp,
  writeCheck,
  writeHostname,
  writeMachine,
  writeNode,
  writeService,
  type MachineRow,
  type ServiceRow,
} from "../table-rows.ts";
import type { WorkerHosts } from "../generation-hold.ts";
import { portAt } from "../memory/addresses.ts";
import { AppRegions } from "./app-regions.ts";
import { Apps } from "./apps.ts";
import { Checks } from "./checks.ts";
import { CoveredRows } from "./covered-rows.ts";
import { Hostnames } from "./hostnames.ts";
import {
  appOfRoute,
  CHECK,
  COVERED,
  HOSTNAME,
  MACHINE,
  MARK,
  NODE,
  OF_SECOND,
  ROUTE,
  SERVICE,
  TAG,
} from "../memory/layout.ts";
import { MachineChanges } from "../candidates/machine-changes.ts";
import { Machines } from "./machines.ts";
import { Names } from "../memory/names.ts";
import { Nodes, type NodeParts } from "./nodes.ts";
import { Services, type ServiceParts } from "./services.ts";
import { Streams } from "../streams.ts";
import type { TableMemory } from "../memory/table-memory.ts";

export type RowKey = Pick<RowChange, "table" | "key">;

export interface TableSize {
  readonly machines: number;
  readonly hostnames: number;
}

/** Dependencies of `Rows`: the table memory, the slot allocators and the deny set. */
interface RowParts {
  readonly memory: TableMemory;
  readonly cells: ServiceParts["cells"];
  readonly hosts: NodeParts["hosts"];
  /** Hostnames that receive no traffic regardless of their rows. */
  readonly denied: Pick<DenySet, "hasHostname">;
  /** The region of this edge. A table that is only read needs none. */
  readonly region?: string;
  /** See `RoutingTableOptions`. */
  readonly onHostnameLeft?: ((hostname: string) => void) | undefined;
}

/** Stores routing rows by key and marks the apps that each change affects. */
export class Rows {
  readonly changes = new MachineChanges();
  readonly names: Names;
  readonly streams: Streams;
  /**
   * Rows from the global change stream whose key the regional stream also has. They are stored
   * separately and do not affect routing.
   */
  readonly covered: CoveredRows;
  readonly apps: Apps;
  readonly regions: AppRegions;
  readonly hostnames: Hostnames;
  readonly nodes: Nodes;
  readonly services: Services;
  readonly checks: Checks;
  readonly machines: Machines;
  /** String pool offset of `started`, the only state in which a machine receives traffic. */
  readonly started: number;
  readonly #memory: TableMemory;
  /** String pool offsets of the protocols that accept HTTP requests. */
  readonly #http: readonly number[];
  readonly #passing: number;
  readonly #warning: number;
  readonly #onHostnameLeft: RowParts["onHostnameLeft"];

  constructor({ memory, cells, hosts, denied, region = "", onHostnameLeft }: RowParts) {
    this.#onHostnameLeft = onHostnameLeft;
    this.#memory = memory;
    const { changes } = this;
    const names = (this.names = new Names(memory));
    this.streams = new Streams(memory, names);
    this.covered = new CoveredRows(memory, names, (key) => this.row(key));
    const apps = (this.apps = new Apps(memory, names, region));
    this.regions = new AppRegions(memory, names, apps);
    this.hostnames = new Hostnames(memory, apps, denied);
    const nodes = (this.nodes = new Nodes({ memory, names, hosts }));
    const services = (this.services = new Services({ memory, names, changes, cells }));
    const checks = (this.checks = new Checks(memory, names));
    this.machines = new Machines({
      memory,
      names,
      changes,
      apps,
      nodes,
      services,
      checks,
    });
    // These strings stay in the string pool permanently, so that rows can be checked by comparing
    // offsets.
    this.started = names.internNonzero("started");
    this.#http = [...HTTP_PROTOCOLS.keys(), GATEWAY_PROTOCOL].map((one) => names.intern(one));
    this.#passing = names.intern("passing");
    this.#warning = names.intern("warning");
    // Add these strings to the pool in advance, so that taking a machine out of service needs no
    // allocation.
    names.internNonzero("stopped");
    names.intern("critical");
  }

  /**
   * Applies a row change, regardless of which stream supplied the row before. Tables that routing
   * does not use are ignored. Returns the affected machine's record, or 0 if the change affects no
   * known machine.
   */
  apply({ table, key, row }: RowChange, stream: StreamNumber): number {
    const id = String(key[0]);
    const tag = this.streams.tag(stream);
    switch (table) {
      case "nodes":
        if (this.nodes.set(id, row && readNode(row), tag)) this.touchHost(id);
        return 0;
      case "apps":
        this.apps.set(id, row && readApp(row), tag);
        return 0;
      case "hostnames": {
        const { appId, service } = row === null ? NO_GOAL : readHostname(row);
        const hostname = id.toLowerCase();
        const change = this.hostnames.set(hostname, { appId, service: service ?? "" }, tag);
        // A change stream delivers only a row's last state, so a rewritten row may have been deleted in between.
        const mayHaveLeft = change === "rewritten" && !this.streams.isResetting(stream);
        if (change === "removed" || change === "moved" || mayHaveLeft)
          this.#onHostnameLeft?.(hostname);
        return 0;
      }
      case REGION_APPS:
        this.regions.set(id, [String(key[1]), readRoom(row), tag]);
        return 0;
      case "machines":
        return this.machines.set(id, row && readMachine(row), tag);
      case "services":
        return this.machines.setService(id, String(key[1]), row && readService(row), tag);
      case "checks": {
        const [service, name] = [String(key[1]), String(key[2])];
        const status = row === null ? null : readCheck(row).status;
        return this.machines.setCheck(id, { service, name, status }, tag);
      }
      default:
        return 0;
    }
  }

  /**
   * Gives all rows of an interrupted reset the same tag, because the next reset resends every row. It yields
   * after each record, and the other change stream may be applied in between.
   */
  *retag(stream: StreamNumber): Generator<void> {
    const { words } = this.#memory;
    const stale = this.streams.staleTag(stream);
    yield* this.regions.retag(stale);
    for (const links of this.#links()) {
      for (const link of links)
        if (((words[link] as number) & TAG) === stale) Atomics.xor(words, link, MARK);
      yield;
    }
  }

  /** Applies a deletion if the stream's reset has not resent the row. Returns whether a row in use was removed. */
  removeIfStale(change: RowChange, stream: StreamNumber): boolean {
    const { streams, covered } = this;
    const stale = streams.staleTag(stream);
    const shadowed = covered.find(change);
    if (shadowed !== 0 && covered.tagOf(shadowed) === stale) covered.remove(shadowed);
    if (this.tagOf(change) !== stale) return false;
    if (change.table === "nodes") this.touchHost(String(change.key[0]));
    // Removing a region may allocate a new list, which must succeed even if the table is full.
    this.#memory.withReserve(() => this.apply(change, stream));
    return true;
  }

  /**
   * Returns the tag that records which change stream delivered a row, or null if the row does not
   * exist.
   */
  tagOf({ table, key }: Pick<RowChange, "table" | "key">): number | null {
    if (table === REGION_APPS)
      return this.regions.find(String(key[0]), String(key[1]))?.[2] ?? null;
    const link = this.#linkOf(table, key.map(String));
    return link === 0 ? null : (this.#memory.words[link] as number) & TAG;
  }

  /** Returns the change stream that a row came from, or null if the row does not exist. */
  streamOf(change: Pick<RowChange, "table" | "key">): StreamNumber | null {
    const tag = this.tagOf(change);
    if (tag === null) return null;
    return (tag & OF_SECOND) === 0 ? 0 : 1;
  }

  /**
   * Re-enables a hostname or machine that was stopped early for a change that turned out to remove
   * nothing.
   */
  revive({ table, key }: Pick<RowChange, "table" | "key">): void {
    const id = String(key[0]);
    if (table === "hostnames") this.hostnames.deniedChanged(id.toLowerCase());
    else this.machines.touch(this.machines.find(id));
  }

  /** Marks the machines on a host for rebuilding. */
  touchHost(nodeId: string): void {
    const node = this.nodes.find(nodeId);
    if (node === 0) return;
    this.nodes.placed(node);
    this.#touchMachinesOf(node);
  }

  /**
   * Marks every machine that has a service on one of these ports for rebuilding. Scans all
   * services.
   */
  touchPorts(ports: ReadonlySet<number>): void {
    const { services } = this;
    for (const machine of this.machines.all()) {
      for (let service = services.first(machine); service !== 0; service = services.next(service)) {
        if (ports.has(portAt(this.#memory, service + SERVICE.address)))
          this.machines.touch(machine);
      }
    }
  }

  /** Returns whether a service's protocol accepts HTTP requests. */
  isHttp(service: number): boolean {
    const protocol = this.#memory.words[service + SERVICE.protocol] as number;
    return this.#http.includes(protocol);
  }

  /**
   * Returns the names of the machine's services that have a failing health check, as string pool
   * offsets. The set contains 0 if a check for the whole machine fails.
   */
  failingServices(machine: number): ReadonlySet<number> {
    const { words } = this.#memory;
    const { checks } = this;
    let failing: Set<number> | undefined;
    for (let check = checks.first(machine); check !== 0; check = checks.next(check)) {
      const status = words[check + CHECK.status];
      if (status === this.#passing || status === this.#warning) continue;
      (failing ??= new Set()).add(words[check + CHECK.service] as number);
    }
    return failing ?? NONE_FAILING;
  }

  /** Returns whether all health checks that apply to a service pass, including machine-wide checks. */
  isPassing(machineId: string, serviceName: string): boolean {
    const failing = this.failingServices(this.machines.find(machineId));
    return !failing.has(0) && !failing.has(this.names.find(serviceName));
  }

  /**
   * Returns the string pool offset of the name of the service that a machine offers if neither the
   * hostname nor the app specifies one. Returns -1 if the machine has no HTTP service.
   */
  fallbackService(machine: number): number {
    const { services, names } = this;
    let chosen = -1;
    let chosenRank = -1;
    for (let service = services.first(machine); service !== 0; service = services.next(service)) {
      if (!this.isHttp(service)) continue;
      const name = this.#memory.words[service + SERVICE.name] as number;
      if (names.startsWith(name, SITE_PATH_SERVICE)) continue;
      // Most machines have one service, whose name then need not be decoded.
      if (chosen >= 0) {
        if (chosenRank < 0) chosenRank = rankOfService(names.text(chosen));
        const rank = rankOfService(names.text(name));
        if ((rank - chosenRank || names.compare(name, chosen)) > 0) continue;
        chosenRank = rank;
      }
      chosen = name;
    }
    return chosen;
  }

  /** Returns the row in use for a key in the same format as `all`, or null if there is none. */
  row({ table, key }: Pick<RowChange, "table" | "key">): TableRow["row"] | null {
    const id = keyPart(key, 0);
    const second = keyPart(key, 1);
    const third = keyPart(key, 2);
    switch (table) {
      case "nodes": {
        const node = this.nodes.row(this.nodes.find(id));
        return node ? writeNode(id, node) : null;
      }
      case "apps":
        return writeApp(id, this.apps.row(this.apps.find(id)));
      case "hostnames": {
        const hostname = this.hostnames.find(id.toLowerCase());
        return hostname === 0 ? null : this.#hostnameRow(hostname);
      }
      case REGION_APPS: {
        const listed = this.regions.find(id, second);
        return listed ? { app_id: id, region: second, room: listed[1] } : null;
      }
      case "machines": {
        const machine = this.machines.row(this.machines.find(id));
        return machine ? writeMachine(id, machine) : null;
      }
      case "services": {
        const service = this.services.find(this.machines.find(id), second);
        return service === 0 ? null : writeService(id, this.services.row(service, id));
      }
      case "checks": {
        const check = this.checks.find(this.machines.find(id), { service: second, name: third });
        return check === 0 ? null : writeCheck(id, this.checks.row(check, id));
      }
      default:
        return null;
    }
  }

  /**
   * Yields every row in the format that `apply` accepts. If a row changes during iteration, either
   * its old or its new value is yielded. A consumer that also receives the change ends up with the
   * same state in both cases.
   */
  *all(): Generator<TableRow> {
    const { services, checks } = this;
    for (const node of this.nodes.all()) {
      const row = this.nodes.row(node);
      if (row) yield { table: "nodes", key: [row.id], row: writeNode(row.id, row) };
    }
    for (const app of this.apps.all()) {
      const id = this.apps.id(app);
      const row = writeApp(id, this.apps.row(app));
      if (row !== null) yield { table: "apps", key: [id], row };
      for (const [region, room] of this.regions.of(app)) {
        yield { table: REGION_APPS, key: [id, region], row: { app_id: id, region, room } };
      }
    }
    for (const hostname of this.hostnames.all()) {
      const key = [this.hostnames.text(hostname)];
      yield { table: "hostnames", key, row: this.#hostnameRow(hostname) };
    }
    for (const machine of this.machines.all()) {
      const row = this.machines.row(machine);
      if (row) yield { table: "machines", key: [row.id], row: writeMachine(row.id, row) };
    }
    for (const machine of this.machines.all()) {
      const id = this.machines.id(machine);
      for (let service = services.first(machine); service !== 0; service = services.next(service)) {
        const row = this.services.row(service, id);
        yield { table: "services", key: [id, row.name], row: writeService(id, row) };
      }
    }
    for (const machine of this.machines.all()) {
      const id = this.machines.id(machine);
      for (let check = checks.first(machine); check !== 0; check = checks.next(check)) {
        const row = this.checks.row(check, id);
        yield { table: "checks", key: [id, row.service, row.name], row: writeCheck(id, row) };
      }
    }
  }

  /**
   * Counts one change stream's machines and hostnames. If two streams are in use, it scans all of them, and
   * yields after each one.
   */
  *count(stream: StreamNumber): Generator<void, TableSize> {
    const { machines, hostnames } = this;
    if (!this.streams.isUsed(1)) return { machines: machines.size, hostnames: hostnames.size };
    const size = { machines: 0, hostnames: 0 };
    for (const machine of machines.scan(() => (size.machines = 0))) {
      const hasRow = this.#memory.words[machine + MACHINE.state] !== 0;
      if (hasRow && this.#isOf(machine + MACHINE.link, stream)) size.machines += 1;
      yield;
    }
    for (const hostname of hostnames.scan(() => (size.hostnames = 0))) {
      if (this.#isOf(hostname + HOSTNAME.link, stream)) size.hostnames += 1;
      yield;
    }
    return size;
  }

  /** Returns the worker hosts whose row came from `stream`. */
  workerHosts(stream: StreamNumber): WorkerHosts {
    const { nodes } = this;
    const hosts = { workers: new Set<string>(), restricted: new Map<string, number>() };
    for (const node of nodes.all()) {
      const row = nodes.row(node);
      if (row === undefined || !this.#isOf(node + NODE.link, stream)) continue;
      if (row.kind === "worker") hosts.workers.add(row.id);
      if (row.kind === "restricted") hosts.restricted.set(row.id, nodes.countMachines(node));
    }
    return hosts;
  }

  /** Returns the name of an app's default service, or an empty string if it has none. */
  defaultServiceOf(appId: string): string {
    return this.names.text(this.apps.defaultService(this.apps.find(appId)));
  }

  /** Yields the IDs of an app's machines. */
  *machinesOf(appId: string): Generator<string> {
    const { machines } = this;
    let machine = machines.first(this.apps.find(appId));
    for (; machine !== 0; machine = machines.next(machine)) yield machines.id(machine);
  }

  machine(machineId: string): MachineRow | undefined {
    return this.machines.row(this.machines.find(machineId));
  }

  *servicesOf(machineId: string): Generator<ServiceRow> {
    const { services } = this;
    let service = services.first(this.machines.find(machineId));
    for (; service !== 0; service = services.next(service)) yield services.row(service, machineId);
  }

  #isOf(link: number, stream: StreamNumber): boolean {
    return ((this.#memory.words[link] as number) & OF_SECOND) === (stream === 0 ? 0 : OF_SECOND);
  }

  /**
   * Returns the offset of the word that holds a row's change stream tag, or 0 if the row does not
   * exist.
   */
  #linkOf(table: string, [id = "", second = "", third = ""]: readonly string[]): number {
    const { words } = this.#memory;
    switch (table) {
      case "nodes": {
        const node = this.nodes.find(id);
        return node === 0 || words[node + NODE.kind] === 0 ? 0 : node + NODE.link;
      }
      case "apps":
        return this.apps.linkOf(this.apps.find(id));
      case "hostnames": {
        const hostname = this.hostnames.find(id.toLowerCase());
        return hostname === 0 ? 0 : hostname + HOSTNAME.link;
      }
      case "machines": {
        const machine = this.machines.find(id);
        return machine === 0 || words[machine + MACHINE.state] === 0 ? 0 : machine + MACHINE.link;
      }
      case "services": {
        const service = this.services.find(this.machines.find(id), second);
        return service === 0 ? 0 : service + SERVICE.link;
      }
      case "checks": {
        const check = this.checks.find(this.machines.find(id), { service: second, name: third });
        return check === 0 ? 0 : check + CHECK.link;
      }
      default:
        return 0;
    }
  }

  /** Yields the offsets of each record's tags. The shadowed rows are last, as in `scanStaleRows`. */
  *#links(): Generator<readonly number[]> {
    const { apps, services, checks } = this;
    for (const hostname of this.hostnames.scan()) yield [hostname + HOSTNAME.link];
    for (const app of apps.scan()) yield apps.hasRow(app) ? [apps.linkOf(app)] : [];
    yield Array.from(this.nodes.all(), (node) => node + NODE.link);
    for (const machine of this.machines.scan()) {
      const links = [machine + MACHINE.link];
      for (let one = services.first(machine); one !== 0; one = services.next(one))
        links.push(one + SERVICE.link);
      for (let one = checks.first(machine); one !== 0; one = checks.next(one))
        links.push(one + CHECK.link);
      yield links;
    }
    for (const covered of this.covered.scan()) yield [covered + COVERED.link];
  }

  #touchMachinesOf(node: number): void {
    const { nodes } = this;
    let machine = nodes.firstMachine(node);
    for (; machine !== 0; machine = nodes.nextMachine(machine)) {
      this.services.restamp(machine);
      this.machines.touch(machine);
    }
  }

  #hostnameRow(hostname: number): TableRow["row"] {
    const { words } = this.#memory;
    const route = this.hostnames.routeOf(hostname);
    const app = appOfRoute(words, route);
    const service = route === app ? null : this.names.text(words[route + ROUTE.service] as number);
    return writeHostname(this.hostnames.text(hostname), { appId: this.apps.id(app), service });
  }
}

function keyPart(key: RowChange["key"], at: number): string {
  return at < key.length ? String(key[at]) : "";
}

const NONE_FAILING: ReadonlySet<number> = new Set();
const NO_GOAL = { appId: "", service: null };
