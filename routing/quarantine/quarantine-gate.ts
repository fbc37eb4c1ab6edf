/**
 * Filters quarantined changes out of a change stream (the database's feed of row changes) before it
 * reaches the routing table. A change is quarantined if it, or the replica that wrote it (its
 * origin), was blamed for a stall.
 *
 * A quarantined change is replaced with the row's previous value. If that is unknown, the row
 * currently in the table is used, and if there is none, the row is omitted. Changes that take
 * something out of service are never replaced. They take effect through the deny set (see
 * `deny-set.ts`), which bypasses the code that applies rows. A newer version of a quarantined row
 * passes through, and ends the quarantine once the table has applied it.
 *
 * An earlier version of a grant may allow more, so a quarantined grant is omitted instead, and the grants
 * of a quarantined origin pass through.
 *
 * Each stream has its own gate, because a row from another database is not a newer version of this
 * one.
 */
import type { RowChange, StreamNumber } from "../types.ts";
import { changedGrantOf } from "../table/grants/host-grants.ts";
import { DenySet, isDown, isRegionGone, rowId } from "./deny-set.ts";
import { NO_QUARANTINE, type Hold, type QuarantineState } from "./quarantine.ts";

/** The routing table operations that a `QuarantineGate` needs. */
interface GatedTable {
  readonly denied: DenySet;
  /** Returns the row that the table currently has for this change's key. */
  row(change: RowChange): RowChange["row"];
  /**
   * Returns whether the routing table's other change stream supplies the row in use after this
   * change.
   */
  isElsewhere(change: RowChange, stream: StreamNumber): boolean;
}

type RowVersion = Pick<RowChange, "actorId" | "version">;

/** Keeps the rows that were blamed for a stall (quarantined) out of one change stream. */
export class QuarantineGate {
  readonly #table: GatedTable;
  readonly #stream: StreamNumber;
  readonly #holdByRow = new Map<string, Hold>();
  /**
   * The latest version that was withheld for each quarantined row. The `Hold` itself may not know
   * the version.
   */
  readonly #keptOutByRow = new Map<string, RowVersion>();
  readonly #origins = new Set<string>();
  /** IDs of the quarantines whose row has since arrived in a newer version. */
  readonly #superseded: string[] = [];
  /** Deny set entries collected since the stream was reset, or null if no reset is in progress. */
  #fresh: DenySet | null = null;

  constructor(table: GatedTable, stream: StreamNumber = 0) {
    this.#table = table;
    this.#stream = stream;
    this.set(NO_QUARANTINE);
  }

  /** Whether any change or origin (writing replica) is quarantined. */
  get isActive(): boolean {
    return this.#holdByRow.size > 0 || this.#origins.size > 0;
  }

  /**
   * The versions from which a row was withheld, and the origins (writing replicas) whose rows are
   * all withheld.
   */
  get held(): { readonly versions: readonly RowVersion[]; readonly origins: readonly string[] } {
    return { versions: [...this.#keptOutByRow.values()], origins: [...this.#origins] };
  }

  /**
   * Replaces the quarantine state. Released rows reach the table only when they are sent again, so
   * the caller must reset the stream after a release.
   */
  set(state: QuarantineState): void {
    this.#holdByRow.clear();
    this.#origins.clear();
    for (const hold of state.holds) {
      if ((hold.change.stream ?? 0) !== this.#stream) continue;
      this.#holdByRow.set(`${hold.change.table} ${hold.change.key}`, hold);
      if (hold.isDown) this.#deny(nameToRow(hold));
    }
    for (const { actorId } of state.origins) this.#origins.add(actorId);
    for (const id of this.#keptOutByRow.keys()) {
      if (!this.#holdByRow.has(id)) this.#keptOutByRow.delete(id);
    }
  }

  /** Returns the change to apply instead of `change`, or null if nothing is to be applied. */
  admit(change: RowChange): RowChange | null {
    if (!this.isActive) return this.#pass(change);
    const id = rowId(change);
    const hold = this.#holdByRow.get(id);
    if (hold !== undefined && isHeld(hold, change)) {
      if (isDown(change)) return this.#deny(change);
      this.#keptOutByRow.set(id, { actorId: change.actorId, version: change.version });
      return { ...change, row: isGrant(change) ? null : (hold.previous ?? this.#rowInUse(change)) };
    }
    if (this.#origins.has(change.actorId) && !isRegionGone(change) && !isGrant(change)) {
      if (isDown(change)) return this.#deny(change);
      this.#table.denied.allow(change, this.#stream);
      return { ...change, row: this.#rowInUse(change) };
    }
    if (hold !== undefined) {
      this.#holdByRow.delete(id);
      this.#keptOutByRow.delete(id);
      this.#superseded.push(hold.id);
    }
    return this.#pass(change);
  }

  /**
   * Like `admit`, but for a row in the initial table load, whose writer and version may be unknown.
   */
  admitFirst(change: RowChange): RowChange | null {
    const hold = this.#holdByRow.get(rowId(change));
    if (hold === undefined) return change;
    const { isDown: wasDown, previous = null } = hold;
    return wasDown || previous === null || isGrant(change) ? null : { ...change, row: previous };
  }

  /**
   * Returns the changes that replace quarantined rows in a table that was restored from a memory
   * image.
   */
  replaced(): RowChange[] {
    return [...this.#holdByRow.values()].flatMap((hold) => {
      const { isDown: wasDown, previous = null } = hold;
      const row = wasDown || isGrant(nameToRow(hold)) ? null : previous;
      const change = { ...nameToRow(hold), row };
      return hold.change.version > 0 || this.#rowInUse(change) === null ? [] : change;
    });
  }

  /**
   * Starts collecting deny set entries afresh when the change stream restarts from the beginning.
   * Rows that are down will be resent, but deleted rows will not.
   */
  began(): void {
    this.#fresh = new DenySet();
    for (const hold of this.#holdByRow.values())
      if (hold.isDown) this.#fresh.deny(nameToRow(hold), this.#stream);
  }

  /** Installs the collected deny set entries once the change stream has resent all rows. */
  caughtUp(): void {
    if (this.#fresh === null) return;
    this.#table.denied.replaceWith(this.#fresh, this.#stream);
    this.#fresh = null;
  }

  /**
   * Returns and clears the IDs of the quarantines that a newer version of the row has superseded.
   */
  drainSuperseded(): string[] {
    return this.#superseded.splice(0);
  }

  #pass(change: RowChange): RowChange {
    this.#table.denied.allow(change, this.#stream);
    this.#fresh?.allow(change, this.#stream);
    return change;
  }

  #deny(change: RowChange): RowChange | null {
    // The other change stream has this row, so nothing goes out of service and the table only drops
    // its unused copy.
    if (this.#table.isElsewhere(change, this.#stream)) return this.#pass({ ...change, row: null });
    this.#table.denied.deny(change, this.#stream);
    this.#fresh?.deny(change, this.#stream);
    return null;
  }

  #rowInUse(change: RowChange): RowChange["row"] {
    return this.#table.isElsewhere(change, this.#stream) ? null : this.#table.row(change);
  }
}

function isGrant(change: RowChange): boolean {
  return changedGrantOf(change) !== null;
}

/**
 * Returns whether a quarantine entry applies to a change. An entry with an unknown version applies
 * to every version until it is released or expires.
 */
function isHeld({ change: held }: Hold, change: RowChange): boolean {
  if (held.version === 0 || held.actorId === "") return true;
  return held.actorId === change.actorId && change.version <= held.version;
}

/**
 * Converts a quarantine entry to a row deletion. Splitting the key is safe, because the IDs and
 * names that the deny set uses contain no commas.
 */
function nameToRow({ change }: Hold): RowChange {
  return { table: change.table, key: change.key.split(","), row: null, actorId: "", version: 0 };
}
