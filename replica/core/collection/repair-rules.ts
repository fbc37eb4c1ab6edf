/**
 * Decides what a replica that may have missed collected deletes does with each of its old rows.
 *
 * The replica sends a peer the row's key and its witnesses, which are the versions that prove that
 * the row existed. A peer that has received a witness, but has no row, has seen the row deleted.
 */
import type { ActorId } from "../../types.ts";
import type { VersionName } from "../quarantine.ts";
import { epochOf, isLifted, isLive, lift, rankOf } from "./causal-length.ts";
import { hasVersion, isBelowFloor, type Horizon } from "./horizon.ts";
import type { RowReport } from "./messages.ts";
import type { StoredRow } from "./storage.ts";

export type RowVerdict =
  /** Ordinary sync settles any difference. */
  | { readonly kind: "keep" }
  /** The row was deleted. */
  | { readonly kind: "drop" }
  /** The row was lifted although it had been deleted. It needs a new tombstone. */
  | { readonly kind: "delete" }
  /** The row's insert is not here, so only its writer can decide. Its versions are fetched again. */
  | { readonly kind: "refetch"; readonly versions: readonly VersionName[] }
  /** The row is an unsent insert, and must be raised above the tombstones of earlier rows with its key. */
  | { readonly kind: "lift"; readonly cl: number };

export interface RepairContext {
  readonly self: ActorId;
  /** The horizon that the repair leads to. */
  readonly horizon: Horizon;
  /** True if the replica has never exchanged data with the cluster, which therefore deleted none of it. */
  readonly isNewcomer: boolean;
}

/**
 * Returns the witnesses of a row. Its insert is the most precise one, because a peer may know an
 * update only as overwritten. Rows from before collection started do not record their insert.
 */
export function witnessesOf({ cl, writes }: StoredRow): VersionName[] {
  const insert = epochOf(cl) > 0 ? writes.find(({ kind }) => kind === "insert") : undefined;
  const byName = new Map<string, VersionName>();
  for (const { actorId, version } of insert === undefined ? writes : [insert]) {
    byName.set(`${actorId} ${version}`, { actorId, version });
  }
  return [...byName.values()];
}

export function verdictOf(row: StoredRow, report: RowReport, context: RepairContext): RowVerdict {
  const { horizon, self } = context;
  const witnesses = witnessesOf(row);
  if (isLive(report.cl)) {
    // Another replica has lifted the same insert. Join it, so that local updates are not lost.
    const isSameInsert =
      report.cl > row.cl &&
      isLifted(report.cl) &&
      rankOf(report.cl) === rankOf(row.cl) &&
      !witnesses.some((witness) => hasVersion(horizon, witness));
    const hasOwnWrite = row.writes.some(({ actorId }) => actorId === self);
    return isSameInsert && hasOwnWrite ? { kind: "lift", cl: report.cl } : { kind: "keep" };
  }
  if (wasDeletedBeforeLift(row, report)) return { kind: "delete" };
  if (!isBelowFloor(horizon, row.cl)) return { kind: "keep" };
  if (report.cl > row.cl || report.hasWitness) return { kind: "drop" };
  const isFromNewcomer = context.isNewcomer && epochOf(row.cl) === 0;
  if (!isFromNewcomer && witnesses.some((one) => mayBeForgotten(one, row, horizon))) {
    return { kind: "drop" };
  }
  if (isFromNewcomer || hasInsert(row))
    return { kind: "lift", cl: lift(row.cl, horizon.floorEpoch) };
  // The writer of a row from epoch 0 knows no more about it, unless it has republished the row.
  const versions = row.writes.filter(({ kind }) => epochOf(row.cl) > 0 || kind === "republished");
  return { kind: "refetch", versions };
}

/**
 * Whether the peer has seen the original of a lifted row, and its delete. The lift must be unknown to
 * the peer, which otherwise may have received the original only as overwritten by the lift.
 */
function wasDeletedBeforeLift(row: StoredRow, report: RowReport): boolean {
  if (!report.hasOrigin || report.hasWitness || report.cl > row.cl) return false;
  return report.cl === 0 || rankOf(report.cl) > rankOf(row.cl);
}

/**
 * Whether the peer may have received a witness and then forgotten its writer. A writer that entered
 * the horizon long after the row's insert may have been forgotten and then learned again in part.
 */
function mayBeForgotten(witness: VersionName, row: StoredRow, horizon: Horizon): boolean {
  const epoch = epochOf(row.cl);
  if (epoch >= horizon.forgottenEpoch) return false;
  return (horizon.writers.get(witness.actorId)?.firstEpoch ?? Infinity) > epoch + 1;
}

/** A first insert from before collection started has no sentinel, and is recognized by its values. */
function hasInsert({ cl, writes }: StoredRow): boolean {
  return writes.some(({ kind }) => kind === "insert" || (kind === "first" && cl === 1));
}

/**
 * Low 32 bits of the timestamp of a version that was republished under a new actor ID. Such a
 * version repeats old inserts, so it must not be taken for an unsent one.
 */
export const REPUBLISHED_TS_MARK = 0xffff_fff7n;
