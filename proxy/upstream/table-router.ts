/**
 * Implements the engine's `Router` interface on top of a routing table.
 *
 * The table's candidates are passed to the engine as upstreams, and every pick returns the same
 * result object, so nothing is allocated per request.
 */
import { isLoopbackHost } from "#base/net/host-port.ts";
import { decodeTcpService } from "#model/rows/tcp-claims.ts";
import type { AppUse } from "#routing/table/places/distance-survey.ts";
import type { TableReader } from "#routing/table/table-reader.ts";
import { isAppRoute, type RouteParts } from "#routing/table/app-routes.ts";
import { gatewaysBehindOf, gatewaysOf } from "#routing/regions/global-rows.ts";
import { AttemptTracker, type TrackerOptions } from "#routing/pick/attempt-tracker.ts";
import type { AttemptFacts } from "#routing/pick/attempt-facts.ts";
import { NO_STEERING, SteeredPicker } from "#routing/pick/steering.ts";
import type { Candidate, NoPickReason, StoredSettings } from "#routing/types.ts";
import type { AttemptOutcome, NoPickCode, Pick, PickRequest, Router, Upstream } from "./types.ts";
import { GatewayMisses } from "./core/gateway-misses.ts";
import { ReportWindow } from "./core/report-window.ts";

export interface TableRouterOptions {
  readonly table: TableReader;
  /** Milliseconds of a monotonic clock that all threads of the process share. See `sharedNowMs`. */
  readonly nowMs: (threadNowMs?: number) => number;
  /** Called when a host's measured distance no longer matches its position in the routing table. */
  readonly onHostMoved: (nodeId: string) => void;
  /** Called every few seconds for each app that receives requests. If absent, only hosts are measured. */
  readonly onAppUsed?: ((use: AppUse) => void) | undefined;
  /**
   * If absent, responses do not affect picks, and an app without a healthy machine uses all of its
   * machines.
   */
  readonly health?: RouterHealth;
}

/** Settings and callbacks for outlier ejection and panic mode. */
export interface RouterHealth extends TrackerOptions {
  readonly latencyFactor: number;
  readonly healthyShareMin: number;
  readonly failsInPanic: boolean;
  readonly onPanic: () => void;
  readonly onConnectFailed?: (upstream: Upstream, code: string) => void;
}

/** Routes requests according to a routing table. */
export class TableRouter implements Router {
  readonly #table: TableReader;
  readonly #picker: SteeredPicker;
  readonly #nowMs: TableRouterOptions["nowMs"];
  readonly #onHostMoved: (nodeId: string) => void;
  readonly #onAppUsed: TableRouterOptions["onAppUsed"];
  readonly #reportedApps = new ReportWindow();
  readonly #reportedIps = new ReportWindow();
  /** Time of each host's last slow RTT sample, by its slot. The number of slots is fixed. */
  readonly #slowSampleMsByHost = new Map<number, number>();
  readonly #health: RouterHealth | undefined;
  readonly #tracker: AttemptTracker | undefined;
  #pickedAtMs = 0;
  readonly #misses = new GatewayMisses();
  /** The regions that have recently declined a request, by route. */
  readonly #declines = new GatewayMisses();
  readonly #picked = {
    kind: "upstream" as const,
    upstream: NO_CANDIDATE,
    reason: "",
    appId: "",
    hasAlternative: false,
  };
  /**
   * False until the routing table has loaded a snapshot. Until then, a missing app is reported as
   * "not ready".
   */
  isReady = false;

  constructor({ table, nowMs, onHostMoved, onAppUsed, health }: TableRouterOptions) {
    this.#table = table;
    this.#picker = new SteeredPicker(table);
    this.#nowMs = nowMs;
    this.#onHostMoved = onHostMoved;
    this.#onAppUsed = onAppUsed;
    this.#health = health;
    this.#tracker = health && new AttemptTracker(table, health);
    table.latencyFactor = health?.latencyFactor ?? 0;
    table.healthyShareMin = health?.healthyShareMin ?? 0;
  }

  pick(request: PickRequest): Pick {
    const nowMs = (this.#pickedAtMs = this.#nowMs(request.threadNowMs));
    const { candidate, reason, isPanic } = this.#picker.pick(request, request.excluded, nowMs);
    if (isPanic) {
      if (request.isDryRun !== true) this.#health?.onPanic();
      if (this.#health?.failsInPanic === true) return UNHEALTHY;
    }
    if (candidate === null) {
      if (reason !== "allFull" && this.#leadsToTcp(request.route)) return NOT_HTTP;
      return this.isReady ? NO_PICKS[reason as NoPickReason] : NOT_READY;
    }
    this.#picked.appId = candidate.appId;
    if (candidate.isRegion && reason === "overflow")
      return this.#overflow(request, candidate, nowMs);
    if (candidate.isRegion) return this.#pickGateway(request, request.excluded, candidate, nowMs);
    if (reason === "lastResort" && this.isHostDown(candidate) && request.mayDecline === true)
      return HOST_DOWN;
    this.#picked.upstream = candidate;
    this.#picked.reason = reason;
    return this.#picked;
  }

  findHealthy(request: PickRequest, excluded: readonly string[]): Upstream | null {
    const nowMs = (this.#pickedAtMs = this.#nowMs());
    const { candidate, reason } = this.#picker.pick(request, excluded, nowMs);
    if (candidate?.isRegion !== true) return reason === "lastResort" ? null : candidate;
    const pick = this.#pickGateway(request, excluded, candidate, nowMs);
    if (pick.kind === "none" || pick.reason === "lastResort") return null;
    const gateway = pick.upstream as Candidate;
    const isUnreachable =
      this.#table.cells.isAvoided(gateway.cell, nowMs) || this.isHostDown(gateway);
    return isUnreachable ? null : gateway;
  }

  /** Picks a gateway of the region to which a request overflows, or picks again if none is healthy. */
  #overflow(request: PickRequest, region: Candidate, nowMs: number): Pick {
    const { excluded } = request;
    const isTried =
      excluded.includes(region.nodeId) ||
      excluded.includes(revisitKeyOf(region.region)) ||
      excluded.includes(declinedKeyOf(region.region)) ||
      this.#recentDeclines(request, nowMs).includes(region.region);
    const missed = this.#misses.keysOf(region.appId, nowMs);
    const gateway = isTried
      ? null
      : this.#healthyGateway(region.nodeId, [...excluded, ...missed], [], nowMs);
    if (gateway === null) {
      const {
        host,
        route,
        method,
        target,
        attempt,
        isLocal,
        steering,
        mayOverflow = false,
      } = request;
      const same = { host, route, method, target, attempt, isLocal, steering, mayOverflow };
      const { defersRetest = false } = request;
      return this.pick({ ...same, defersRetest, excluded: [...excluded, region.key] });
    }
    this.#picked.upstream = gateway;
    this.#picked.reason = "overflow";
    this.#picked.hasAlternative = true;
    return this.#picked;
  }

  #leadsToTcp(host: string): boolean {
    return decodeTcpService(this.#table.routeOf(host)?.service ?? null) !== null;
  }

  /**
   * Picks a gateway for a request that no healthy machine of this region can serve. The order is:
   * 1. the nearest healthy gateway of the nearest region that the request has not tried;
   * 2. another healthy gateway of a region in which one gateway did not know the app, or a healthy gateway
   *    of a region that has recently declined another request;
   * 3. an unhealthy machine of this region;
   * 4. a healthy gateway whose routing table may be stale (`behind`);
   * 5. a healthy gateway of a region that has declined this request, because its hosts are down;
   * 6. an unreachable gateway of a region that the request has not tried.
   */
  #pickGateway(
    request: PickRequest,
    tried: readonly string[],
    first: Candidate,
    nowMs: number,
  ): Pick {
    const missed = this.#misses.keysOf(first.appId, nowMs);
    const recentDeclines = this.#recentDeclines(request, nowMs);
    const untried: Candidate[] = [];
    const revisited: Candidate[] = [];
    const declined: Candidate[] = [];
    let excluded = tried;
    let next: Candidate | null = first;
    this.#picked.hasAlternative = this.#table.countOtherRegions(request.route) > 1;
    while (next?.isRegion === true) {
      // A region's `nodeId` is the name of its group of gateways.
      const isLeft = !tried.includes(next.nodeId);
      if (tried.length > 0 && tried.includes(declinedKeyOf(next.region))) {
        if (isLeft) declined.push(next);
      } else if (tried.length > 0 && tried.includes(revisitKeyOf(next.region))) {
        if (isLeft) revisited.push(next);
      } else if (isLeft && recentDeclines.includes(next.region)) revisited.push(next);
      else if (isLeft) {
        const gateway = this.#healthyGateway(next.nodeId, tried, missed, nowMs);
        if (gateway !== null) return this.#pickedGateway(gateway);
        untried.push(next);
      }
      excluded = [...excluded, next.key];
      next = this.#picker.pick(request, excluded, nowMs).candidate;
    }
    const firstHealthy = (groups: readonly string[]): Candidate | null => {
      for (const group of groups) {
        const gateway = this.#healthyGateway(group, tried, missed, nowMs);
        if (gateway !== null) return gateway;
      }
      return null;
    };
    const fallback =
      firstHealthy(revisited.map(({ nodeId }) => nodeId)) ??
      next ??
      firstHealthy([...untried, ...revisited].map(({ region }) => gatewaysBehindOf(region)));
    if (fallback !== null) return this.#pickedGateway(fallback);
    this.#picked.hasAlternative = false;
    const returned = firstHealthy(
      declined.flatMap((one) => [one.nodeId, gatewaysBehindOf(one.region)]),
    );
    if (returned !== null) return this.#pickedGateway(returned);
    const deferred = revisited.filter(({ region }) => recentDeclines.includes(region));
    return this.#pickUnreachableGateway([...untried, ...deferred, ...declined], tried, nowMs);
  }

  /**
   * Returns the regions that have recently declined the request's route, after adding those that have declined
   * this request. A client can steer its request to a host that is down, so steered requests take no part.
   */
  #recentDeclines({ route, steering, excluded }: PickRequest, nowMs: number): readonly string[] {
    if (steering !== NO_STEERING) return NO_REGIONS;
    for (const key of excluded)
      if (key.startsWith(DECLINED)) this.#declines.add(route, key.slice(DECLINED.length), nowMs);
    return this.#declines.keysOf(route, nowMs);
  }

  /** Picks a healthy gateway from `group`, preferring those that are not in `missed`. */
  #healthyGateway(
    group: string,
    tried: readonly string[],
    missed: readonly string[],
    nowMs: number,
  ): Candidate | null {
    const excluded = missed.length === 0 ? tried : [...tried, ...missed];
    const { candidate, reason } = this.#table.pick(group, excluded, nowMs);
    if (candidate !== null && reason !== "lastResort") return candidate;
    return missed.length === 0 ? null : this.#healthyGateway(group, tried, [], nowMs);
  }

  #pickUnreachableGateway(
    regions: readonly Candidate[],
    tried: readonly string[],
    nowMs: number,
  ): Pick {
    let isAnyKnown = tried.length > 0;
    for (const groupOf of [gatewaysOf, gatewaysBehindOf]) {
      for (const { region } of regions) {
        const { candidate, reason } = this.#table.pick(groupOf(region), tried, nowMs);
        if (candidate !== null) return this.#pickedGateway(candidate);
        isAnyKnown ||= reason !== "noApp";
      }
    }
    return isAnyKnown ? NO_GATEWAY : UNKNOWN_REGION;
  }

  /** Returns a pick of a gateway, or of a local machine that is a last resort. */
  #pickedGateway(candidate: Candidate): Pick {
    this.#picked.upstream = candidate;
    this.#picked.reason = candidate.isGateway ? "region" : "lastResort";
    return this.#picked;
  }

  keysElsewhere({ key, region }: Upstream, route: string, code: string): readonly string[] {
    if (code === "ROUTE_HOST_DOWN") return [declinedKeyOf(region)];
    const isUnknown = UNKNOWN_TO_GATEWAY.has(code);
    if (isUnknown || UNREACHABLE_FROM_GATEWAY.has(code)) {
      this.#misses.add(this.appOf(route), key, this.#nowMs());
    }
    return [key, isUnknown ? revisitKeyOf(region) : gatewaysOf(region)];
  }

  started(upstream: Upstream): boolean {
    return this.#table.started(upstream as Candidate);
  }

  finished(upstream: Upstream, _outcome: AttemptOutcome): void {
    this.#table.finished(upstream as Candidate);
  }

  recordStart(upstream: Upstream, facts: AttemptFacts): void {
    // A pick has just read the clock, unless the client's connection is bound to its machine.
    const nowMs = facts.isPinned ? this.#nowMs() : this.#pickedAtMs;
    this.#tracker?.start(upstream as Candidate, facts, nowMs);
  }

  recordOpen(upstream: Upstream, facts: AttemptFacts): void {
    this.#tracker?.open(upstream as Candidate, facts, this.#nowMs());
  }

  recordBody(facts: AttemptFacts): void {
    this.#tracker?.beginBody(facts, this.#nowMs());
  }

  recordEnd(upstream: Upstream, facts: AttemptFacts): void {
    this.#tracker?.end(upstream as Candidate, facts, this.#nowMs(facts.endedAtMs));
  }

  settingsOf(host: string): StoredSettings | null {
    return this.#table.settingsOf(host);
  }

  suspensionSerial(): number {
    return this.#table.suspensionSerial();
  }

  appOf(host: string): string {
    return this.#table.appOf(host);
  }

  hostnameOf(host: string): string {
    return this.#table.hostnameOf(host);
  }

  broadRouteOf(host: string): RouteParts | null {
    return this.#table.broadRouteOf(host);
  }

  serviceOf(host: string): string {
    return this.#table.serviceOf(host);
  }

  existingAppOf(route: string): string {
    return isAppRoute(route) && !this.#table.hasApp(route) ? "" : this.#table.appOf(route);
  }

  connectFailed(upstream: Upstream, code: string): void {
    this.#table.connectFailed(upstream as Candidate, this.#nowMs());
    this.#health?.onConnectFailed?.(upstream, code);
  }

  /** Returns whether the latest connect to an upstream has failed, on any thread. */
  isUnreachable(upstream: Upstream): boolean {
    return this.#table.cells.isUnreachable((upstream as Candidate).cell);
  }

  /** Records a successful probe. The cell of an upstream that has left service may belong to another one. */
  clearBackoff(upstream: Upstream): void {
    if (!this.isGone(upstream)) this.#table.cells.clearBackoff((upstream as Candidate).cell);
  }

  /**
   * Records a connect time, but at most one slow sample per host and second. A busy event loop inflates
   * many samples in a row. If they raised the distance, the table thread would sort all of the host's
   * machines again and again, which makes the edge busier still.
   */
  connectRtt(upstream: Upstream, ms: number): void {
    const candidate = upstream as Candidate;
    const { hostCell, host: ip, appId, nodeId } = candidate;
    // Only the table thread can decide whether any other address belongs to the machine's publisher.
    if (!candidate.isGateway && candidate.via === undefined && !isLoopbackHost(ip)) {
      if (this.#reportedIps.admit(ip, this.#nowMs()))
        this.#onAppUsed?.({ appId, connect: { ip, nodeId, rttMs: ms } });
      return this.#table.cells.clearBackoff(candidate.cell);
    }
    if (this.#table.hosts.isSlowSample(hostCell, ms)) {
      const nowMs = this.#nowMs();
      const lastMs = this.#slowSampleMsByHost.get(hostCell) ?? -Infinity;
      if (nowMs - lastMs < SLOW_SAMPLE_INTERVAL_MS)
        return this.#table.cells.clearBackoff(candidate.cell);
      this.#slowSampleMsByHost.set(hostCell, nowMs);
    }
    if (this.#table.connected(candidate, ms)) this.#onHostMoved(candidate.nodeId);
  }

  noteUse({ appId, isGateway }: Upstream): void {
    if (!isGateway && this.#reportedApps.admit(appId, this.#nowMs())) this.#onAppUsed?.({ appId });
  }

  isHostDown(upstream: Upstream): boolean {
    return this.#table.hosts.isDown((upstream as Candidate).hostCell);
  }

  canOriginFailOver({ isLocal, route }: PickRequest): boolean {
    return isLocal && this.#table.countOtherRegions(route) > 0;
  }

  isGone(upstream: Upstream): boolean {
    return !this.#table.isCurrent(upstream as Candidate);
  }
}

/**
 * Returns the marker in a request's tried keys for a region whose other gateways may still serve
 * it.
 */
function revisitKeyOf(region: string): string {
  return `revisit/${gatewaysOf(region)}`;
}

/** Returns the marker in a request's tried keys for a region that has declined it. */
function declinedKeyOf(region: string): string {
  return DECLINED + region;
}

function noPick(code: NoPickCode): Pick {
  return { kind: "none", code };
}

/**
 * Errors from a gateway whose routing table may lack rows that the region's other gateways have.
 */
const UNKNOWN_TO_GATEWAY: ReadonlySet<string> = new Set([
  "ROUTE_NO_APP",
  "ROUTE_NO_MACHINE",
  "ROUTE_REGION_LOOP",
  "ROUTE_NOT_READY",
]);
/**
 * Errors from a gateway that may be unable to reach the app's machines. Only later requests try the
 * region's other gateways, because if the machines are dead, each attempt would wait for them
 * again.
 */
const UNREACHABLE_FROM_GATEWAY: ReadonlySet<string> = new Set([
  "UPSTREAM_CONNECT",
  "UPSTREAM_CONNECT_TIMEOUT",
  "ROUTE_UNHEALTHY",
]);
const NO_PICKS: Readonly<Record<NoPickReason, Pick>> = {
  noApp: noPick("ROUTE_NO_APP"),
  noMachine: noPick("ROUTE_NO_MACHINE"),
  onlyElsewhere: noPick("ROUTE_REGION_LOOP"),
  allFull: noPick("ROUTE_ALL_FULL"),
};
const NOT_HTTP: Pick = noPick("ROUTE_NOT_HTTP");
const NO_GATEWAY: Pick = noPick("ROUTE_NO_GATEWAY");
const UNKNOWN_REGION: Pick = noPick("ROUTE_REGION_UNKNOWN");
const UNHEALTHY: Pick = noPick("ROUTE_UNHEALTHY");
const HOST_DOWN: Pick = noPick("ROUTE_HOST_DOWN");
const DECLINED = "declined/";
const NO_REGIONS: readonly string[] = [];
const NOT_READY: Pick = noPick("ROUTE_NOT_READY");
/** Placeholder in the reused result object until the first pick. */
const NO_CANDIDATE: Candidate = {
  key: "",
  appId: "",
  machineId: "",
  serviceName: "",
  host: "",
  port: 0,
  isTls: false,
  isHttp2: false,
  isRegion: false,
  isGateway: false,
  nodeId: "",
  region: "",
  softLimit: 0,
  hardLimit: 0,
  rttMs: 0,
  isMeasured: false,
  cell: 0,
  generation: 0,
  hostCell: 0,
};

const SLOW_SAMPLE_INTERVAL_MS = 1_000;
