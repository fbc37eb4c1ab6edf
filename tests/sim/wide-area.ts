/** A simulated network of up to twenty regions on six continents, and the default settings for it. */
import { createPrng, type Prng } from "#base/prng.ts";
import { BRAKE_DEFAULTS } from "#replica/core/brake/brake.ts";
import type { SwimPacket } from "#replica/core/swim/packet.ts";
import { SYNC_CLIENT_WAN } from "#replica/core/sync/config.ts";
import type { SessionMessage } from "#replica/core/sync/messages.ts";
import { actorIdFromBytes } from "#replica/core/wire/actor-id.ts";
import type { EventQueue } from "#replica/sim/event-queue.ts";
import { calmNetwork } from "#replica/sim/setup.ts";
import { SimNetwork, TRANSPORT_TIMEOUTS } from "#replica/sim/sim-network.ts";
import type { SimReplicaTraits } from "#replica/sim/sim-replica-options.ts";
import type { ActorId, Address } from "#replica/types.ts";
import { distanceKm } from "#routing/pick/distance.ts";

export interface Region {
  readonly name: string;
  readonly latitude: number;
  readonly longitude: number;
}

/** The order alternates between continents, so that a small fleet also spans the world. */
export const REGIONS: readonly Region[] = (
  [
    ["iad", 38.9, -77.5],
    ["ams", 52.3, 4.8],
    ["nrt", 35.8, 140.4],
    ["gru", -23.4, -46.5],
    ["syd", -33.9, 151.2],
    ["jnb", -26.1, 28.2],
    ["sjc", 37.4, -121.9],
    ["fra", 50.0, 8.6],
    ["sin", 1.4, 104.0],
    ["ord", 42.0, -87.9],
    ["lhr", 51.5, -0.5],
    ["bom", 19.1, 72.9],
    ["dfw", 32.9, -97.0],
    ["arn", 59.7, 17.9],
    ["hkg", 22.3, 113.9],
    ["scl", -33.4, -70.8],
    ["lax", 33.9, -118.4],
    ["mad", 40.5, -3.6],
    ["yyz", 43.7, -79.6],
    ["sea", 47.4, -122.3],
  ] as const
).map(([name, latitude, longitude]) => ({ name, latitude, longitude }));

/** The default config, and a store that takes up to 2 ms for an operation. */
export const DEFAULT_TRAITS: SimReplicaTraits = {
  preset: "wan",
  storeMs: 2,
  changesetMs: 0.1,
  pieceVersions: SYNC_CLIENT_WAN.pieceVersionsMax,
  pendingChangesMax: SYNC_CLIENT_WAN.pendingChangesMax,
  batchesChanges: true,
  isEncoding: false,
  chunkBytes: 8_192,
  broadcast: {},
  brake: BRAKE_DEFAULTS,
};

interface Wan {
  readonly network: SimNetwork<SwimPacket, SessionMessage>;
  /** One entry per replica. The regions take turns. */
  readonly places: readonly { readonly address: Address; readonly region: Region }[];
  readonly longestOneWayMs: number;
}

/** Creates a network without loss, with the production timeouts. */
export function createWan(of: {
  readonly queue: EventQueue;
  readonly seed: number;
  readonly replicas: number;
  readonly regions: readonly Region[];
}): Wan {
  const { queue, seed, replicas, regions } = of;
  const places = Array.from({ length: replicas }, (_, at) => {
    return { address: `10.0.${at >> 8}.${at & 255}:8787`, region: regions[at % regions.length]! };
  });
  const regionAt = new Map(places.map(({ address }, at) => [address, at % regions.length]));
  const delays = regions.map((from) => regions.map((to) => oneWayMs(from, to)));
  const network: Wan["network"] = new SimNetwork({
    queue,
    prng: createPrng([seed, 2]),
    faults: { ...calmNetwork({ min: 0, max: 0 }), jitterMs: JITTER_MS },
    timeouts: TRANSPORT_TIMEOUTS.wan,
    latencyOf: ({ source, target }) => delays[regionAt.get(source)!]![regionAt.get(target)!]!,
  });
  return { network, places, longestOneWayMs: Math.max(...delays.flat()) };
}

/** Returns a random ID, so that neighbours in the order of IDs are usually in different regions. */
export function drawActorId(prng: Prng): ActorId {
  return actorIdFromBytes(Uint8Array.from({ length: 16 }, () => prng.below(256)));
}

/** Returns the one-way delay between two hosts, which is 50 ms from Amsterdam to Virginia. */
export function oneWayMs(from: Region, to: Region): number {
  return LOCAL_MS + (distanceKm(from, to) * DETOUR) / FIBRE_KM_PER_MS;
}

/** One-way delay between two hosts of a region. */
const LOCAL_MS = 0.5;
const JITTER_MS = 1;
const FIBRE_KM_PER_MS = 200;
/** Assumed length of a route, relative to the great circle. */
const DETOUR = 1.6;
