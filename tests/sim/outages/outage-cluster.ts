/**
 * The cluster in which an outage scenario plays: edges and worker hosts in three regions, with the
 * default config and real databases, on the simulated network and clock.
 */
import { setImmediate } from "node:timers/promises";
import { createPrng } from "#base/prng.ts";
import { readSchemaFiles } from "#proxy/process/replicas/schema-sources.ts";
import type { SwimPacket } from "#replica/core/swim/packet.ts";
import type { SessionMessage } from "#replica/core/sync/messages.ts";
import { EventQueue } from "#replica/sim/event-queue.ts";
import { FrameDecoder } from "#replica/sim/sim-codec.ts";
import type { SimNetwork } from "#replica/sim/sim-network.ts";
import type { SimReplicaTraits } from "#replica/sim/sim-replica-options.ts";
import { Trace } from "#replica/sim/trace.ts";
import { StoreFolder } from "#replica/store/store-fixture.ts";
import type { StoreOptions } from "#replica/store/store.ts";
import { createWan, DEFAULT_TRAITS, drawActorId, REGIONS } from "../wide-area.ts";
import { SimEdge, type SimEdgeOptions } from "./sim-edge.ts";
import { SqliteHost } from "./sqlite-host.ts";

export interface OutageRun {
  readonly seed: number;
  readonly replicas: number;
  readonly isProtected: boolean;
}

export interface TimelineEntry {
  /** Virtual time since the cluster was healthy. */
  readonly atMs: number;
  readonly text: string;
  readonly isFailure: boolean;
}

export interface ClusterOptions {
  readonly traits?: Partial<SimReplicaTraits>;
  readonly store?: Partial<StoreOptions>;
  readonly edge?: SimEdgeOptions;
}

/** The smallest cluster, which has an edge and a worker host in each region. */
export const REPLICAS_MIN = 6;
/** The largest cluster. Each host has an open database. */
export const REPLICAS_MAX = 200;

export class OutageCluster {
  readonly queue = new EventQueue();
  readonly network: SimNetwork<SwimPacket, SessionMessage>;
  readonly folder = new StoreFolder();
  readonly hosts: readonly SqliteHost[];
  readonly edges: SimEdge[] = [];
  readonly timeline: TimelineEntry[] = [];
  readonly #options: ClusterOptions;
  #startedMs = 0;

  constructor({ seed, replicas }: OutageRun, options: ClusterOptions) {
    const { queue } = this;
    this.#options = options;
    const regions = REGIONS.slice(0, 3);
    const { network, places } = createWan({ queue, seed, replicas, regions });
    this.network = network;
    const prng = createPrng([seed, 1]);
    const traits = { ...DEFAULT_TRAITS, ...options.traits };
    const shared = { queue, network, traits, trace: new Trace(), frames: new FrameDecoder() };
    const schemaFiles = readSchemaFiles([]);
    this.hosts = places.map(({ address, region }, at) => {
      const row = Math.floor(at / regions.length);
      const isEdge = row % 3 === 0;
      const name = `${region.name}-${isEdge ? "edge" : "worker"}${row}`;
      const store = { schemaFiles, actorId: drawActorId(prng), ...options.store };
      return new SqliteHost({
        region,
        isEdge,
        store: this.folder.options(name, store),
        bootstrap: places.slice(0, regions.length).map((place) => place.address),
        driver: { ...shared, address, clusterId: 0, skewMs: 0, prng: createPrng([seed, 3, at]) },
      });
    });
  }

  get workers(): SqliteHost[] {
    return this.hosts.filter(({ options }) => !options.isEdge);
  }

  /** Starts the hosts, and waits until each knows the others and every edge routes to `shop`. */
  async start(): Promise<void> {
    for (const host of this.hosts) {
      host.start();
      const { name: id, store, region, options } = host;
      const { name, latitude, longitude } = region;
      const kind = options.isEdge ? "edge" : "worker";
      const node = { id, actorId: store.actorId, region: name, kind, latitude, longitude };
      host.write((_, ts) => store.putObject("nodes", { ...node, address: "" }, ts));
      if (options.isEdge) this.edges.push(new SimEdge(host, this.#options.edge ?? {}));
    }
    this.workers[0]!.publishApp("shop");
    const isComplete = ({ driver }: SqliteHost): boolean =>
      driver.core.swim.clusterSize === this.hosts.length;
    const isHealthy = (): boolean => this.hosts.every(isComplete) && this.routesTo("shop");
    if (!(await this.runUntil(isHealthy, 120_000))) throw new Error("the cluster did not start");
    await this.run(SETTLING_MS);
    this.#startedMs = this.queue.nowMs;
    const sizes = `${this.edges.length} edges and ${this.workers.length} worker hosts`;
    this.note(`${sizes} run in 3 regions`);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.edges.map((edge) => edge.stop()));
    for (const host of this.hosts) host.stop();
    this.folder.remove();
  }

  /** Returns whether every edge has a machine for each of the apps. */
  routesTo(...apps: readonly string[]): boolean {
    return this.edges.every((edge) => apps.every((app) => edge.route(app) !== null));
  }

  /** Returns whether all hosts have the same rows. */
  hasConverged(): boolean {
    const first = this.hosts[0]!.digest();
    return this.hosts.every((host) => host.digest() === first);
  }

  note(text: string): void {
    this.timeline.push({ atMs: this.queue.nowMs - this.#startedMs, text, isFailure: false });
  }

  /** Records an observation, which fails the scenario unless `isGood` is true. */
  check(isGood: boolean, text: string): void {
    this.timeline.push({ atMs: this.queue.nowMs - this.#startedMs, text, isFailure: !isGood });
  }

  /** Runs until a condition holds. The scenario fails if that takes longer than `withinMs`. */
  async expect(text: string, holds: () => boolean, withinMs: number): Promise<void> {
    const isGood = await this.runUntil(holds, withinMs);
    this.check(isGood, isGood ? text : `expected within ${withinMs / 1_000} s: ${text}`);
  }

  async run(forMs: number): Promise<void> {
    await this.runUntil(() => false, forMs);
  }

  /** Runs until a condition holds, and returns false if it does not within `withinMs`. */
  async runUntil(holds: () => boolean, withinMs: number): Promise<boolean> {
    const { queue } = this;
    for (const endMs = queue.nowMs + withinMs; !holds();) {
      if (queue.nowMs >= endMs) return false;
      queue.runUntil(queue.nowMs + STEP_MS);
      for (const edge of this.edges) edge.step(queue.nowMs);
      // Let the route builders, which read their change streams asynchronously, apply all events.
      await setImmediate();
    }
    return true;
  }
}

/** The watchdog's polling interval. */
const STEP_MS = 50;
const SETTLING_MS = 5_000;
