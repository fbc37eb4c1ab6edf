/**
 * Predicts whether writing a machine is urgent, without waking the store thread. It caches the shapes
 * (`../write/machine-shapes.ts`) of this host's machines, and treats a write as urgent if in doubt.
 *
 * The cache is empty until `load` is called, so a host whose machines rarely change does not pay for it.
 */
import { changeCountOf } from "../../core/wire/encoded-changeset.ts";
import { unpackKey } from "../../core/wire/packed-key.ts";
import { SENTINEL, type Changeset, type ColumnChange, type LocalCommit } from "../../types.ts";
import { shapeOf, type ShapePage } from "../write/machine-shapes.ts";
import type { MachineDocument } from "../write/objects.ts";

export class ShapeCache {
  readonly #readPage: (after: bigint) => Promise<ShapePage>;
  /** The shape that each machine has after all pending writes. Null until `load` is called. */
  #shapes: Map<string, string> | null = null;
  /** True if a machine without an entry does not exist. */
  #isComplete = false;
  #sizeMax = SPARE_ENTRIES;
  /** Number of unfinished writes and merges that may change shapes without `willWrite`. */
  #otherWrites = 0;
  /** The machines for which `willWrite` was called during those writes. They may outlive a deletion. */
  readonly #rewritten = new Set<string>();

  constructor(readPage: (after: bigint) => Promise<ShapePage>) {
    this.#readPage = readPage;
  }

  /** Fills the cache. Returns null if that has already started. */
  load(): Promise<void> | null {
    return this.#shapes === null ? this.#load() : null;
  }

  async #load(): Promise<void> {
    const shapes = (this.#shapes = new Map<string, string>());
    this.#sizeMax = Number.POSITIVE_INFINITY;
    try {
      for (let after: bigint | null = 0n; after !== null;) {
        const page: ShapePage = await this.#readPage(after);
        if (this.#shapes !== shapes) return;
        for (const [id, shape] of page.shapes) shapes.getOrInsert(id, shape);
        after = page.next;
      }
      this.#isComplete = true;
    } finally {
      this.#sizeMax = 2 * shapes.size + SPARE_ENTRIES;
    }
  }

  /** Records that a machine is about to be written. Returns true if that is known not to be urgent. */
  willWrite(machine: MachineDocument): boolean {
    if (this.#shapes === null) return false;
    const before = this.#shapes.get(machine.id);
    const after = shapeOf(machine);
    const isOrdinary = before === undefined ? this.#isComplete : before === after;
    if (this.#otherWrites > 0) this.#rewritten.add(machine.id);
    if (before !== after) this.#set(machine.id, after);
    return isOrdinary && this.#otherWrites === 0;
  }

  /** Marks a machine's shape as unknown, because its write has failed. */
  invalidate(machineId: string): void {
    this.#set(machineId, UNKNOWN);
  }

  /** Resolves like `write`, and marks its machines as unknown. Use it for all writes without `willWrite`. */
  async duringWrite<Result extends { readonly commit: LocalCommit | null }>(
    write: Promise<Result>,
  ): Promise<Result> {
    this.#otherWrites += 1;
    try {
      const result = await write;
      if (result.commit !== null) this.#committed(result.commit);
      return result;
    } finally {
      this.#otherWriteFinished();
    }
  }

  /** Runs `merge`, and marks the machines whose shapes the received changesets can alter as unknown. */
  duringMerge<Result>(
    changesets: readonly Changeset[],
    merge: () => Promise<Result>,
  ): Promise<Result> {
    const ids = this.#cachedMachinesIn(changesets);
    if (ids?.length === 0) return merge();
    this.#otherWrites += 1;
    return merge().finally(() => {
      this.#otherWriteFinished();
      if (ids === null) this.#clear();
      else for (const id of ids) this.invalidate(id);
    });
  }

  #otherWriteFinished(): void {
    this.#otherWrites -= 1;
    if (this.#otherWrites === 0) this.#rewritten.clear();
  }

  #committed({ changesets, rowsInAll }: LocalCommit): void {
    if (this.#shapes === null) return;
    // A very large commit does not include all of its changes.
    if (rowsInAll !== undefined) return this.#clear();
    const deleted: string[] = [];
    for (const { table, pk, cl } of changesets.flatMap(({ changes }) => changes)) {
      const id = MACHINE_TABLES.has(table) ? machineIdOf(pk) : null;
      if (id === null) continue;
      this.invalidate(id);
      // A row with an even causal length is deleted.
      if (table === "machines" && cl % 2 === 0) deleted.push(id);
    }
    if (!this.#isComplete) return;
    for (const id of deleted) if (!this.#rewritten.has(id)) this.#shapes?.delete(id);
  }

  /** Returns null if there are too many changes to decode on this thread. */
  #cachedMachinesIn(changesets: readonly Changeset[]): string[] | null {
    const shapes = this.#shapes;
    if (shapes === null) return [];
    const full = changesets.filter((changeset) => changeset.kind === "full");
    if (full.reduce((sum, one) => sum + changeCountOf(one), 0) > INSPECTED_CHANGES_MAX) return null;
    return full
      .flatMap(({ changes }) => changes.filter(altersShape))
      .map(({ pk }) => machineIdOf(pk))
      .filter((id): id is string => id !== null && shapes.has(id));
  }

  #set(machineId: string, shape: string): void {
    // Entries of machines that other hosts have deleted accumulate until the cache is loaded again.
    if ((this.#shapes?.set(machineId, shape).size ?? 0) > this.#sizeMax) this.#clear();
  }

  #clear(): void {
    this.#shapes = null;
    this.#isComplete = false;
  }
}

/** Returns whether shapes cover all the columns of machines that the config declares urgent. */
export function shapesCover(urgentColumns: Readonly<Record<string, readonly string[]>>): boolean {
  return [...MACHINE_TABLES].every(([table, covered]) =>
    (urgentColumns[table] ?? []).every((column) => covered.includes(column)),
  );
}

function machineIdOf(primaryKey: Uint8Array): string | null {
  const key = unpackKey(primaryKey);
  return key.ok ? String(key.value[0]) : null;
}

/** A change with a column version of 1 may belong to a new row. */
function altersShape({ table, cid, colVersion }: ColumnChange): boolean {
  const columns = MACHINE_TABLES.get(table);
  return columns !== undefined && (colVersion <= 1 || cid === SENTINEL || columns.includes(cid));
}

/** The tables of a machine's rows, each with its columns that are part of the shape. */
const MACHINE_TABLES: ReadonlyMap<string, readonly string[]> = new Map([
  ["machines", ["state", "app_id"]],
  ["services", []],
  ["checks", ["status"]],
]);
const UNKNOWN = "";
const INSPECTED_CHANGES_MAX = 2_000;
const SPARE_ENTRIES = 20_000;
