/**
 * Decides which of an app's services are the candidates of each of its routes. The work for a change is
 * linear in the size of the changed machines and of the lists that they are in.
 *
 * A service receives traffic if its machine is started, its protocol suits the route, all health checks
 * that apply to it pass, and its address is valid, inside `routing.machine_networks`, and not a
 * listener of this edge. The machines of a removed host receive no traffic, nor do those at an
 * address that their host has lost, or those that a restricted host has no grant for.
 */
import { isFromKubernetes } from "#model/rows/kubernetes-ids.ts";
import { isTcpProtocol } from "#model/rows/tcp-claims.ts";
import { isSocketPlace } from "#model/rows/service-via.ts";
import { isOutboundService } from "../service-place.ts";
import type { OwnListener, OwnAddresses, EdgeLocation } from "../../types.ts";
import { isDormant } from "../../autostart/autostart-states.ts";
import type { TableAutostart } from "../../autostart/table-autostart.ts";
import { SITE_PATH_SERVICE } from "../../pick/service-choice.ts";
import type { DenySet } from "../../quarantine/deny-set.ts";
import { ownListenerAt } from "../own-listeners.ts";
import { portAt, readPlace, viaAt } from "../memory/addresses.ts";
import { CandidateBlocks, NEVER, type PendingCandidate } from "./candidate-blocks.ts";
import { dashboardHostOf, dashboardsOf } from "./dashboards.ts";
import type { CellAllocator } from "../cells/cell-allocator.ts";
import type { GrantEnforcer } from "../grants/grant-enforcer.ts";
import type { Places } from "../places/places.ts";
import {
  APP,
  blockEnd,
  CANDIDATE,
  DIRTY,
  MACHINE,
  OF_SECOND,
  ROUTE,
  SERVICE,
} from "../memory/layout.ts";
import type { Rows } from "../records/rows.ts";
import type { ServiceCells } from "../cells/service-cells.ts";
import { isSameStandpoint, readCandidateInputs, writeCandidateInputs } from "./candidate-inputs.ts";
import { FallbackServices, type ServiceSelector } from "./fallback-services.ts";
import { HostAddresses } from "./host-addresses.ts";
import type { TableMemory } from "../memory/table-memory.ts";
import { isExposed, isTcpRouteName, tcpRouteNameOf } from "../tcp-routes.ts";

/** Dependencies of `Candidates`. */
interface CandidateParts {
  readonly memory: TableMemory;
  readonly rows: Rows;
  readonly cells: CellAllocator;
  readonly places: Pick<Places, "locate">;
  /** Called before the candidates of an app that has machines are rebuilt. */
  readonly onBuild: (app: number) => void;
  readonly grants: Pick<GrantEnforcer, "problemOf" | "isAddressGranted">;
  readonly autostart: Pick<TableAutostart, "dormancyOf">;
  /** Identifies the Patina build. See `CandidateInputs`. */
  readonly build: string;
  readonly standpoint: EdgeLocation;
  readonly hasDirectory: boolean;
  readonly isRegional: boolean;
  readonly ownNodeId: string;
  /** Returns whether a machine may use an IP address. If undefined, all addresses are allowed. */
  readonly isMachineHost: ((host: string) => boolean) | undefined;
  /** Services that receive no traffic regardless of their rows. */
  readonly denied: Pick<DenySet, "size" | "hasService">;
  /**
   * Called for each service that is skipped because its address is one of this edge's listeners.
   */
  readonly onSelf: (service: number, listener: OwnListener) => void;
}

/** The state of one app's rebuild. */
interface Rebuild {
  readonly app: number;
  /** Whether routing rules may select any of the app's services. */
  readonly isRuleTarget: boolean;
  /** Whether the machines are pods, which do not run on the host that has published them. */
  readonly isPod: boolean;
  readonly hasOwnDashboard: boolean;
  readonly selectService: ServiceSelector;
  /** The candidates of the hostnames that specify no service. */
  readonly byDefault: PendingCandidate[];
  /** The candidates of each route to a named service. Null until there is one. */
  byRoute: Map<number, PendingCandidate[]> | null;
}

export class Candidates {
  readonly hostAddresses: HostAddresses;
  readonly fallbacks: FallbackServices;
  readonly #parts: CandidateParts;
  #own: OwnAddresses = { listeners: [], hostAddresses: new Set() };
  #ownPorts: ReadonlySet<number> = new Set();
  /** Node IDs of the removed hosts. */
  removedHosts: ReadonlySet<string> = new Set();
  readonly #blocks: CandidateBlocks;
  /**
   * Number of times that a rebuild of an app's upstream list skipped a service because of an
   * invalid address.
   */
  badAddresses = 0;
  /**
   * Whether the restored candidates were computed by another build or for another edge location.
   */
  readonly isOutdated: boolean;

  constructor(parts: CandidateParts) {
    this.#parts = parts;
    this.#blocks = new CandidateBlocks(parts.memory, parts.cells);
    this.fallbacks = new FallbackServices({
      ...parts,
      canServe: (app, machine, name) => this.#canServe(app, machine, name),
    });
    const before = readCandidateInputs(parts.memory, parts.rows.names);
    this.isOutdated =
      before !== null &&
      (before.build !== parts.build ||
        (before.isRegional ?? false) !== parts.isRegional ||
        !isSameStandpoint(before.standpoint, parts.standpoint));
    this.hostAddresses = new HostAddresses(parts, before ?? {}, () => this.#saveInputs());
    this.own = before?.own ?? this.#own;
  }

  /**
   * Number of candidates without a shared counter for in-flight requests. Their concurrency limits
   * are not enforced.
   */
  get uncounted(): number {
    return this.#blocks.uncounted;
  }

  /** The edge's region, or "" if it has none. */
  get region(): string {
    return this.#parts.standpoint.region;
  }

  get ownNodeId(): string {
    return this.#parts.ownNodeId;
  }

  /** This edge's own listeners and interface addresses. */
  get own(): OwnAddresses {
    return this.#own;
  }

  set own(own: OwnAddresses) {
    this.#own = own;
    this.#ownPorts = new Set(own.listeners.map(({ port }) => port));
    this.#saveInputs();
  }

  #saveInputs(): void {
    const { memory, rows, build, standpoint, isRegional } = this.#parts;
    const hosts = this.hostAddresses.saved;
    const inputs = {
      build,
      standpoint,
      own: this.#own,
      ...(isRegional && { isRegional }),
      ...(hosts.length > 0 && { hosts }),
    };
    memory.withReserve(() => writeCandidateInputs(memory, rows.names, inputs));
  }

  /** Returns whether an app has candidates in the deny set, which are listed but never picked. */
  hasDenied(app: number): boolean {
    const { memory, rows } = this.#parts;
    const { words } = memory;
    for (let route = app; route !== 0;) {
      const block = words[route + APP.block] as number;
      const end = blockEnd(words, block);
      for (let at = block + 1; at < end; at += CANDIDATE.words) {
        if (words[at + CANDIDATE.generation] === NEVER) return true;
      }
      route = route === app ? rows.apps.routes.first(app) : rows.apps.routes.next(route);
    }
    return false;
  }

  /**
   * Returns whether an app has a machine in this region that receives traffic or can be
   * autostarted.
   */
  hasLocal(app: number): boolean {
    const { memory, rows } = this.#parts;
    const { words } = memory;
    if (words[app + APP.block] !== 0) return true;
    const { routes } = rows.apps;
    // A private service is never the fallback in a regional cluster, but a hostname can name it.
    const hasNoDefault = rows.apps.defaultService(app) === 0;
    for (let route = routes.first(app); route !== 0; route = routes.next(route)) {
      if (words[route + ROUTE.block] === 0) continue;
      const name = words[route + ROUTE.service] as number;
      if (isTcpRouteName(rows.names, name)) return true;
      if (hasNoDefault && !rows.names.startsWith(name, SITE_PATH_SERVICE)) return true;
    }
    return false;
  }

  /**
   * Returns whether all of an app's machines in this region are at their soft limit or dormant
   * (waiting to be autostarted).
   */
  isFull(app: number, { cells }: Pick<ServiceCells, "cells">): boolean {
    const { words } = this.#parts.memory;
    const block = words[app + APP.block] as number;
    const end = blockEnd(words, block);
    let count = 0;
    for (let at = block + 1; at < end; at += CANDIDATE.words) {
      const cell = words[at + CANDIDATE.cell] as number;
      if (isDormant(words[at + CANDIDATE.generation])) count += 1;
      if (cells[cell * 2 + 1] !== words[at + CANDIDATE.generation]) continue;
      const inFlight = cell === 0 ? 0 : (cells[cell * 2] as number);
      if (inFlight < (words[at + CANDIDATE.soft] as number)) return false;
      count += 1;
    }
    return count > 0;
  }

  /**
   * Returns whether a service's address is outside `routing.machine_networks`. Services from the
   * global (cross-region) cluster are exempt, because they are gateways that authenticate with a
   * certificate. The `protocol` column cannot identify a gateway, because any SQL client can set
   * it.
   */
  isOutside(service: number): boolean {
    const { memory, isMachineHost } = this.#parts;
    if (isMachineHost === undefined) return false;
    if (((memory.words[service + SERVICE.link] as number) & OF_SECOND) !== 0) return false;
    const place = readPlace(memory, service + SERVICE.address);
    return place === null || !(isSocketPlace(place) || isMachineHost(place.host));
  }

  /** Returns why a machine's host may not serve it, or null if it may. This applies in panic mode too. */
  hostProblemOf(machine: number): string | null {
    const { memory, rows, grants } = this.#parts;
    const node = memory.words[machine + MACHINE.node] as number;
    const host = this.removedHosts.size === 0 || node === 0 ? "" : rows.nodes.id(node);
    if (this.removedHosts.has(host)) return `its host ${host} has been removed`;
    return grants.problemOf(machine, this.#own);
  }

  /** Returns whether a service is another edge's dashboard, in an app that also has this edge's. */
  isSupersededDashboard(app: number, service: number): boolean {
    return this.#isOtherDashboard(service) && dashboardsOf(this.#parts, app) === "own";
  }

  /** Rebuilds the out-of-date candidates of an app. */
  build(app: number): void {
    const { apps, changes, machines } = this.#parts.rows;
    // The row of an app's long settings has no machines, and is expensive to parse.
    const hasMachines = machines.first(app) !== 0;
    const isRuleTarget = hasMachines && apps.isRuleTarget(app);
    const isPod = hasMachines && isFromKubernetes({ id: apps.id(app) });
    if (hasMachines) this.#parts.onBuild(app);
    const dashboards = dashboardsOf(this.#parts, app);
    const hasOwnDashboard = dashboards === "own";
    // A change to this edge's dashboard affects the other dashboards too.
    const isPartial =
      apps.dirtyOf(app) === DIRTY.machines && this.uncounted === 0 && dashboards === null;
    const changed = isPartial ? changes.machinesByApp.get(app) : undefined;
    const affected = changed === undefined ? null : this.fallbacks.update(app, changed);
    if (affected === null) this.fallbacks.rescan(app);
    const rebuild: Rebuild = {
      app,
      isRuleTarget,
      isPod,
      hasOwnDashboard,
      selectService: this.fallbacks.selectorOf(app),
      byDefault: [],
      byRoute: null,
    };
    if (affected === null) this.#buildAll(rebuild);
    else this.#patch(rebuild, affected);
  }

  #buildAll(rebuild: Rebuild): void {
    const { machines, apps } = this.#parts.rows;
    const { app } = rebuild;
    for (let machine = machines.first(app); machine !== 0; machine = machines.next(machine)) {
      this.#collect(rebuild, machine);
    }
    this.#blocks.replace(app, rebuild.byDefault);
    for (let route = apps.routes.first(app); route !== 0; route = apps.routes.next(route)) {
      this.#blocks.replace(route, rebuild.byRoute?.get(route) ?? []);
    }
  }

  /** Recomputes the candidates of the changed machines, in the routes that list or listed them. */
  #patch(rebuild: Rebuild, changed: ReadonlySet<number>): void {
    const { services, machines, changes, apps } = this.#parts.rows;
    const { app } = rebuild;
    const outdated = new Set<number>();
    for (const machine of changed) {
      for (const service of changes.removedByMachine.get(machine) ?? []) outdated.add(service);
      for (let one = services.first(machine); one !== 0; one = services.next(one))
        outdated.add(one);
      if (machines.isOf(machine, app)) this.#collect(rebuild, machine);
    }
    this.#blocks.patch(app, rebuild.byDefault, outdated);
    if (apps.routes.first(app) === 0) return;
    const routes = new Set([...outdated].map((service) => this.#existingRoute(app, service)));
    routes.delete(0);
    for (const route of routes) {
      this.#blocks.patch(route, rebuild.byRoute?.get(route) ?? [], outdated);
    }
  }

  /** Adds a machine's eligible services to the candidates of their routes. */
  #collect(rebuild: Rebuild, machine: number): void {
    const { memory, rows, cells, autostart, places } = this.#parts;
    const { services } = rows;
    const { words } = memory;
    const { app } = rebuild;
    if (this.hostProblemOf(machine) !== null) return services.releaseSlots(machine);
    const chosen = rebuild.selectService(machine);
    const failing = rows.failingServices(machine);
    const isMachineUp = words[machine + MACHINE.state] === rows.started && !failing.has(0);
    let dormancyIfDown: number | undefined;
    for (let service = services.first(machine); service !== 0; service = services.next(service)) {
      const name = words[service + SERVICE.name] as number;
      const isChosen = name === chosen && rows.isHttp(service);
      const isUp = isMachineUp && !failing.has(name);
      const dormancy = isUp ? 0 : (dormancyIfDown ??= autostart.dormancyOf(app, machine));
      const isEligible = isUp || dormancy !== 0;
      const routeName = isEligible ? this.#routeNameOf(rebuild, service) : "";
      const isCandidate =
        isEligible &&
        (isChosen || routeName !== "") &&
        this.#hasUsableAddress(service) &&
        !(rebuild.hasOwnDashboard && this.#isOtherDashboard(service));
      if (!isCandidate || !isUp) cells.withdraw(words[service + SERVICE.cell] as number);
      if (this.#parts.hasDirectory) this.#trackHealth(service, isUp);
      if (!isCandidate) continue;
      const { host, rttMs, isAddressMeasured } = places.locate(service, rebuild.isPod);
      // Another app may have changed the address's distance since readers cached this candidate.
      if (isAddressMeasured) services.stamp(service);
      if (words[service + SERVICE.cell] === 0) {
        const row = () => rows.services.row(service, rows.machines.id(machine));
        Atomics.store(words, service + SERVICE.cell, cells.allocate(row));
      }
      const isDenied = this.#isDenied(machine, name);
      const candidate = { service, host, rttMs, isAddressMeasured, dormancy, isDenied };
      if (isChosen) rebuild.byDefault.push(candidate);
      if (routeName === "") continue;
      const route = rows.apps.routes.need(app, routeName);
      (rebuild.byRoute ??= new Map()).getOrInsertComputed(route, () => []).push(candidate);
    }
  }

  #canServe(app: number, machine: number, name: number): boolean {
    const { memory, rows, autostart } = this.#parts;
    if (this.hostProblemOf(machine) !== null) return false;
    const failing = rows.failingServices(machine);
    const isStarted = memory.words[machine + MACHINE.state] === rows.started;
    const isUp = isStarted && !failing.has(0) && !failing.has(name);
    return isUp || autostart.dormancyOf(app, machine) !== 0;
  }

  /**
   * Returns the name of the route that lists a service, or "" if no hostname, port claim or rule can
   * select the service by its name.
   */
  #routeNameOf({ app, isRuleTarget }: Rebuild, service: number): string {
    const { rows, memory } = this.#parts;
    const { names } = rows;
    const { routes } = rows.apps;
    const name = memory.words[service + SERVICE.name] as number;
    // A request can still be on its way to a site's path after the site has lost its last rule.
    const isTarget = isRuleTarget || names.startsWith(name, SITE_PATH_SERVICE);
    if (!isTarget && routes.first(app) === 0) return "";
    if (rows.isHttp(service)) {
      const isNamed = isTarget || routes.hostnameCount(routes.find(app, name)) > 0;
      return isNamed && !isTcpRouteName(names, name) ? names.text(name) : "";
    }
    if (!isTcpProtocol(names.text(memory.words[service + SERVICE.protocol] as number))) return "";
    const text = names.text(name);
    return isExposed(rows, app, text) ? tcpRouteNameOf(text) : "";
  }

  /** Returns the route that may list a current or removed service, or 0 if there is none. */
  #existingRoute(app: number, service: number): number {
    const { rows, memory } = this.#parts;
    const { names } = rows;
    const name = memory.words[service + SERVICE.name] as number;
    // A route keeps its name in the string pool, so the offset of a listed service is still valid.
    const routeName = rows.isHttp(service) ? name : names.find(tcpRouteNameOf(names.text(name)));
    return rows.apps.routes.find(app, routeName);
  }

  /** Gives any service a slot that shows whether it is up, even if it is not a candidate. */
  #trackHealth(service: number, isUp: boolean): void {
    const { memory, rows, cells, grants } = this.#parts;
    const { words } = memory;
    rows.services.addresses?.checkGrant(service, grants.isAddressGranted);
    if (portAt(memory, service + SERVICE.address) === 0 || this.isOutside(service)) return;
    if (this.hostAddresses.excludes(service, this.#own)) return;
    const machine = words[service + SERVICE.machine] as number;
    const row = () => rows.services.row(service, rows.machines.id(machine));
    const cell =
      (words[service + SERVICE.cell] as number) ||
      Atomics.store(words, service + SERVICE.cell, cells.allocate(row));
    if (isUp && !this.#isDenied(machine, words[service + SERVICE.name] as number))
      cells.admit(cell);
  }

  #isOtherDashboard(service: number): boolean {
    const host = dashboardHostOf(this.#parts, service);
    return host !== undefined && host !== this.ownNodeId;
  }

  #isDenied(machine: number, name: number): boolean {
    const { rows, denied } = this.#parts;
    return denied.size > 0 && denied.hasService(rows.machines.id(machine), rows.names.text(name));
  }

  #hasUsableAddress(service: number): boolean {
    const { memory, onSelf } = this.#parts;
    const port = portAt(memory, service + SERVICE.address);
    const via = viaAt(memory, service + SERVICE.address);
    if (port === 0 && via === undefined) {
      this.badAddresses += 1;
      return false;
    }
    if (this.isOutside(service) || this.hostAddresses.excludes(service, this.#own)) return false;
    if (via !== undefined && via.name !== this.ownNodeId) {
      const machine = memory.words[service + SERVICE.machine] as number;
      return (
        via.relay !== undefined || isOutboundService(via, this.#parts.rows.machines.id(machine))
      );
    }
    if (port === 0 || !this.#ownPorts.has(port)) return true;
    const place = readPlace(memory, service + SERVICE.address);
    const listener = place === null ? null : ownListenerAt(place, this.#own);
    if (listener !== null) onSelf(service, listener);
    return listener === null;
  }
}
