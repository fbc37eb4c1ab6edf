/**
 * The horizon names the tombstones that replicas may drop: those that one of its versions wrote,
 * for rows inserted before its floor epoch. It contains no times.
 *
 * Horizons only grow, and any two can be joined, so replicas need not agree on who advances it.
 */
import { RangeSet } from "#base/range-set.ts";
import { seaHashHex } from "#base/bytes/sea-hash.ts";
import type { ActorId, VersionRange } from "../../types.ts";
import type { VersionName } from "../quarantine.ts";
import { NIL_ACTOR_ID } from "../swim/actor.ts";
import { epochOf } from "./causal-length.ts";

export interface Horizon {
  /** The epoch of new rows, or 0 if collection has not started. */
  readonly epoch: number;
  /** Only rows inserted before this epoch can have lost their tombstones. */
  readonly floorEpoch: number;
  /** Writers that last wrote before this epoch may have been forgotten. */
  readonly forgottenEpoch: number;
  /** Number of members when the epoch began, including those that had recently gone down. */
  readonly members: number;
  readonly writers: ReadonlyMap<ActorId, HorizonWriter>;
  /**
   * The replicas that started collection in this cluster and in those that have joined it. A horizon
   * that 0.2 has stored lacks them, so use `originsOf`.
   */
  readonly origins?: readonly ActorId[];
}

interface HorizonWriter {
  /** Ascending. There are several ranges only if the cluster has lost a version. */
  readonly versions: readonly VersionRange[];
  /** The floor epochs at which the writer entered the horizon, and at which its versions last grew. */
  readonly firstEpoch: number;
  readonly lastEpoch: number;
}

/** Sets of versions, by writer. */
export type Versions = ReadonlyMap<ActorId, readonly VersionRange[]>;

export const NO_HORIZON: Horizon = {
  epoch: 0,
  floorEpoch: 0,
  forgottenEpoch: 0,
  members: 0,
  writers: new Map(),
};

/** Returns the smallest horizon that covers both, without the writers that either has forgotten. */
export function joinHorizons(one: Horizon, other: Horizon): Horizon {
  const writers = new Map<ActorId, HorizonWriter>();
  for (const [side, opposite] of [
    [one, other],
    [other, one],
  ] as const) {
    const hasMissedForgetting =
      side.forgottenEpoch < opposite.forgottenEpoch && !areUnrelated(side, opposite);
    for (const [actorId, writer] of side.writers) {
      const same = opposite.writers.get(actorId);
      if (same !== undefined) writers.set(actorId, joinWriters(writer, same));
      else if (!hasMissedForgetting || writer.lastEpoch >= opposite.forgottenEpoch) {
        writers.set(actorId, writer);
      }
    }
  }
  return {
    epoch: Math.max(one.epoch, other.epoch),
    floorEpoch: Math.max(one.floorEpoch, other.floorEpoch),
    forgottenEpoch: Math.max(one.forgottenEpoch, other.forgottenEpoch),
    members: (other.epoch > one.epoch ? other : one).members,
    writers,
    origins: [...new Set([...originsOf(one), ...originsOf(other)])]
      .toSorted()
      .slice(0, ORIGINS_MAX),
  };
}

/** Returns a horizon's origins. All horizons of Patina 0.2 have the same one. */
export function originsOf({ origins, epoch }: Horizon): readonly ActorId[] {
  return origins ?? (epoch > 0 ? [NIL_ACTOR_ID] : []);
}

/** Whether two horizons come from clusters that started collection independently and have not joined. */
export function areUnrelated(one: Horizon, other: Horizon): boolean {
  const origins = originsOf(one);
  return origins.length > 0 && !originsOf(other).some((origin) => origins.includes(origin));
}

/** Returns the horizon with more versions and at least the given floor epoch. */
export function extendHorizon(horizon: Horizon, versions: Versions, epoch: number): Horizon {
  const floorEpoch = Math.max(horizon.floorEpoch, epoch);
  const writers = new Map(horizon.writers);
  for (const [actorId, ranges] of versions) {
    const known = writers.get(actorId);
    if (RangeSet.from(ranges).subtract(RangeSet.from(known?.versions ?? [])).isEmpty) continue;
    const added = { versions: ranges, firstEpoch: floorEpoch, lastEpoch: floorEpoch };
    writers.set(actorId, known === undefined ? added : joinWriters(known, added));
  }
  return { ...horizon, floorEpoch, writers };
}

export function hasVersion(horizon: Horizon, { actorId, version }: VersionName): boolean {
  const ranges = horizon.writers.get(actorId)?.versions ?? [];
  return ranges.some(({ start, end }) => start <= version && version <= end);
}

/** Whether a row with this causal length is old enough to have lost a tombstone. */
export function isBelowFloor(horizon: Horizon, cl: number): boolean {
  return epochOf(cl) < horizon.floorEpoch;
}

export function isCollectible(horizon: Horizon, tombstone: VersionName & { cl: number }): boolean {
  return isBelowFloor(horizon, tombstone.cl) && hasVersion(horizon, tombstone);
}

/** Returns a hash that is equal for two horizons if they permit dropping the same tombstones. */
export function digestOf({ floorEpoch, forgottenEpoch, writers }: Horizon): bigint {
  if (floorEpoch === 0) return 0n;
  const lines = [...writers].map(
    ([actorId, { versions }]) =>
      `${actorId} ${versions.flatMap(({ start, end }) => [start, end]).join()}`,
  );
  return BigInt(`0x${seaHashHex([floorEpoch, forgottenEpoch, ...lines.toSorted()].join("\n"))}`);
}

function joinWriters(one: HorizonWriter, other: HorizonWriter): HorizonWriter {
  return {
    versions: RangeSet.from([...one.versions, ...other.versions]).ranges,
    firstEpoch: Math.min(one.firstEpoch, other.firstEpoch),
    lastEpoch: Math.max(one.lastEpoch, other.lastEpoch),
  };
}

/** Limits the size of a horizon in a cluster that many standalone edges have joined. */
export const ORIGINS_MAX = 256;
