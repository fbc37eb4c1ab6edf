/**
 * Measures a simulated fleet in phases: idle, while machines are published and deleted, while its
 * edges share limits, and after hosts die. All times are virtual, so the figures depend only on the
 * setup. A phase throws if the fleet does not behave correctly.
 */
import { percentile } from "#bench/support/measure.ts";
import { encodeBroadcast } from "#replica/core/wire/uni-payload.ts";
import type { ModelWrite } from "#replica/sim/model-store.ts";
import { writeOf } from "#replica/sim/region-rows-fixture.ts";
import { DirectLinks, type Sent } from "./direct-links.ts";
import {
  type Activity,
  DASHBOARD_PERIOD_MS,
  startDashboard,
  startHardLimits,
  startRateLimits,
} from "./edge-traffic.ts";
import { Fleet, type FleetHost, type FleetSetup } from "./fleet.ts";

export interface FleetFigures {
  readonly replicas: number;
  readonly edges: number;
  readonly longestOneWayMs: number;
  readonly idle: IdleFigures;
  readonly changes: ChangeFigures;
  /** Direct messages that an edge sends per second. */
  readonly hardLimits: Sent;
  readonly rateLimits: Sent;
  /** Direct messages that all edges together send per second for one open dashboard. */
  readonly dashboard: Sent;
  /** Longest time from a host's death until every other replica has marked it down. */
  readonly deadHostMs: number;
}

/** Bytes that a host sends per second. */
interface IdleFigures {
  readonly workerBytes: number;
  readonly edgeBytes: number;
}

interface ChangeFigures {
  /** For each change, the time from its commit until 99.9% of the replicas have stored it. */
  readonly spreadMs: readonly number[];
  /** Mean encoded size of a change. */
  readonly changeBytes: number;
  /** Broadcast bytes per change and replica. */
  readonly broadcastBytes: number;
  /** Sync bytes per replica and second. */
  readonly syncBytes: number;
}

/** Runs all phases on a new fleet. `onProgress` receives the result of each as it finishes. */
export function measureFleet(
  setup: FleetSetup & { readonly changes: number },
  onProgress: (text: string) => void = () => {},
): FleetFigures {
  const fleet = new Fleet(setup);
  const links = new DirectLinks(fleet);
  fleet.run(SETTLING_MS);
  onProgress("started");
  const idle = measureIdle(fleet, links);
  onProgress(
    `an idle worker host sends ${Math.round(idle.workerBytes)} bytes/s, and an edge ${Math.round(idle.edgeBytes)}`,
  );
  const changes = measureChanges(fleet, setup.changes);
  const [p50, p99] = [0.5, 0.99].map((share) => Math.round(percentile(changes.spreadMs, share)));
  onProgress(
    `changes take ${p50} ms (p50) and ${p99} ms (p99), and ${Math.round(changes.broadcastBytes)} bytes per replica`,
  );
  const edges = fleet.edges.length;
  const perEdge = ({ datagrams, bytes }: Sent): Sent => {
    return { datagrams: datagrams / edges, bytes: bytes / edges };
  };
  const hardLimits = perEdge(measureActivity(fleet, links, startHardLimits, "limits", 1_000));
  const rateLimits = perEdge(measureActivity(fleet, links, startRateLimits, "rates", 1_000));
  const dashboard = measureActivity(fleet, links, startDashboard, "fleet", DASHBOARD_PERIOD_MS);
  onProgress(
    `an edge sends ${Math.round(hardLimits.bytes)} bytes/s for hard limits, and ${Math.round(rateLimits.bytes)} for rate limits`,
  );
  const deadHostMs = measureDeadHosts(fleet);
  if (links.stale.size > 0) throw new Error(`${links.stale.size} edges became stale`);
  const { replicas } = setup;
  const { longestOneWayMs } = fleet;
  const messages = { hardLimits, rateLimits, dashboard };
  return { replicas, edges, longestOneWayMs, idle, changes, ...messages, deadHostMs };
}

function measureIdle(fleet: Fleet, links: DirectLinks): IdleFigures {
  const { edges, workers } = fleet;
  const bytesOf = (host: FleetHost): number => {
    const { sendBudget, broadcast } = host.driver.core;
    const { swimBytes, syncBytes } = sendBudget.stats;
    return swimBytes + syncBytes + broadcast.stats.bytesSent + links.bytesSentBy(host);
  };
  const workerBytes = startRate(fleet, workers, bytesOf);
  const edgeBytes = startRate(fleet, edges, bytesOf);
  fleet.run(IDLE_MS);
  return { workerBytes: workerBytes(), edgeBytes: edgeBytes() };
}

/** Lets random worker hosts publish machines. Every third change deletes one, which is urgent. */
function measureChanges(fleet: Fleet, count: number): ChangeFigures {
  const { hosts, workers, prng } = fleet;
  // Plumtree first has to prune its redundant links.
  const isTree = hosts[0]!.driver.core.broadcast.links !== null;
  const published: { host: FleetHost; id: string }[] = [];
  let serial = 0;
  const change = (): void => {
    serial += 1;
    const doomed = serial % 3 === 0 ? published.shift() : undefined;
    const { host, id } = doomed ?? { host: prng.pick(workers)!, id: `machine-${serial}` };
    if (doomed === undefined) published.push({ host, id });
    const writes = machineWrites(host, id, doomed === undefined);
    host.driver.write((ts) => host.store.transact(writes, ts));
    fleet.run(CHANGE_GAP_MS);
  };
  for (let at = 0; isTree && at < TREE_WARM_UP_CHANGES; at += 1) change();
  if (isTree) fleet.run(SPREAD_MS);
  const arrivals = watchArrivals(fleet);
  const broadcastRate = startRate(
    fleet,
    hosts,
    ({ driver }) => driver.core.broadcast.stats.bytesSent,
  );
  const syncRate = startRate(fleet, hosts, ({ driver }) => driver.core.sendBudget.stats.syncBytes);
  for (let at = 0; at < count; at += 1) change();
  const syncBytes = syncRate();
  fleet.run(SPREAD_MS);
  const broadcastBytes = (broadcastRate() * (count * CHANGE_GAP_MS + SPREAD_MS)) / 1_000 / count;
  const isComplete = (): boolean =>
    arrivals.every(({ afterMs }) => afterMs.length === hosts.length);
  runUntil(fleet, isComplete, "some changes did not reach every replica");
  if (new Set(hosts.map(({ store }) => store.rows.digest())).size > 1) {
    throw new Error("the replicas have different rows");
  }
  const spreadMs = arrivals.map(({ afterMs }) => percentile(afterMs, 0.999));
  const changeBytes = arrivals.reduce((sum, { bytes }) => sum + bytes, 0) / count;
  return { spreadMs, changeBytes, broadcastBytes, syncBytes };
}

function machineWrites({ driver, region }: FleetHost, id: string, exists: boolean): ModelWrite[] {
  const owner = { node_id: driver.address, updated_at: "17700000" };
  const machine = { app_id: "storefront", region: region.name, state: "started", ...owner };
  const limits = { soft_limit: "20", hard_limit: "25" };
  const service = { address: "[fdaa:0:1::2]:8080", protocol: "http", ...limits, ...owner };
  return [
    writeOf("machines", [id], exists ? machine : null),
    writeOf("services", [id, "web"], exists ? service : null),
  ];
}

interface Arrivals {
  readonly committedMs: number;
  readonly bytes: number;
  /** Time from the commit until each replica had stored the change. */
  readonly afterMs: number[];
}

/** Returns a list that gains an entry with each commit from now on. */
function watchArrivals({ hosts, queue }: Fleet): Arrivals[] {
  const all: Arrivals[] = [];
  const byVersion = new Map<string, Arrivals>();
  for (const { observer, store } of hosts) {
    observer.onCommit = ({ version, changesets }) => {
      const bytes = changesets.reduce((sum, one) => sum + encodeBroadcast(one, 0).length, 0);
      all.push({ committedMs: queue.nowMs, bytes, afterMs: [0] });
      byVersion.set(`${store.actorId} ${version}`, all.at(-1)!);
    };
    observer.onApplied = (outcomes) => {
      for (const { kind, changeset } of outcomes) {
        if (kind !== "applied") continue;
        // Sync reports a version as empty if its machine has been deleted since.
        const { start, end } =
          changeset.kind === "empty"
            ? changeset.versions
            : { start: changeset.version, end: changeset.version };
        for (let version = start; version <= end; version += 1) {
          const arrivals = byVersion.get(`${changeset.actorId} ${version}`);
          arrivals?.afterMs.push(queue.nowMs - arrivals.committedMs);
        }
      }
    };
  }
  return all;
}

/**
 * Returns what all hosts send per second on a topic, once the edges have discovered each other.
 * `periodMs` is the interval of the activity's periodic messages.
 */
function measureActivity(
  fleet: Fleet,
  links: DirectLinks,
  activity: Activity,
  topic: string,
  periodMs: number,
): Sent {
  const stop = activity(fleet, links);
  fleet.run(DISCOVERY_MS);
  const before = { ...links.sentOn(topic) };
  fleet.run(periodMs);
  stop();
  const rateOf = (name: keyof Sent): number =>
    ((links.sentOn(topic)[name] - before[name]) * 1_000) / periodMs;
  return { datagrams: rateOf("datagrams"), bytes: rateOf("bytes") };
}

/** Kills worker hosts one after another, at different phases of their neighbours' heartbeats. */
function measureDeadHosts(fleet: Fleet): number {
  const { hosts, queue, prng } = fleet;
  const victims = prng.sample(fleet.workers, DEAD_HOSTS);
  const diedMs = new Map<string, number>();
  let longestMs = 0;
  for (const { observer } of hosts) {
    observer.onSwimEvent = (event) => {
      if (event.kind !== "memberDown") return;
      const sinceMs = diedMs.get(event.actor.id);
      if (sinceMs === undefined) throw new Error(`${event.actor.addr} was wrongly marked down`);
      longestMs = Math.max(longestMs, queue.nowMs - sinceMs);
    };
  }
  for (const { driver, store } of victims) {
    fleet.run(prng.next() * 3_000);
    driver.stop(false);
    diedMs.set(store.actorId, queue.nowMs);
    const isAware = (host: FleetHost): boolean =>
      host.driver.isStopped || host.driver.core.swim.memberById(store.actorId)?.state === "down";
    runUntil(fleet, () => hosts.every(isAware), "a dead host was not marked down everywhere");
  }
  return longestMs;
}

/** Returns a function that returns the mean growth of a counter per host and second since now. */
function startRate(
  { queue }: Fleet,
  hosts: readonly FleetHost[],
  counter: (host: FleetHost) => number,
): () => number {
  const total = (): number => hosts.reduce((sum, host) => sum + counter(host), 0);
  const before = total();
  const startedMs = queue.nowMs;
  return () => ((total() - before) * 1_000) / hosts.length / (queue.nowMs - startedMs);
}

function runUntil(fleet: Fleet, holds: () => boolean, failure: string): void {
  for (let waitedMs = 0; !holds(); waitedMs += 250) {
    if (waitedMs >= TIMEOUT_MS) throw new Error(`${failure} within ${TIMEOUT_MS / 1_000} s`);
    fleet.run(250);
  }
}

/** Time until sync has backed off to its longest interval, and the edges have found each other. */
const SETTLING_MS = 25_000;
/** A multiple of every period of an idle replica, except the five minutes between announcements. */
const IDLE_MS = 60_000;
/** Time in which edges with traffic greet each other. */
const DISCOVERY_MS = 1_000;
/** With this gap, 100 changes span the longest interval between sync rounds. */
const CHANGE_GAP_MS = 150;
const TREE_WARM_UP_CHANGES = 60;
/** Time after a commit in which all of its broadcast rounds are sent. */
const SPREAD_MS = 1_500;
const DEAD_HOSTS = 3;
const TIMEOUT_MS = 120_000;
