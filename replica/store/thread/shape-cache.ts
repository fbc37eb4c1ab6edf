/**
 * Predicts whether writing a machine is urgent, without waking the store thread. It caches the shapes
 * (`../write/machine-shapes.ts`) of this host's machines, and treats a write as urgent if in doubt.
 *
 * The cache is empty until `load` is called, so a host whose machines rarely change does not pay for it.
 */
import { unpackKey } from "../../core/wire/packed-key.ts";
import type { LocalCommit } from "../../types.ts";
import { shapeOf, type ShapePage } from "../write/machine-shapes.ts";
import type { MachineDocument } from "../write/objects.ts";

export class ShapeCache {
  readonly #readPage: (after: bigint) => Promise<ShapePage>;
  /** The shape that each machine has after all pending writes. Null until `load` is called. */
  #shapes: Map<string, string> | null = null;
  /** True if a machine without an entry does not exist. */
  #isComplete = false;
  #sizeMax = SPARE_ENTRIES;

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
    const [before, after] = [this.#shapes.get(machine.id), shapeOf(machine)];
    const isOrdinary = before === undefined ? this.#isComplete : before === after;
    if (before !== after) this.#set(machine.id, after);
    return isOrdinary;
  }

  /** Marks a machine's shape as unknown, because its write has failed. */
  invalidate(machineId: string): void {
    this.#set(machineId, UNKNOWN);
  }

  /** Marks the machines of a commit as unknown. Call it for all writes that `willWrite` has not seen. */
  committed({ changesets, rowsInAll }: LocalCommit): void {
    if (this.#shapes === null) return;
    // A very large commit does not include all of its changes.
    if (rowsInAll !== undefined) return this.#clear();
    for (const { table, pk } of changesets.flatMap(({ changes }) => changes)) {
      const key = MACHINE_TABLES.has(table) ? unpackKey(pk) : null;
      if (key?.ok === true) this.invalidate(String(key.value[0]));
    }
  }

  #set(machineId: string, shape: string): void {
    // Entries of deleted machines accumulate until the cache is loaded again.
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

/** The tables of a machine's rows, each with its columns that are part of the shape. */
const MACHINE_TABLES: ReadonlyMap<string, readonly string[]> = new Map([
  ["machines", ["state", "app_id"]],
  ["services", []],
  ["checks", ["status"]],
]);
const UNKNOWN = "";
const SPARE_ENTRIES = 20_000;
