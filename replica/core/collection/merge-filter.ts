/**
 * Checks changes before they are merged, because a replica that has dropped a tombstone can no
 * longer rely on it to reject the deleted row's changes. Changes to rows that are
 * below the horizon's floor cost one lookup per row.
 */
import { SENTINEL, type ColumnChange } from "../../types.ts";
import { epochOf, isLive } from "./causal-length.ts";
import { hasVersion, isBelowFloor, isCollectible, type Horizon } from "./horizon.ts";
import type { CollectionStorage, RowState, TimedVersion } from "./storage.ts";

interface FilterState {
  readonly horizon: Horizon;
  /** The horizon that a repair in progress leads to, or null. */
  readonly repairTarget: Horizon | null;
  /** True while the storage may have records of rows that a repair dropped. */
  readonly hasDroppedRows: boolean;
}

export class MergeFilter {
  readonly #storage: CollectionStorage;
  readonly #state: FilterState;

  constructor(storage: CollectionStorage, state: FilterState) {
    this.#storage = storage;
    this.#state = state;
  }

  /**
   * Whether broadcast changes may be merged. Their sender may have missed a collected delete, so
   * they must not create an old row. A rejected version stays missing, and sync
   * fetches whatever is left of it from a peer with the same horizon.
   */
  admits(changes: readonly ColumnChange[]): boolean {
    const { horizon, repairTarget } = this.#state;
    let checked: ColumnChange | null = null;
    for (const change of changes) {
      const { cl } = change;
      if (!isLive(cl) || !isBelowFloor(repairTarget ?? horizon, cl)) continue;
      if (repairTarget !== null) return false;
      if (isSameRow(checked, change)) continue;
      if (!isLive(this.#storage.stateOf(change).cl)) return false;
      checked = change;
    }
    return true;
  }

  /**
   * Prepares the storage for the changes of one version, and returns the changes to merge. Must run
   * inside the merge's transaction.
   *
   * Replicas purge at different times, so a collectible tombstone must not affect a merge. It would
   * otherwise delete a stale host's unsent insert on some replicas only.
   */
  prepare(version: TimedVersion, changes: readonly ColumnChange[]): readonly ColumnChange[] {
    const effective = this.#withoutCollectible(version, changes);
    this.#storage.beforeMerge?.(version, effective);
    return effective;
  }

  #withoutCollectible(
    version: TimedVersion,
    changes: readonly ColumnChange[],
  ): readonly ColumnChange[] {
    const { hasDroppedRows, horizon } = this.#state;
    if (horizon.floorEpoch === 0 && !hasDroppedRows) return changes;
    let previous: ColumnChange | null = null;
    return changes.filter((change) => {
      const { cl } = change;
      const isOld = isBelowFloor(horizon, cl);
      if (!isLive(cl)) return !isOld || !hasVersion(horizon, version);
      const mayBeDropped = hasDroppedRows && cl === 1;
      if (!(isOld || mayBeDropped) || isSameRow(previous, change)) return true;
      previous = change;
      const present = this.#storage.stateOf(change);
      if (present.cl === 0 ? mayBeDropped : isOld && yieldsTo(present, change, horizon)) {
        this.#storage.eraseTombstone(change);
      }
      return true;
    });
  }
}

/**
 * Whether a tombstone must make way for a change. A repair's local tombstone rejects updates of the
 * deleted row, but not another insert. Inserts from epoch 0 cannot be distinguished from updates.
 */
function yieldsTo(present: RowState, { cid, cl }: ColumnChange, horizon: Horizon): boolean {
  if (isLive(present.cl)) return false;
  return present.version === 0
    ? cid === SENTINEL || epochOf(cl) === 0
    : isCollectible(horizon, present);
}

/** The columns of a row share one key object, so comparing references is enough to skip most. */
function isSameRow(one: ColumnChange | null, other: ColumnChange): boolean {
  return one?.pk === other.pk && one.table === other.table && one.cl === other.cl;
}

/** The reason with which a store rejects a changeset that `MergeFilter.admits` does not admit. */
export const NEEDS_SYNC = "the changeset writes to a row that may have been deleted long ago";
