/**
 * The write side of the in-memory routing table, which maps a hostname to an app and service, and
 * from there to candidate machines sorted by distance from this edge.
 *
 * The caller supplies all input: row changes from one or two change streams (feeds from the
 * regional and the global database), RTT samples, and host status from SWIM. Each change marks its
 * app as dirty, and the candidates of dirty apps are rebuilt at the end of the batch. All data is
 * in shared memory (see `table/`), which each proxy thread reads with its own `TableReader`.
 *
 * After a `reset` event, a stream resends all of its rows. Each row takes effect as it arrives, and
 * rows that were not resent are removed once the stream has caught up. The edge therefore keeps
 * serving its known routes while still applying removals. Rows from the other stream are not
 * affected. If both streams have a row with the same key, the first stream's row wins (see
 * `table/stream-choice.ts`).
 *
 * This module does no I/O and reads no clock.
 */
import { protocolSuffix } from "#model/rows/http-protocols.ts";
import { decodeTcpService } from "#model/rows/tcp-claims.ts";
import type { ActorId, ChangeStreamEvent, Watermark } from "#replica/types.ts";
import { TableAutostart } from "./autostart/table-autostart.ts";
import { DirectoryWriter } from "./directory/directory-writer.ts";
import { DenySet, isDown, targetOf } from "./quarantine/deny-set.ts";
import { explainExcluded, explainService } from "./pick/explanation.ts";
import type { RoutingTableOptions, RoutingTableStats } from "./routing-table-options.ts";
import { readAddress } from "./table/memory/addresses.ts";
import { TableInspector } from "./table/table-inspector.ts";
import { Candidates } from "./table/candidates/candidates.ts";
import type { HostReport } from "./table/candidates/host-addresses.ts";
import { CellAllocator, takesTraffic } from "./table/cells/cell-allocator.ts";
import { GrantEnforcer } from "./table/grants/grant-enforcer.ts";
import { EndpointCells } from "./table/cells/endpoint-cells.ts";
import { ServedCells } from "./table/cells/served-cells.ts";
import { HealthCells } from "./table/cells/health-cells.ts";
import { HostCells } from "./table/cells/host-cells.ts";
import { HostCellAllocator } from "./table/cells/host-cell-allocator.ts";
import { HostStatus, type HostId } from "./table/cells/host-status.ts";
import { isSameOwn } from "./table/candidates/candidate-inputs.ts";
import type { HostnamePage } from "./table/records/hostnames.ts";
import { SERVICE } from "./table/memory/layout.ts";
import { DistanceSurvey } from "./table/places/distance-survey.ts";
import { Places } from "./table/places/places.ts";
import { PreviousTable } from "./table/previous-table.ts";
import { ReaderEpochs } from "./table/memory/reader-epochs.ts";
import { RegionView } from "./table/region-view.ts";
import { Rows, type TableSize } from "./table/records/rows.ts";
import { inSteps } from "./table/scan-steps.ts";
import { ServiceCells } from "./table/cells/service-cells.ts";
import { StreamChoice } from "./table/stream-choice.ts";
import { STREAMS } from "./table/streams.ts";
import { allocateSharedTable, type SharedTablePlan } from "./table/shared-table.ts";
import { imageOf, type TableImage } from "./table/memory/table-image.ts";
import { activate, activeBufferIndex, ROOT, TableMemory } from "./table/memory/table-memory.ts";
import { TableReader, type PickSlot } from "./table/table-reader.ts";
import type { RouteParts } from "./table/app-routes.ts";
import { tcpRouteOf } from "./table/tcp-routes.ts";
import { TableUpdater } from "./table/table-updater.ts";
import type {
  Candidate,
  Explanation,
  OwnAddresses,
  RowChange,
  StreamNumber,
  TableRow,
} from "./types.ts";

/** Builds and updates the routing table that all threads of a process share. */
export class RoutingTable {
  /**
   * Machines, services and hostnames that receive no traffic regardless of their rows. The caller
   * maintains this set.
   */
  readonly denied = new DenySet({
    machine: (id) => this.#deniedChanged(id),
    hostname: (hostname) => {
      this.#countDenied();
      this.#rows.hostnames.deniedChanged(hostname);
    },
  });
  /** Reader for lookups made on the thread that builds the table. */
  readonly reader: TableReader;
  readonly autostart: TableAutostart;
  readonly inspector: TableInspector;
  readonly survey: DistanceSurvey;
  readonly region: RegionView;
  readonly #shared: SharedTablePlan;
  readonly #memory: TableMemory;
  readonly #services: ServiceCells;
  readonly #cells: CellAllocator;
  readonly #hostCells: HostCellAllocator;
  readonly #rows: Rows;
  readonly #choice: StreamChoice;
  readonly #candidates: Candidates;
  readonly #grants: GrantEnforcer;
  readonly #hostStatus: HostStatus;
  readonly #updater: TableUpdater;
  readonly #place: number;
  readonly #active: Int32Array;
  readonly #onHostnameLeft: RoutingTableOptions["onHostnameLeft"];
  /** The table that keeps serving requests until this one is published. */
  #previous: PreviousTable | null;
  #resets = 0;
  #isRemovedByHost: ReadonlyMap<string, boolean> = new Map();
  /** Number of times that `setRemovedHosts` has affected a host of this table. */
  removalChanges = 0;

  constructor(options: RoutingTableOptions) {
    const shared = (this.#shared = options.shared ?? allocateSharedTable(SMALL));
    const memory = (this.#memory = new TableMemory(shared.memory));
    memory.onProgress = options.onProgress;
    const epochs = new ReaderEpochs(shared.epochs);
    const cells = (this.#services = new ServiceCells(shared.cells));
    const hosts = new HostCells(shared.hosts);
    this.#place = shared.place;
    this.#onHostnameLeft = options.onHostnameLeft;
    this.#active = new Int32Array(shared.active);
    const isNext = activeBufferIndex(this.#active[0] as number) !== this.#place;
    const previous = isNext ? new PreviousTable(new TableMemory(shared.spare)) : null;
    this.#previous = previous;
    this.#cells = new CellAllocator(shared.cells, previous);
    const hostCells = (this.#hostCells = new HostCellAllocator(hosts, previous));
    const { denied } = this;
    this.#rows = new Rows({
      memory,
      cells: this.#cells,
      hosts: hostCells,
      denied,
      region: options.standpoint.region,
      onHostnameLeft: options.onHostnameLeft,
    });
    this.#rows.apps.restore();
    this.#rows.covered.restore();
    this.#choice = new StreamChoice(this.#rows);
    this.autostart = new TableAutostart({ memory, rows: this.#rows, cells, hosts });
    const { hasDirectory = false, ownNodeId = "", standpoint } = options;
    const rows = this.#rows;
    const directory = new DirectoryWriter(memory, this.#rows);
    const servicesAt = (ip: string) => directory.servicesAt(ip);
    const grants = (this.#grants = new GrantEnforcer({ memory, rows: this.#rows, servicesAt }));
    const hostStatus = (this.#hostStatus = new HostStatus(memory, rows, hosts));
    const places = new Places({ memory, rows, hosts, standpoint });
    const rebuild = (): void => void this.#updater.rebuild();
    this.survey = new DistanceSurvey({
      memory,
      rows,
      places,
      cells,
      hostStatus,
      ownNodeId,
      rebuild,
    });
    this.#candidates = new Candidates({
      grants,
      hasDirectory,
      isRegional: options.isRegional ?? false,
      autostart: this.autostart,
      memory,
      rows: this.#rows,
      cells: this.#cells,
      places,
      onBuild: (app) => this.survey.appChanged(app),
      build: options.build ?? "",
      standpoint,
      ownNodeId,
      isMachineHost: options.isMachineHost,
      denied,
      onSelf: (service, listener) => options.onSelf?.(this.#keyOf(service), listener),
    });
    this.#updater = new TableUpdater({
      options,
      memory,
      epochs,
      services: cells,
      cells: this.#cells,
      rows: this.#rows,
      choice: this.#choice,
      candidates: this.#candidates,
      hostStatus: this.#hostStatus,
      autostart: this.autostart,
      directory,
      grants,
      currentRow: (change) => this.row(change),
    });
    // This reader always reads the table being built, even while the previous table is still
    // active.
    const active = new Int32Array(1);
    const endpoints = new EndpointCells(shared.endpoints);
    const health = new HealthCells(shared.health);
    const served = new ServedCells(shared.served);
    const live = { cells, hosts, epochs, endpoints, served, health };
    this.reader = new TableReader({ memories: [memory], active, reader: shared.reader, ...live });
    const candidates = this.#candidates;
    this.inspector = new TableInspector({ rows, candidates, hostStatus, reader: this.reader });
    this.region = new RegionView({ rows, candidates, hostStatus, memory, cells });
    directory.setEnabled(hasDirectory, rebuild);
    this.#refreshRestored();
  }

  get stats(): Readonly<RoutingTableStats> {
    const { badAddresses, uncounted } = this.#candidates;
    return { ...this.#updater.stats, resets: this.#resets, badAddresses, uncounted };
  }

  get bytesUsed(): number {
    return this.#memory.bytesUsed;
  }

  /**
   * Sets this edge's own listeners and addresses, which are never used as upstreams. Scans all
   * services and rebuilds those on the affected ports.
   */
  setOwn(own: OwnAddresses): void {
    if (isSameOwn(own, this.#candidates.own)) return;
    const ports = new Set(
      [...this.#candidates.own.listeners, ...own.listeners].map(({ port }) => port),
    );
    const changed = own.hostAddresses.symmetricDifference(this.#candidates.own.hostAddresses);
    this.#candidates.hostAddresses.setBridges(own.bridges ?? []);
    this.#candidates.hostAddresses.ownAddressesChanged(changed);
    this.#candidates.own = own;
    this.#rows.touchPorts(ports);
    this.#grants.recheckAll();
    this.#updater.rebuild();
  }

  /**
   * Applies one change stream event, then rebuilds the candidate upstreams of each affected app
   * once.
   */
  apply(event: ChangeStreamEvent, stream: StreamNumber = 0): void {
    const { streams } = this.#rows;
    streams.use(stream);
    switch (event.kind) {
      case "reset":
        this.#resets++;
        return this.#updater.beginReset(stream);
      case "rows":
        this.#updater.applyRows(event, stream);
        return streams.setWatermark(stream, event.watermark);
      case "caughtUp":
        if (streams.isResetting(stream)) this.#updater.endReset(stream, event.watermark);
        this.#updater.rebuild();
        streams.setWatermark(stream, event.watermark);
        if (this.#previous?.streams.every((one) => streams.isCaughtUp(one))) this.publish();
    }
  }

  /**
   * Does the part of `apply` that grows with the table, such as removing the rows that a reset has not resent.
   * It yields after each step. Only the other change stream may be applied before this event is.
   */
  prepare(event: ChangeStreamEvent, stream: StreamNumber): Generator<void> {
    return this.#updater.prepare(event, stream);
  }

  /** Removes the rows of every change stream that is not in `followed`. */
  keepOnly(followed: readonly StreamNumber[]): void {
    const { streams } = this.#rows;
    for (const stream of STREAMS) {
      if (followed.includes(stream) || !streams.isUsed(stream)) continue;
      this.#updater.beginReset(stream);
      this.#updater.endReset(stream, NO_WATERMARK);
      this.#updater.rebuild();
      streams.forget(stream);
    }
  }

  /** Whether requests are routed by this table rather than by the previous one. */
  get isInUse(): boolean {
    return this.#previous === null;
  }

  /**
   * Returns whether the routing table's other change stream supplies the row in use after this
   * change, so that the change takes nothing out of service.
   */
  isElsewhere(change: RowChange, stream: StreamNumber): boolean {
    return this.#choice.isSuppliedByOtherStream(change, stream);
  }

  /**
   * Applies only the part of a change that takes something out of service, ahead of the later call
   * to `apply`. Apart from hiding a hostname, this does not modify the stored rows.
   */
  applyRemovalEarly(change: RowChange, stream: StreamNumber = 0): void {
    const { hostnames, machines, services } = this.#rows;
    for (const revoked of this.#grants.grants.anticipate(change, stream))
      services.stop(revoked, () => true);
    if (!isDown(change) || this.isElsewhere(change, stream)) return;
    const target = targetOf(change);
    if ("hostname" in target) return hostnames.hide(target.hostname);
    const { machineId, service } = target;
    services.stop(machines.find(machineId), (name) => service === "" || name === service);
  }

  /**
   * Number of machines and hostnames in the active table, which is the previous table until this
   * one is published.
   */
  get sizeInUse(): { readonly machines: number; readonly hostnames: number } {
    const { machineCount: machines, hostnameCount: hostnames } = this;
    return this.#previous?.size ?? { machines, hostnames };
  }

  /**
   * Counts one change stream's machines and hostnames in the active routing table. Scans all of
   * them if two streams are in use, and yields after each step.
   */
  count(stream: StreamNumber): Generator<void, TableSize> {
    return inSteps((this.#previous ?? this.#rows).count(stream));
  }

  /** Returns the ID of the app that serves `host`, or null if there is none. */
  appOf(host: string): string | null {
    return this.reader.appOf(host) || null;
  }

  /** Returns the app and service that `host` routes to. */
  routeOf(host: string): RouteParts | null {
    return this.reader.routeOf(host);
  }

  /** See `TableReader.pick`. */
  pick(host: string, excluded: readonly string[], nowMs: number): Readonly<PickSlot> {
    return this.reader.pick(host, excluded, nowMs);
  }

  /** See `TableReader.started`. */
  started(candidate: Candidate): boolean {
    return this.reader.started(candidate);
  }

  /** Ends an in-flight request that was counted by `started`. */
  finished(candidate: Candidate): void {
    this.reader.finished(candidate);
  }

  /**
   * Counts the requests in flight to a machine that is cordoned (closed to new requests), or with
   * `isRemoved` to one that was deleted. Returns null if the count is unknown.
   */
  requestsInFlight(machineId: string, { isRemoved = false } = {}): InFlight | null {
    const machine = this.#rows.machines.find(machineId);
    if (isRemoved ? machine !== 0 : !this.#rows.checks.hasCordon(machine)) return null;
    const parts = { memory: this.#memory, rows: this.#rows, cells: this.#services };
    return this.isInUse ? requestsInFlight(parts, machineId, this.#cells) : null;
  }

  /** See `TableReader.connectFailed`. */
  connectFailed(candidate: Candidate, nowMs: number): void {
    this.reader.connectFailed(candidate, nowMs);
  }

  /**
   * Records a successful connect: clears the candidate's failure backoff and uses `rttMs` as an RTT
   * sample for its host.
   */
  connected(candidate: Candidate, rttMs: number): void {
    if (this.reader.connected(candidate, rttMs)) this.hostMoved(candidate.nodeId);
  }

  /** Records an RTT sample for a host, identified by its node ID or by its replica's actor ID. */
  sampleRtt(host: HostId, rttMs: number): void {
    const movedNodeId = this.#hostStatus.sampleRtt(host, rttMs);
    if (movedNodeId !== null) this.hostMoved(movedNodeId);
  }

  /** Re-sorts the candidates on a host after its measured RTT has changed. */
  hostMoved(nodeId: string): void {
    this.#rows.touchHost(nodeId);
    this.#updater.rebuild();
  }

  /**
   * Records a host's SWIM status. Machines on a host that is down are picked only as a last resort.
   */
  setHostDown(actorId: ActorId, isDown: boolean): void {
    this.#hostStatus.setDown(actorId, isDown);
    this.survey.setHostDown(actorId, isDown);
  }

  setHostAddresses(report: HostReport): void {
    this.#candidates.hostAddresses.applyReport(report);
    this.#updater.rebuild();
  }

  /**
   * Stops all traffic to the machines of the hosts whose node ID maps to true. Hosts that have joined
   * again must map to false, because a restored table may still exclude their machines.
   */
  setRemovedHosts(isRemovedByHost: ReadonlyMap<string, boolean>): void {
    const before = this.#isRemovedByHost;
    this.#isRemovedByHost = isRemovedByHost;
    const ids = [...new Set([...before.keys(), ...isRemovedByHost.keys()])];
    this.#candidates.removedHosts = new Set(ids.filter((id) => isRemovedByHost.get(id)));
    for (const id of ids) {
      if (before.get(id) === isRemovedByHost.get(id) || this.#rows.nodes.find(id) === 0) continue;
      this.#rows.touchHost(id);
      this.removalChanges += 1;
    }
    this.#updater.rebuild();
  }

  /** Number of known machines, including those that are not routable. */
  get machineCount(): number {
    return this.#rows.machines.size;
  }

  get hostnameCount(): number {
    return this.#rows.hostnames.size;
  }

  /** Returns one page of hostnames. See `Hostnames.page`. */
  hostnamePage(place: { readonly after: string | null; readonly limit: number }): HostnamePage {
    return this.#rows.hostnames.page(place);
  }

  /** Returns the worker hosts whose row came from `stream`. */
  workerHosts(stream: StreamNumber): ReturnType<Rows["workerHosts"]> {
    return this.#rows.workerHosts(stream);
  }

  /**
   * Returns the row in use for a key. Falls back to the previous table if this one does not have
   * the row yet.
   */
  row(change: Pick<RowChange, "table" | "key">): TableRow["row"] | null {
    return this.#rows.row(change) ?? this.#previous?.row(change) ?? null;
  }

  /** Returns all rows that routing uses. See `Rows.all`. */
  rows(): Iterable<TableRow> {
    return this.#rows.all();
  }

  /**
   * Returns a memory image from which another routing table can be restored. The image is valid
   * only until the next change.
   */
  image(): TableImage {
    this.#updater.rebuild();
    return imageOf(this.#shared, this.#memory);
  }

  /** Explains to an operator which machines can serve `host` and why the others are excluded. */
  explain(host: string, nowMs: number): Explanation {
    const route = this.routeOf(host);
    if (route === null) {
      return { host, appId: null, service: null, candidates: [], excluded: [] };
    }
    const tcp = decodeTcpService(route.service);
    const candidates = this.reader.candidates(
      tcp ? tcpRouteOf(route.appId, tcp.name) : host,
      nowMs,
    );
    const parts = { rows: this.#rows, candidates: this.#candidates };
    const service = explainService(parts, route);
    const excluded = explainExcluded(parts, route);
    return { host, appId: route.appId, service, candidates, excluded };
  }

  /** Rebuilds the parts of a restored table that are out of date for this process. */
  #refreshRestored(): void {
    const { apps, hostnames, nodes } = this.#rows;
    for (const node of nodes.misplaced()) this.#rows.touchHost(nodes.id(node));
    this.#grants.recheckAll();
    const hasDenied = this.#memory.words[ROOT.denied] !== 0;
    if (hasDenied) hostnames.allowAll();
    if (hasDenied || this.#candidates.isOutdated) {
      for (const app of apps.all()) {
        if (this.#candidates.isOutdated || this.#candidates.hasDenied(app)) apps.touch(app);
      }
    }
    this.#countDenied();
    this.#updater.rebuild();
  }

  /**
   * Stores the size of the deny set, so that a process that restores this table knows whether it
   * has denied entries to reset.
   */
  #countDenied(): void {
    this.#memory.words[ROOT.denied] = this.denied.size;
  }

  /** Makes this table the active one for all threads, replacing the previous table. */
  publish(): void {
    if (this.#previous === null) return;
    activate(this.#active, this.#place);
    this.#onHostnameLeft?.("*");
    this.#previous = null;
    this.#cells.freeUninherited();
    this.#hostCells.freeUninherited();
    this.#cells.settle();
  }

  /**
   * Handles a deny set change for a machine. Denied services stop immediately, and the others
   * resume when the candidates are rebuilt.
   */
  #deniedChanged(id: string): void {
    this.#countDenied();
    const { machines, services } = this.#rows;
    const machine = machines.find(id);
    if (machine === 0) return;
    services.stop(machine, (name) => this.denied.hasService(id, name));
    machines.touch(machine);
    this.#updater.rebuild();
  }

  #keyOf(service: number): string {
    const machine = this.#memory.words[service + SERVICE.machine] as number;
    const { name, protocol } = this.#rows.services.row(service, "");
    const address = readAddress(this.#memory, service + SERVICE.address);
    return `${this.#rows.machines.id(machine)}/${name}@${address}${protocolSuffix(protocol)}`;
  }
}

/** Limits for a private table that is used by a single thread. */
const SMALL = {
  bytesMax: 2 ** 26,
  servicesMax: 2 ** 16,
  hostsMax: 2 ** 12,
  readers: 1,
  salt: [0, 0],
} as const;
export interface InFlight {
  readonly inFlight: number;
  /** Number of WebSockets and event streams among those requests. */
  readonly streams: number;
}

/** Placeholder change stream position that belongs to no database. */
const NO_WATERMARK: Watermark = { databaseId: "", dbVersion: 0 };

/**
 * Returns the requests and tunnels that are open to a machine's current and former services. Returns
 * null if a new request could still start, or if some service has no counter.
 */
function requestsInFlight(
  parts: { readonly memory: TableMemory; readonly rows: Rows; readonly cells: ServiceCells },
  machineId: string,
  allocator: CellAllocator,
): InFlight | null {
  const { words } = parts.memory;
  const { cells } = parts.cells;
  const { machines, services } = parts.rows;
  const machine = machines.find(machineId);
  if (words[ROOT.uncounted] !== 0) return null;
  const slots = new Set(allocator.releasedBy(machineId));
  for (let service = services.first(machine); service !== 0; service = services.next(service))
    slots.add(words[service + SERVICE.cell] as number);
  const count = { inFlight: 0, streams: 0 };
  for (const cell of slots) {
    if (cell === 0) continue;
    // Read the slot version first, because a request is counted before it checks the version.
    if (takesTraffic(Atomics.load(cells, cell * 2 + 1))) return null;
    count.inFlight += Atomics.load(cells, cell * 2);
    // This is read second, so that a stream which ends in between cannot hide another request.
    count.streams += parts.cells.endless(cell);
  }
  return count;
}
