/**
 * Versions of one origin that wait to be broadcast, and which of their cells are still the newest.
 *
 * A cell is one column of one row. A later version that writes it, or that deletes or recreates the
 * row, takes it over: from then on the earlier one has one cell less, as in the origin's database. A
 * version without cells is superseded: what is left of it is that it is known to be empty.
 *
 * That is told when what took its cells has left and is durable, not before. An origin that
 * loses its power loses its last versions too: others would hold the earlier one for empty, while the
 * origin has it again.
 */
import { bytesToText } from "#base/byte-text.ts";
import type { ColumnChange, FullChangeset, VersionRange } from "../../types.ts";

/** One version, whole: all of its chunks. */
export interface HeldVersion<Carried> {
  readonly version: number;
  readonly changesets: readonly FullChangeset[];
  /** The caller's own. */
  readonly carried: Carried;
  readonly bornMs: number;
  /** Row to column to the causal length under which the cell was written. */
  readonly cells: Map<string, Map<string, number>>;
  /** The latest version that took over a cell; 0 = none did. */
  supersededBy: number;
}

interface SupersededVersion {
  /** The latest one that took over a cell of it. */
  readonly supersededBy: number;
  readonly bornMs: number;
}

/** The versions that wait, oldest first. */
export class HeldRows<Carried> {
  readonly #live = new Map<number, HeldVersion<Carried>>();
  readonly #superseded = new Map<number, SupersededVersion>();
  /** Row to the versions that hold cells of it. */
  readonly #holders = new Map<string, Set<HeldVersion<Carried>>>();
  #rows = 0;

  /** Versions that wait with something in them. */
  get size(): number {
    return this.#live.size;
  }

  /** Their rows; one row in two versions counts twice. */
  get rows(): number {
    return this.#rows;
  }

  /** Superseded versions that nobody has been told of. */
  get superseded(): number {
    return this.#superseded.size;
  }

  /** Whether this version waits, or was superseded here and nobody has been told. */
  has(version: number): boolean {
    return this.#live.has(version) || this.#superseded.has(version);
  }

  /** The one that has waited longest. */
  first(): HeldVersion<Carried> | undefined {
    for (const held of this.#live.values()) return held;
    return undefined;
  }

  /** Holds a version. Call `supersede` with its changes first. */
  add(of: Pick<HeldVersion<Carried>, "changesets" | "carried" | "bornMs">): void {
    const version = of.changesets[0]?.version ?? 0;
    const held = { ...of, version, cells: cellsOf(of.changesets), supersededBy: 0 };
    this.#live.set(version, held);
    this.#rows += held.cells.size;
    for (const row of held.cells.keys()) {
      const holders = this.#holders.get(row);
      if (holders === undefined) this.#holders.set(row, new Set([held]));
      else holders.add(held);
    }
  }

  /** Takes over the cells that newer changes overwrite. Returns how many rows were let go of. */
  supersede(changesets: readonly FullChangeset[]): number {
    if (this.#live.size === 0) return 0;
    const before = this.#rows;
    for (const { changes, version } of changesets) {
      for (const change of changes) this.#overwrite(change, version);
    }
    return before - this.#rows;
  }

  /** The versions that hold a row which these changes touch, oldest first. */
  touchedBy(changesets: readonly FullChangeset[]): HeldVersion<Carried>[] {
    if (this.#live.size === 0) return [];
    const touched = new Set<HeldVersion<Carried>>();
    for (const { changes } of changesets) {
      for (const change of changes) {
        for (const held of this.#holders.get(rowKey(change)) ?? []) touched.add(held);
      }
    }
    return [...touched].sort((one, other) => one.version - other.version);
  }

  remove(held: HeldVersion<Carried>): void {
    if (!this.#live.delete(held.version)) return;
    this.#rows -= held.cells.size;
    for (const row of held.cells.keys()) this.#unhold(row, held);
  }

  /**
   * Takes out the superseded versions of which nothing waits any more, as ranges: what took their
   * cells, or took them from those, has left and is durable. `awaitsDurable` is the latest version that
   * has left and is not, 0 = none.
   */
  takeSuperseded(isDurable: (version: number) => boolean): {
    ranges: VersionRange[];
    awaitsDurable: number;
  } {
    let open = this.first()?.version ?? Number.MAX_SAFE_INTEGER;
    let awaitsDurable = 0;
    const ranges: { start: number; end: number }[] = [];
    for (const [version, { supersededBy }] of [...this.#superseded].sort(
      ([one], [other]) => other - one,
    )) {
      const isOpen = supersededBy >= open;
      if (isOpen || !isDurable(supersededBy)) {
        if (!isOpen) awaitsDurable = Math.max(awaitsDurable, supersededBy);
        open = Math.min(open, version);
        continue;
      }
      this.#superseded.delete(version);
      const last = ranges.at(-1);
      if (last?.start === version + 1) last.start = version;
      else ranges.push({ start: version, end: version });
    }
    return { ranges: ranges.toReversed(), awaitsDurable };
  }

  /** Forgets the superseded versions that were taken in before a time: sync tells of them. */
  forgetSuperseded(beforeMs: number): void {
    for (const [version, { bornMs }] of this.#superseded) {
      if (bornMs < beforeMs) this.#superseded.delete(version);
    }
  }

  #overwrite(change: ColumnChange, by: number): void {
    const row = rowKey(change);
    for (const held of this.#holders.get(row) ?? []) {
      const cells = held.cells.get(row);
      if (cells === undefined) continue;
      const before = cells.size;
      for (const [cid, cl] of cells) {
        if (change.cl > cl || (change.cl === cl && change.cid === cid)) cells.delete(cid);
      }
      if (cells.size < before) held.supersededBy = Math.max(held.supersededBy, by);
      if (cells.size > 0) continue;
      held.cells.delete(row);
      this.#rows -= 1;
      this.#unhold(row, held);
      if (held.cells.size === 0) this.#retire(held);
    }
  }

  #retire(held: HeldVersion<Carried>): void {
    this.#live.delete(held.version);
    const { supersededBy, bornMs } = held;
    this.#superseded.set(held.version, { supersededBy, bornMs });
  }

  #unhold(row: string, held: HeldVersion<Carried>): void {
    const holders = this.#holders.get(row);
    holders?.delete(held);
    if (holders?.size === 0) this.#holders.delete(row);
  }
}

/** Rows that changes touch; those of one row stand together. */
export function countRows(changesets: readonly FullChangeset[]): number {
  let rows = 0;
  let last: ColumnChange | null = null;
  for (const { changes } of changesets) {
    for (const change of changes) {
      if (last === null || !isSameRow(last, change)) rows += 1;
      last = change;
    }
  }
  return rows;
}

function cellsOf(changesets: readonly FullChangeset[]): Map<string, Map<string, number>> {
  const cells = new Map<string, Map<string, number>>();
  for (const { changes } of changesets) {
    for (const change of changes) {
      const row = rowKey(change);
      const ofRow = cells.get(row);
      if (ofRow === undefined) cells.set(row, new Map([[change.cid, change.cl]]));
      else ofRow.set(change.cid, change.cl);
    }
  }
  return cells;
}

function isSameRow(one: ColumnChange, other: ColumnChange): boolean {
  if (one.table !== other.table || one.pk.length !== other.pk.length) return false;
  return one.pk.every((byte, at) => byte === other.pk[at]);
}

function rowKey({ table, pk }: ColumnChange): string {
  return `${table} ${bytesToText(pk)}`;
}
