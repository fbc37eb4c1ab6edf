/**
 * Stores shadowed ("covered") rows: rows from the second (global) change stream whose key also
 * exists in the first (regional) stream. Routing uses the first stream's row, and falls back to the
 * shadowed row if that one is deleted (see `stream-choice.ts`).
 *
 * Almost all shadowed rows equal the row in use, because a region's own apps and hostnames come
 * back through the global cluster. In that case only the key is stored.
 */
import type { ImageRow, RowChange, TableRow } from "../../types.ts";
import { COVERED, POSITION, TAG } from "../memory/layout.ts";
import type { Names } from "../memory/names.ts";
import { ROOT, type TableMemory } from "../memory/table-memory.ts";
import { TextIndex } from "../memory/text-index.ts";
import { readText } from "../memory/texts.ts";

type RowInUse = (key: Pick<RowChange, "table" | "key">) => ImageRow | null;

/**
 * Stores the global change stream's rows that are unused ("shadowed") because the regional stream
 * has a row with the same key.
 */
export class CoveredRows {
  readonly #memory: TableMemory;
  readonly #names: Names;
  readonly #index: TextIndex;
  readonly #rowInUse: RowInUse;
  /** The records that have their own copy of the columns. */
  readonly #differing = new Set<number>();

  constructor(memory: TableMemory, names: Names, rowInUse: RowInUse) {
    this.#rowInUse = rowInUse;
    this.#memory = memory;
    this.#names = names;
    this.#index = new TextIndex(memory, ROOT.covered, COVERED.text);
  }

  /** Returns the record of the shadowed row with this table and key, or 0 if there is none. */
  find(change: Pick<RowChange, "table" | "key">): number {
    return this.#index.size === 0 ? 0 : this.#index.find(idOf(change));
  }

  /** Yields all shadowed row records in no particular order. */
  all(): Generator<number> {
    return this.#index.records();
  }

  /** Yields all records while the routing table keeps changing. See `TextIndex.scan`. */
  scan(): Generator<number> {
    return this.#index.scan();
  }

  /** Returns the change stream tag of a record. */
  tagOf(covered: number): number {
    return (this.#memory.words[covered + COVERED.link] as number) & TAG;
  }

  /** Finds the differing rows of a routing table that was loaded from a memory image. */
  restore(): void {
    for (const covered of this.all()) {
      const link = this.#memory.words[covered + COVERED.link] as number;
      if ((link & POSITION) !== 0) this.#differing.add(covered);
    }
  }

  /** Yields the shadowed rows that differ from the row in use. */
  *differing(): Generator<TableRow> {
    for (const covered of this.#differing) yield this.row(covered);
  }

  /** Returns a shadowed row in the same format as `Rows.all`. */
  row(covered: number): TableRow {
    const [table, ...key] = JSON.parse(readText(this.#memory, covered + COVERED.text)) as [string];
    const link = this.#memory.words[covered + COVERED.link] as number;
    const text = this.#names.text(link & POSITION);
    const row = text === "" ? this.#rowInUse({ table, key }) : (JSON.parse(text) as ImageRow);
    return { table, key, row: row ?? {} };
  }

  /**
   * Gives a shadowed row its own copy of the columns. Call it before the regional row that shadows
   * it changes.
   */
  detach(covered: number): void {
    const { words } = this.#memory;
    const link = words[covered + COVERED.link] as number;
    if ((link & POSITION) !== 0) return;
    words[covered + COVERED.link] =
      link | this.#names.intern(JSON.stringify(this.row(covered).row));
    this.#differing.add(covered);
  }

  /**
   * Frees a shadowed row's copy of the columns if they equal those of the regional row that shadows
   * it.
   */
  share(covered: number): void {
    const { words } = this.#memory;
    const link = words[covered + COVERED.link] as number;
    const inUse = JSON.stringify(this.#rowInUse(this.row(covered)));
    if (this.#names.text(link & POSITION) !== inUse) return;
    words[covered + COVERED.link] = link & TAG;
    this.#differing.delete(covered);
    this.#names.release(link & POSITION);
  }

  /** Inserts or replaces a shadowed row and returns its record. */
  set(change: Pick<RowChange, "table" | "key">, row: ImageRow, tag: number): number {
    const { words } = this.#memory;
    const name = this.#names.intern(JSON.stringify(row));
    const known = this.#index.find(idOf(change));
    const covered = known === 0 ? this.#index.create() : known;
    const before = (words[covered + COVERED.link] as number) & POSITION;
    words[covered + COVERED.link] = name | tag;
    if (known === 0) this.#index.add(covered);
    this.#differing.add(covered);
    this.#names.release(before);
    return covered;
  }

  remove(covered: number): void {
    this.#names.release((this.#memory.words[covered + COVERED.link] as number) & POSITION);
    this.#index.remove(covered);
    this.#differing.delete(covered);
  }
}

function idOf({ table, key }: Pick<RowChange, "table" | "key">): string {
  const texts = key.map(String);
  return JSON.stringify([table, ...(table === "hostnames" ? texts.map(lower) : texts)]);
}

function lower(text: string): string {
  return text.toLowerCase();
}
