/**
 * Reads the shared routing table from any thread while the table thread updates it.
 *
 * A pick (load-balancing decision) resolves a hostname to a route and selects one of the route's
 * candidates (see `../pick/pick.ts` for the rules). If no healthy machine has capacity, it tries
 * the app's other regions (see `../pick/region-candidates.ts`).
 *
 * The result is a thread-local `Candidate` object. It is created the first time a service is picked
 * and then cached, so later picks allocate nothing.
 */
import { sourceChoiceOf } from "#model/rows/source-address.ts";
import { loadAcquire } from "#base/shared-memory/ordering.ts";
import { GATEWAY_PROTOCOL, protocolSuffix, httpProtocolOf } from "#model/rows/http-protocols.ts";
import type {
  Candidate,
  CandidateView,
  DormantMachine,
  NoPickReason,
  PickReason,
  StoredSettings,
} from "../types.ts";
import { DORMANT, isDormant } from "../autostart/autostart-states.ts";
import { noteWaiting } from "../limits/limit-waiting.ts";
import { readAddress, readPlace } from "./memory/addresses.ts";
import type { EndpointCells } from "./cells/endpoint-cells.ts";
import type { ServedCells } from "./cells/served-cells.ts";
import type { HealthCells } from "./cells/health-cells.ts";
import type { HostCells } from "./cells/host-cells.ts";
import { awaitsRebuild } from "./records/dirty-apps.ts";
import {
  APP,
  APP_DETAILS,
  appOfRoute,
  blockEnd,
  CANDIDATE,
  detailOf,
  HOSTNAME,
  MACHINE,
  NODE,
  ROUTE,
  SERVICE,
} from "./memory/layout.ts";
import { isName, textOfName } from "./memory/names.ts";
import { Picker, type PickContext, type PickQuery, type PickResult } from "../pick/pick.ts";
import type { RetestTraits } from "../pick/response-estimate.ts";
import type { ReaderEpochs } from "./memory/reader-epochs.ts";
import type { ServiceCells } from "./cells/service-cells.ts";
import { activeBufferIndex, ROOT, type TableMemory } from "./memory/table-memory.ts";
import { findHostname, isBroadRecord, routePartsOf } from "./hostname-lookup.ts";
import { RecentHosts } from "./recent-hosts.ts";
import { type RegionCandidate, RegionCandidates } from "../pick/region-candidates.ts";
import { viewOf } from "../pick/candidate-view.ts";
import { RouteFinder } from "./records/service-routes.ts";
import { SettingsCache } from "./records/settings-records.ts";
import { TextIndex } from "./memory/text-index.ts";
import { isNarrowText, readText } from "./memory/texts.ts";
import { appRouteOf, isAppRoute, partsOfAppRoute, type RouteParts } from "./app-routes.ts";
import { connectAsOf, serverNameOf, versionOf } from "./records/checks.ts";
import { RecentAppRoutes } from "./recent-app-routes.ts";

/** The shared memory that a `TableReader` uses, and the reader's index. */
interface TableReaderOptions {
  readonly memories: readonly TableMemory[];
  /** The first word identifies the active entry of `memories`. See `activeBufferIndex`. */
  readonly active: Int32Array;
  readonly cells: ServiceCells;
  readonly health: HealthCells;
  readonly endpoints: EndpointCells;
  readonly served: ServedCells;
  readonly hosts: HostCells;
  readonly epochs: ReaderEpochs;
  /** This thread's index in `epochs`. */
  readonly reader: number;
}

/**
 * The result of a load-balancing decision ("pick"). The object is reused, so read it before the
 * next pick.
 */
export interface PickSlot {
  candidate: Candidate | null;
  reason: PickReason | NoPickReason;
  isPanic: boolean;
}

/**
 * Restricts which upstreams load balancing may return. The filter must not read the routing table.
 */
export interface CandidateFilter {
  admits(candidate: Candidate): boolean;
  /** A hash of the only machine that the filter admits, or -1 if it may admit several. */
  readonly pinTag?: number;
}

/** The properties of a request that affect a pick. */
export interface PickTraits extends RetestTraits {
  /** Whether other regions' clusters are ruled out. */
  readonly isLocal: boolean;
  readonly isTunnel?: boolean;
  readonly mayOverflow?: boolean;
}

/** One thread's read-only view of the routing table. */
export class TableReader implements PickContext {
  memory: TableMemory;
  readonly cells: ServiceCells;
  readonly hosts: HostCells;
  readonly health: HealthCells;
  readonly endpoints: EndpointCells;
  readonly served: ServedCells;
  healthyShareMin = 0;
  latencyFactor = 0;
  readonly #memories: readonly TableMemory[];
  readonly #active: Int32Array;
  /** Value of `#active[0]` at the last read. The initial 0 refers to the first buffer. */
  #activeBefore = 0;
  readonly #epochs: ReaderEpochs;
  readonly #reader: number;
  #hostnames: TextIndex;
  #apps: TextIndex;
  #routes: RouteFinder;
  #regions: RegionCandidates;
  #recent = new RecentHosts();
  #settings = new SettingsCache(storedSettingsOf);
  readonly #appRoutes = new RecentAppRoutes();
  /** The last result of `appOf` for a hostname. */
  #lastAppId = "";
  #lastService = "";
  #filter: CandidateFilter | null = null;
  /**
   * Direct-mapped cache of candidate objects, indexed by slot number, so two services can evict
   * each other. `#ids` identifies each entry as `[slot | slot version | service revision |
   * unused]`.
   */
  readonly #cached: (Candidate | undefined)[] = [];
  readonly #ids = new Int32Array((CACHE_MASK + 1) * 4);
  readonly #found: PickResult = { at: 0, region: null, reason: "noApp", isPanic: false };
  readonly #pick: PickSlot = { candidate: null, reason: "noApp", isPanic: false };
  readonly #query: PickQuery = {
    excluded: [],
    isFiltered: false,
    nowMs: 0,
    isPinned: false,
    pinTag: -1,
    isTunnel: false,
    mayOverflow: false,
    traits: PLAIN_REQUEST,
  };
  readonly #picker: Picker;
  /** The route of the current pick, or 0 if its request must stay in this cluster. */
  #globalRoute = 0;

  constructor(options: TableReaderOptions) {
    this.#memories = options.memories;
    this.#active = options.active;
    this.memory = this.#memories[0] as TableMemory;
    this.cells = options.cells;
    this.health = options.health;
    this.endpoints = options.endpoints;
    this.served = options.served;
    this.hosts = options.hosts;
    this.#picker = new Picker(this, this.#query, (this.memory.salt[0] ^ options.reader) >>> 0);
    this.#epochs = options.epochs;
    this.#reader = options.reader;
    this.#hostnames = new TextIndex(this.memory, ROOT.hostnames, HOSTNAME.text);
    this.#apps = new TextIndex(this.memory, ROOT.apps, APP.text);
    this.#routes = new RouteFinder(this.memory);
    this.#regions = new RegionCandidates(this.memory, (appId) => this.#nearestOf(appId));
  }

  /**
   * Selects the candidate for a request to `host`. `excluded` lists the keys of candidates that the
   * request has already tried. The result object is reused, so read it before the next call.
   */
  pick(
    host: string,
    excluded: readonly string[],
    nowMs: number,
    traits: PickTraits = PLAIN_REQUEST,
    filter: CandidateFilter | null = null,
  ): Readonly<PickSlot> {
    const question = this.#query;
    question.excluded = excluded;
    this.#filter = filter;
    question.isFiltered = filter !== null;
    question.pinTag = filter?.pinTag ?? -1;
    question.isPinned = question.pinTag >= 0;
    question.isTunnel = traits.isTunnel === true;
    question.mayOverflow = traits.mayOverflow === true;
    question.traits = traits;
    question.nowMs = nowMs;
    for (let isFinal = false; !isFinal; this.#epochs.advance(this.#reader)) {
      this.#begin();
      isFinal = this.#tryPick(host, traits.isLocal);
    }
    return this.#pick;
  }

  /**
   * Fills `#pick`. Returns false if the pick must be repeated, because the table thread replaced the
   * candidates in the meantime. It disables the old ones, so the pick may have found none of them usable.
   */
  #tryPick(host: string, isLocal: boolean): boolean {
    const { words } = this.memory;
    const result = this.#pick;
    const found = this.#found;
    const question = this.#query;
    const route = this.#routeAt(host);
    const block = route === 0 ? 0 : loadAcquire(words, route + APP.block);
    this.#globalRoute = isLocal ? 0 : route;
    this.#picker.pick(block, found);
    result.reason = found.reason;
    result.isPanic = found.isPanic;
    result.candidate = found.region ?? (found.at === 0 ? null : this.#candidateAt(found.at));
    if (found.at !== 0 && found.reason !== "lastResort") return true;

    // If no local machine has the service that a rule names, the app has no route for it.
    const app = route === 0 ? this.#appAt(host) : appOfRoute(words, route);
    this.#epochs.fence(this.#reader);
    const isRebuilding = app !== 0 && awaitsRebuild(words, app);
    const isSameTable = Atomics.load(this.#active, 0) === this.#activeBefore;
    if (!isSameTable || this.#blockOf(host) !== block) return false;
    if (app === 0) result.reason = "noApp";
    else this.#pickOtherRegion(app, isLocal);
    const isWaiting = result.reason === "allFull" || result.reason === "lastResort";
    if (isWaiting && question.traits.isDryRun !== true) noteWaiting(block, this, question.nowMs);
    // A hostname can move in the same batch that adds its new machines. Its requests wait in the queue.
    if (result.reason === "noMachine" && block === 0 && isRebuilding) result.reason = "allFull";
    return true;
  }

  /** Tries the app's other regions after a pick found no healthy local machine with capacity. */
  #pickOtherRegion(app: number, isLocal: boolean): void {
    const result = this.#pick;
    const { words } = this.memory;
    const all = this.#regions.of(app);
    if (all.length === 0) return;
    if (isLocal) {
      if (loadAcquire(words, app + APP.block) === 0) result.reason = "onlyElsewhere";
      return;
    }
    const regions = this.#admitted(all);
    const region = this.#picker.pickRegion(regions);
    if (region !== null) {
      result.candidate = region;
      result.reason = result.reason === "allFull" ? "spill" : "nearest";
      result.isPanic = false;
    } else if (result.reason === "noMachine" && regions[0] !== undefined) {
      result.candidate = regions[0];
      result.reason = "lastResort";
      result.isPanic = true;
    }
  }

  otherRegions(): readonly RegionCandidate[] {
    return this.#admitted(this.#regions.of(appOfRoute(this.memory.words, this.#globalRoute)));
  }

  #admitted(regions: readonly RegionCandidate[]): readonly RegionCandidate[] {
    const { excluded, isFiltered } = this.#query;
    const isAnyOut = isFiltered || excluded.length > 0;
    return isAnyOut ? regions.filter((one) => !this.#isExcluded(one, excluded)) : regions;
  }

  /**
   * Counts a request as in flight, to be paired with `finished`. Returns false and counts nothing
   * if the candidate has reached its hard limit or was disabled since the pick. The caller must
   * then pick again.
   */
  started(candidate: Candidate): boolean {
    return this.cells.start(candidate, candidate.hardLimit);
  }

  /** Ends an in-flight request that was counted by `started`. */
  finished(candidate: Candidate): void {
    this.cells.finish(candidate);
  }

  /** Returns the number of in-flight requests to a candidate across all threads. */
  inFlight({ cell }: Candidate): number {
    return this.cells.inFlight(cell);
  }

  /**
   * Returns whether the candidate is unchanged and still receives traffic. If not, its idle
   * connections can be closed.
   */
  isCurrent({ cell, generation }: Candidate): boolean {
    return this.cells.isCurrent(cell, generation);
  }

  /**
   * Records a failed connect. All threads avoid the candidate for 1 s, doubling with each further
   * failure up to 30 s, or until its rows change.
   */
  connectFailed({ cell, generation }: Candidate, nowMs: number): void {
    if (this.cells.isCurrent(cell, generation)) this.cells.failed(cell, nowMs);
  }

  /**
   * Records a successful connect that took `rttMs`. Returns true if the host's distance changed, in
   * which case the caller must notify the thread that builds the routing table.
   */
  connected({ cell, hostCell }: Candidate, rttMs: number): boolean {
    this.cells.clearBackoff(cell);
    return this.hosts.sample(hostCell, rttMs);
  }

  /** Returns the app and service for a request's host, from the most specific hostname that matches. */
  routeOf(host: string): RouteParts | null {
    if (isAppRoute(host)) return partsOfAppRoute(host);
    this.#begin();
    const hostname = findHostname(this.#hostnames, host);
    const route = hostname === 0 ? null : routePartsOf(this.memory, hostname);
    this.#epochs.advance(this.#reader);
    return route;
  }

  /** Like `routeOf`, but returns null unless a deep wildcard or the catch-all is the match. */
  broadRouteOf(host: string): RouteParts | null {
    this.#begin();
    const hostname = this.#hostnameAt(host);
    const isBroad = hostname !== 0 && isBroadRecord(this.memory, hostname);
    const route = isBroad ? routePartsOf(this.memory, hostname) : null;
    this.#epochs.advance(this.#reader);
    return route;
  }

  /** Returns the published hostname or pattern that matches `host`, or "". */
  hostnameOf(host: string): string {
    this.#begin();
    const hostname = this.#hostnameAt(host);
    const text = hostname === 0 ? "" : readText(this.memory, hostname + HOSTNAME.text);
    this.#epochs.advance(this.#reader);
    return text;
  }

  /** Returns the ID of the app that serves `host`, or "". Repeated calls for one app allocate nothing. */
  appOf(host: string): string {
    if (isAppRoute(host)) return this.#appRoutes.get(host, this.memory).parts.appId;
    this.#begin();
    const app = this.#appAt(host);
    if (app !== 0 && !isNarrowText(this.memory, app + APP.text, this.#lastAppId))
      this.#lastAppId = readText(this.memory, app + APP.text);
    this.#epochs.advance(this.#reader);
    return app === 0 ? "" : this.#lastAppId;
  }

  /** Returns the service that `host` names, or else its app's default service, or else "". */
  serviceOf(host: string): string {
    const named = isAppRoute(host) ? this.#appRoutes.get(host, this.memory).parts.service : null;
    if (named !== null) return named;
    this.#begin();
    const { words } = this.memory;
    const route = this.#routeAt(host);
    const name =
      route === appOfRoute(words, route)
        ? detailOf(words, route, APP_DETAILS.service)
        : (words[route + ROUTE.service] as number);
    if (!isName(this.memory, name, this.#lastService))
      this.#lastService = textOfName(this.memory, name);
    this.#epochs.advance(this.#reader);
    return this.#lastService;
  }

  hasApp(host: string): boolean {
    this.#begin();
    const app = this.#appAt(host);
    this.#epochs.advance(this.#reader);
    return app !== 0;
  }

  /**
   * Returns the settings of the app that serves `host`, or null if it has none. The same object is
   * usually returned until the settings change.
   */
  settingsOf(host: string): StoredSettings | null {
    this.#begin();
    const { words } = this.memory;
    const app = loadAcquire(words, ROOT.settingsSerial) === 0 ? 0 : this.#appAt(host);
    const record = detailOf(words, app, APP_DETAILS.settings);
    const settings = record === 0 ? null : this.#settings.read(this.memory, record);
    this.#epochs.advance(this.#reader);
    return settings;
  }

  /** Returns a number that changes whenever an app is suspended. */
  suspensionSerial(): number {
    this.#begin();
    const serial = loadAcquire(this.memory.words, ROOT.suspensionSerial);
    this.#epochs.advance(this.#reader);
    return serial;
  }

  /** Returns all candidates for `host`, nearest first, with their current load and health. */
  candidates(host: string, nowMs: number, limit = Infinity): CandidateView[] {
    const views: CandidateView[] = [];
    this.#begin();
    const block = this.#blockOf(host);
    const end = blockEnd(this.memory.words, block);
    for (let at = block + 1; at < end && views.length < limit; at += CANDIDATE.words) {
      const candidate = this.#candidateAt(at);
      if (isDormant(candidate.generation)) continue;
      const isHostDown = this.hosts.isDown(this.memory.words[at + CANDIDATE.host] as number);
      views.push(viewOf(this, candidate, { isHostDown, nowMs }));
    }
    for (const candidate of this.#regionsOf(host))
      views.push(viewOf(this, candidate, { isHostDown: false, nowMs }));
    this.#epochs.advance(this.#reader);
    return views;
  }

  /**
   * Returns the machines for `host` that autostart could ask their worker host to start, nearest
   * first.
   */
  dormantMachines(host: string, nowMs: number): DormantMachine[] {
    const found: DormantMachine[] = [];
    this.#begin();
    const { memory, cells } = this;
    const { words } = memory;
    const block = this.#blockOf(host);
    for (let at = block + 1; at < blockEnd(words, block); at += CANDIDATE.words) {
      const cell = words[at + CANDIDATE.cell] as number;
      const generation = words[at + CANDIDATE.generation] as number;
      // A service's shared-memory slot can be disabled before the candidate list is rebuilt, so
      // check the slot itself.
      const isUp = cells.isCurrent(cell, generation) && !cells.isAvoided(cell, nowMs);
      if (isUp || cells.autostart.isRefused(cell, nowMs)) continue;
      const machine = words[(words[at + CANDIDATE.service] as number) + SERVICE.machine] as number;
      const node = loadAcquire(words, machine + MACHINE.node);
      if (node === 0 || this.hosts.isDown(loadAcquire(words, node + NODE.cell))) continue;
      found.push({
        candidate: this.#candidateAt(at),
        host: textOfName(memory, loadAcquire(words, node + NODE.actor)),
        isStopped: generation === DORMANT.stopped,
      });
    }
    this.#epochs.advance(this.#reader);
    return found;
  }

  /**
   * Calls `visit` for each service and region that receives traffic for `host`. The callback must
   * not read the routing table. Of more than `sampleMax` services, it visits an evenly spaced sample.
   */
  eachService(
    host: string,
    visit: (cell: number, generation: number, rttMs: number) => void,
    sampleMax = Infinity,
  ): void {
    this.#begin();
    const { words, floats } = this.memory;
    const block = this.#blockOf(host);
    const end = blockEnd(words, block);
    const step = Math.max(1, Math.ceil((end - block - 1) / CANDIDATE.words / sampleMax));
    for (let at = block + 1; at < end; at += step * CANDIDATE.words) {
      const cell = words[at + CANDIDATE.cell] as number;
      const generation = words[at + CANDIDATE.generation] as number;
      if (this.cells.isCurrent(cell, generation))
        visit(cell, generation, floats[at + CANDIDATE.rtt] as number);
    }
    for (const { cell, generation, rttMs } of this.#regionsOf(host)) visit(cell, generation, rttMs);
    this.#epochs.advance(this.#reader);
  }

  /** Returns the number of other regions that run the app that serves `host`. */
  countOtherRegions(host: string): number {
    this.#begin();
    const count = this.#regionsOf(host).length;
    this.#epochs.advance(this.#reader);
    return count;
  }

  /** Returns the candidate that represents another region for `host`, or null if there is none. */
  regionOf(host: string, region: string): Candidate | null {
    this.#begin();
    const name = region.toLowerCase();
    const found = this.#regionsOf(host).find((one) => one.region.toLowerCase() === name) ?? null;
    this.#epochs.advance(this.#reader);
    return found;
  }

  isExcluded(at: number, excluded: readonly string[]): boolean {
    return this.#isExcluded(this.#candidateAt(at), excluded);
  }

  #isExcluded(candidate: Candidate, excluded: readonly string[]): boolean {
    if (excluded.length > 0 && excluded.includes(candidate.key)) return true;
    return this.#filter?.admits(candidate) === false;
  }

  /** Starts a read and then determines which buffer is active. */
  #begin(): void {
    this.#epochs.advance(this.#reader);
    const active = loadAcquire(this.#active, 0);
    if (active === this.#activeBefore) return;
    this.#activeBefore = active;
    this.memory = this.#memories[activeBufferIndex(active)] as TableMemory;
    this.#hostnames = new TextIndex(this.memory, ROOT.hostnames, HOSTNAME.text);
    this.#apps = new TextIndex(this.memory, ROOT.apps, APP.text);
    this.#routes = new RouteFinder(this.memory);
    this.#regions = new RegionCandidates(this.memory, (appId) => this.#nearestOf(appId));
    // Service revision numbers are valid only within one table, so drop all cached objects.
    this.#cached.length = 0;
    this.#ids.fill(0);
    this.#recent = new RecentHosts();
    this.#settings = new SettingsCache(storedSettingsOf);
  }

  #blockOf(host: string): number {
    const route = this.#routeAt(host);
    return route === 0 ? 0 : loadAcquire(this.memory.words, route + APP.block);
  }

  #regionsOf(host: string): readonly Candidate[] {
    return this.#regions.of(this.#appAt(host));
  }

  #nearestOf(appId: string): Candidate | null {
    const block = this.#blockOf(appRouteOf(appId));
    // Bypass the cache, because a cached candidate has the RTT from when it was created.
    return block === 0 ? null : this.#read(block + 1);
  }

  /** Returns the offset of the route for `host`, or 0 if there is none. */
  #routeAt(host: string): number {
    if (isAppRoute(host)) {
      const { parts, key } = this.#appRoutes.get(host, this.memory);
      const app = this.#apps.findPacked(key);
      return parts.service === null ? app : this.#routes.find(app, parts.service);
    }
    const hostname = this.#hostnameAt(host);
    return hostname === 0
      ? 0
      : Math.max(0, loadAcquire(this.memory.words, hostname + HOSTNAME.route));
  }

  /** Returns the offset of the app for `host`, even if the app lacks the service that `host` names. */
  #appAt(host: string): number {
    if (isAppRoute(host)) return this.#apps.findPacked(this.#appRoutes.get(host, this.memory).key);
    return appOfRoute(this.memory.words, this.#routeAt(host));
  }

  #hostnameAt(host: string): number {
    const { words } = this.memory;
    const changed = loadAcquire(words, ROOT.hostnamesChanged);
    let hostname = this.#recent.find(host, changed);
    if (hostname === 0) {
      hostname = findHostname(this.#hostnames, host);
      this.#recent.keep(host, hostname);
    }
    return hostname;
  }

  #candidateAt(at: number): Candidate {
    const { words } = this.memory;
    const cell = words[at + CANDIDATE.cell] as number;
    if (cell === 0) return this.#read(at);
    const place = cell & CACHE_MASK;
    const ids = this.#ids;
    const generation = words[at + CANDIDATE.generation] as number;
    const stamp = words[at + CANDIDATE.stamp] as number;
    const id = place * 4;
    if (ids[id] === cell && ids[id + 1] === generation && ids[id + 2] === stamp) {
      return this.#cached[place] as Candidate;
    }
    const candidate = this.#read(at);
    while (this.#cached.length <= place) this.#cached.push(undefined);
    this.#cached[place] = candidate;
    ids[id] = cell;
    ids[id + 1] = generation;
    ids[id + 2] = stamp;
    return candidate;
  }

  #read(at: number): Candidate {
    const { memory } = this;
    const { words, floats } = memory;
    const service = words[at + CANDIDATE.service] as number;
    const machine = words[service + SERVICE.machine] as number;
    const app = loadAcquire(words, machine + MACHINE.app);
    const node = loadAcquire(words, machine + MACHINE.node);
    const hostRegion = node === 0 ? 0 : loadAcquire(words, node + NODE.region);
    const hostCell = words[at + CANDIDATE.host] as number;
    const soft = words[at + CANDIDATE.soft] as number;
    const rttMs = floats[at + CANDIDATE.rtt] as number;
    const machineId = readText(memory, machine + MACHINE.text);
    const serviceName = textOfName(memory, words[service + SERVICE.name] as number);
    const protocol = textOfName(memory, words[service + SERVICE.protocol] as number);
    const { isTls, isHttp2, skipsVerification } = httpProtocolOf(protocol) ?? PLAIN;
    const serverName = isTls ? serverNameOf(memory, machine, serviceName) : undefined;
    const address = service + SERVICE.address;
    const { host, port, via } = readPlace(memory, address) ?? NOWHERE;
    const source = sourceChoiceOf({ host, protocol }, connectAsOf(memory, machine, serviceName));
    // Without spreads, all candidates have one hidden class and keep their fields in one allocation.
    return {
      key: `${machineId}/${serviceName}@${readAddress(memory, address)}${protocolSuffix(protocol)}${serverName ? `+${serverName}` : ""}${source === "remote" ? "+remote" : ""}`,
      appId: app === 0 ? "" : readText(memory, app + APP.text),
      machineId,
      serviceName,
      version: versionOf(memory, machine),
      host,
      port,
      via,
      source,
      isTls,
      skipsVerification,
      serverName,
      isHttp2,
      isRegion: false,
      isGateway: protocol === GATEWAY_PROTOCOL,
      nodeId: node === 0 ? "" : readText(memory, node + NODE.text),
      region: textOfName(memory, loadAcquire(words, machine + MACHINE.region) || hostRegion),
      softLimit: soft === NO_LIMIT ? Infinity : soft,
      hardLimit: words[at + CANDIDATE.hard] as number,
      rttMs: Math.round(rttMs * 1_000) / 1_000,
      isMeasured:
        (words[at + CANDIDATE.stamp] as number) < 0 || this.hosts.distance(hostCell) === rttMs,
      cell: words[at + CANDIDATE.cell] as number,
      generation: words[at + CANDIDATE.generation] as number,
      hostCell,
    };
  }
}

const PLAIN_REQUEST: PickTraits = { isLocal: false };
const PLAIN = { isTls: false, isHttp2: false, skipsVerification: undefined };
const NOWHERE = { host: "", port: 0, via: undefined };
const NO_LIMIT = 0x7fff_ffff;
/**
 * Index mask for each thread's candidate cache, which has 65,536 entries of about 500 bytes each.
 */
const CACHE_MASK = 0xffff;

function storedSettingsOf(column: string, serial: number): StoredSettings {
  return { column, serial };
}
