/**
 * Checks changes before they are merged, because a replica that has dropped a tombstone can no
 * longer rely on it to reject the deleted row's changes. Deletes, and changes to rows that are
 * lifted or below the horizon's floor, cost one lookup per row.
 */
import { SENTINEL, type ColumnChange } from "../../types.ts";
import type { VersionName } from "../quarantine.ts";
import { epochOf, isLifted, isLive, rankOf } from "./causal-length.ts";
import { hasVersion, isBelowFloor, isCollectible, type Horizon } from "./horizon.ts";
import { decodeOrigins } from "./origins.ts";
import type { CollectionStorage } from "./storage.ts";

export interface GuardState {
  readonly horizon: Horizon;
  /** The horizon that a repair in progress leads to, or null. */
  readonly repairTarget: Horizon | null;
  /** True while the storage may have records of rows that a repair dropped. */
  readonly hasDroppedRows: boolean;
}

export class MergeGuard {
  readonly #storage: CollectionStorage;
  readonly #state: GuardState;

  constructor(storage: CollectionStorage, state: GuardState) {
    this.#storage = storage;
    this.#state = state;
  }

  /**
   * Whether broadcast changes may be merged. Their sender may have missed a collected delete, so
   * they must not create an old row, even a lifted one. A rejected version stays missing, and sync
   * fetches whatever is left of it from a peer with the same horizon.
   */
  admits(changes: readonly ColumnChange[]): boolean {
    const { horizon, repairTarget } = this.#state;
    let checked: ColumnChange | null = null;
    for (const change of changes) {
      const { cl } = change;
      // The tombstones that a row was lifted above must be collectible here first.
      if (isLifted(cl) && epochOf(cl) > horizon.floorEpoch) return false;
      if (!isLive(cl) || !(isLifted(cl) || isBelowFloor(repairTarget ?? horizon, cl))) continue;
      if (repairTarget !== null) return false;
      if (isSameRow(checked, change)) continue;
      if (!isLive(this.#storage.stateOf(change).cl) && !isUnseenLift(change, horizon)) return false;
      checked = change;
    }
    return true;
  }

  /**
   * Prepares the storage for the changes of one version, and returns the changes to merge. Must run
   * inside the merge's transaction.
   *
   * A repair can lift a row while its delete is still on the way. That delete must win in whichever
   * order the two arrive, so the tombstone is raised above the lifted row.
   */
  prepare(version: VersionName, changes: readonly ColumnChange[]): readonly ColumnChange[] {
    const { hasDroppedRows, repairTarget } = this.#state;
    const horizon = repairTarget ?? this.#state.horizon;
    if (horizon.epoch === 0 && !changes.some(({ cl }) => isLifted(cl))) return changes;
    const storage = this.#storage;
    let raised: ColumnChange[] | null = null;
    let previous: ColumnChange | null = null;
    for (const [at, change] of changes.entries()) {
      if (isSameRow(previous, change)) continue;
      previous = change;
      const { cl } = change;
      if (cl === 1) {
        if (hasDroppedRows) storage.undrop(change);
      } else if (isLive(cl)) {
        if (!isLifted(cl)) continue;
        const present = storage.stateOf(change);
        if (deletesLifted(present.cl, cl) && !isCollectible(horizon, present)) {
          storage.raiseTombstone(change, cl + 1);
        } else if (present.cl <= cl && change.cid === SENTINEL) {
          storage.saveOrigins({ ...change, origins: decodeOrigins(change.val) });
        }
      } else if (!isCollectible(horizon, { ...version, cl })) {
        const present = storage.stateOf(change).cl;
        if (!deletesLifted(cl, present)) continue;
        raised ??= [...changes];
        raised[at] = { ...change, cl: present + 1, colVersion: present + 1 };
      }
    }
    return raised ?? changes;
  }
}

/** Whether a tombstone would supersede a live row if the row had not been lifted. */
function deletesLifted(tombstone: number, row: number): boolean {
  const isLiftedRow = isLifted(row) && isLive(row);
  return isLiftedRow && !isLive(tombstone) && tombstone < row && rankOf(tombstone) > rankOf(row);
}

/** Whether a change is the sentinel of a newly lifted row that no collected tombstone can have deleted. */
function isUnseenLift({ cid, cl, val }: ColumnChange, horizon: Horizon): boolean {
  if (cid !== SENTINEL || isBelowFloor(horizon, cl)) return false;
  return !decodeOrigins(val).some((origin) => hasVersion(horizon, origin));
}

/** The columns of a row share one key object, so comparing references is enough to skip most. */
function isSameRow(one: ColumnChange | null, other: ColumnChange): boolean {
  return one?.pk === other.pk && one.table === other.table && one.cl === other.cl;
}

/** The reason with which a store rejects a changeset that `MergeGuard.admits` does not admit. */
export const NEEDS_SYNC = "the changeset writes to a row that may have been deleted long ago";
