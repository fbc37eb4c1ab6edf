/**
 * Records which versions had not reached the cluster by a given epoch. The cluster cannot have forgotten
 * their writer before that epoch, so a repair must not take their rows for deleted ones.
 */
import type { ActorId } from "../../types.ts";
import type { VersionName } from "../quarantine.ts";

/** The versions of an actor above `after` did not reach the cluster before `epoch`. */
export type UnsentWrites = readonly [actorId: ActorId, after: number, epoch: number];

/** Whether a version is known to be newer than the writers that last wrote before `forgottenEpoch`. */
export function wasUnsent(
  records: readonly UnsentWrites[],
  { actorId, version }: VersionName,
  forgottenEpoch: number,
): boolean {
  return records.some(
    ([writer, after, epoch]) => writer === actorId && version > after && epoch >= forgottenEpoch,
  );
}

/** Returns the records with `added`, and without those that `forgottenEpoch` has made useless. */
export function addUnsent(
  records: readonly UnsentWrites[],
  added: readonly UnsentWrites[],
  forgottenEpoch: number,
): UnsentWrites[] {
  const latest = new Map<string, UnsentWrites>();
  for (const record of [...records, ...added]) {
    const [actorId, after, epoch] = record;
    if (epoch >= forgottenEpoch) latest.set(`${actorId} ${after}`, record);
  }
  return [...latest.values()].slice(-RECORDS_MAX);
}

/** Enough for the writers of a whole cluster that joins another. */
const RECORDS_MAX = 2_000;
