/**
 * A large cluster that has been running for hours, with the production state machines and the
 * default config.
 *
 * Simulating those hours would take too long, so the fleet starts in the state that they lead to.
 * Each replica has a record of every member, a connection to it and its round-trip time, and has
 * received one version from it. Sync states therefore have their full size.
 */
import { createPrng, type Prng } from "#base/prng.ts";
import type { BroadcastConfig } from "#replica/core/broadcast/types.ts";
import { wanPreset } from "#replica/core/swim/config.ts";
import type { MemberUpdate, SwimPacket } from "#replica/core/swim/packet.ts";
import type { SessionMessage } from "#replica/core/sync/messages.ts";
import { EventQueue } from "#replica/sim/event-queue.ts";
import { ModelStore } from "#replica/sim/model-store.ts";
import { writeOf } from "#replica/sim/region-rows-fixture.ts";
import { FrameDecoder } from "#replica/sim/sim-codec.ts";
import { SimDriver, type SimDriverOptions } from "#replica/sim/sim-driver.ts";
import type { SimNetwork } from "#replica/sim/sim-network.ts";
import type { SimReplicaTraits } from "#replica/sim/sim-replica-options.ts";
import { Trace } from "#replica/sim/trace.ts";
import type { Changeset } from "#replica/types.ts";
import { createWan, DEFAULT_TRAITS, drawActorId, type Region, REGIONS } from "../wide-area.ts";

export interface FleetSetup {
  readonly seed: number;
  readonly replicas: number;
  readonly method: BroadcastConfig["method"];
  /** The regions, over which the hosts are spread evenly. Defaults to all twenty. */
  readonly regions?: readonly Region[];
}

export interface FleetHost {
  readonly region: Region;
  readonly isEdge: boolean;
  readonly store: ModelStore;
  readonly driver: SimDriver;
  /** Callbacks that a measurement can set. */
  readonly observer: Mutable<SimDriverOptions["observer"]>;
}

type Mutable<Value> = { -readonly [Key in keyof Value]: Value[Key] };

export class Fleet {
  readonly queue = new EventQueue();
  readonly network: SimNetwork<SwimPacket, SessionMessage>;
  /** The edges, followed by the worker hosts. */
  readonly hosts: readonly FleetHost[];
  readonly prng: Prng;
  readonly longestOneWayMs: number;

  constructor({ seed, replicas, method, regions = REGIONS }: FleetSetup) {
    const { queue } = this;
    this.prng = createPrng([seed, 1]);
    const { network, places, longestOneWayMs } = createWan({ queue, seed, replicas, regions });
    this.network = network;
    this.longestOneWayMs = longestOneWayMs;
    const trace = new Trace();
    trace.isHashing = false;
    const traits = { ...FLEET_TRAITS, broadcast: { method } };
    const shared = { queue, network, trace, traits, frames: new FrameDecoder() };
    this.hosts = createStores(replicas, this.prng).map((store, at) => {
      const { address, region } = places[at]!;
      const observer = {};
      const driver = new SimDriver({
        ...shared,
        address,
        store,
        observer,
        clusterId: 0,
        prng: createPrng([seed, 3, at]),
        skewMs: 0,
        renewIdentity: () => {
          throw new Error("a replica of the fleet started to recover lost commits");
        },
      });
      const isEdge = at < Math.ceil(replicas * EDGE_SHARE);
      return { region, isEdge, store, driver, observer };
    });
    this.#start();
  }

  get edges(): FleetHost[] {
    return this.hosts.filter(({ isEdge }) => isEdge);
  }

  get workers(): FleetHost[] {
    return this.hosts.filter(({ isEdge }) => !isEdge);
  }

  run(forMs: number): void {
    this.queue.runUntil(this.queue.nowMs + forMs);
  }

  #start(): void {
    this.network.connectAll();
    const all = this.hosts.map(({ driver }): MemberUpdate => {
      return { actor: driver.core.swim.self, incarnation: 0, state: "alive" };
    });
    for (const { driver } of this.hosts) {
      const members = all.filter(({ actor }) => actor.addr !== driver.address);
      for (const { actor } of members) {
        const link = { source: driver.address, target: actor.addr };
        // The transport reports whole milliseconds.
        driver.core.rings.sample(actor.addr, Math.floor(2 * this.network.baseLatencyMs(link)));
      }
      driver.put({ kind: "start", bootstrap: [], members });
    }
  }
}

/** Returns stores that all have version 1 of each other. All of those versions wrote the same row. */
function createStores(count: number, prng: Prng): ModelStore[] {
  const stores = Array.from({ length: count }, () => {
    return new ModelStore(drawActorId(prng), FLEET_TRAITS.chunkBytes);
  });
  // Between equal values, the greatest actor ID wins, which leaves the other versions empty.
  const winner = stores.reduce((one, other) => (one.actorId > other.actorId ? one : other));
  const history = stores.flatMap((store): readonly Changeset[] => {
    const commit = store.transact([writeOf("apps", ["first"], { default_service: "web" })], 1n)!;
    const versions = { start: 1, end: 1 };
    const empty = { kind: "empty", actorId: store.actorId, versions, ts: null } as const;
    return store === winner ? commit.changesets : [empty];
  });
  for (const store of stores) store.apply(history);
  return stores;
}

const EDGE_SHARE = 0.1;
const FLEET_TRAITS: SimReplicaTraits = {
  ...DEFAULT_TRAITS,
  // Skip the steps that follow a start: a second identity, and frequent announcements.
  swim: { rejoinAfterRestoreMs: null, announcer: { ...wanPreset.announcer, backoffRounds: 0 } },
};
