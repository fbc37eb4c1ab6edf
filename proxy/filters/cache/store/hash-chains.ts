/**
 * Implements a hash table of records, which threads change under the lock and search without it.
 *
 * A search that overlaps a change can miss a record, or arrive at one that has been removed or reused. The
 * caller must therefore verify what it finds, and must be able to treat a record as missing.
 */
import type { RecordTable } from "./record-table.ts";

export class HashChains {
  readonly #table: RecordTable;
  readonly #buckets: Int32Array;
  /** The field of the hash, which the fields of the next and the previous record follow. */
  readonly #field: number;

  constructor(table: RecordTable, buckets: Int32Array, field: number) {
    this.#table = table;
    this.#buckets = buckets;
    this.#field = field;
  }

  /** Returns the newest record in a hash's bucket, or 0. */
  first(hash: number): number {
    return Atomics.load(this.#buckets, this.#bucketOf(hash));
  }

  next(id: number): number {
    return this.#table.get(id, this.#field + NEXT);
  }

  add(id: number, hash: number): void {
    const table = this.#table;
    const field = this.#field;
    const next = this.first(hash);
    table.set(id, field, hash);
    table.set(id, field + NEXT, next);
    table.set(id, field + PREVIOUS, 0);
    if (next !== 0) table.set(next, field + PREVIOUS, id);
    Atomics.store(this.#buckets, this.#bucketOf(hash), id);
  }

  remove(id: number): void {
    const table = this.#table;
    const field = this.#field;
    const next = this.next(id);
    const previous = table.get(id, field + PREVIOUS);
    if (previous === 0) Atomics.store(this.#buckets, this.#bucketOf(table.get(id, field)), next);
    else table.set(previous, field + NEXT, next);
    if (next !== 0) table.set(next, field + PREVIOUS, previous);
  }

  clear(): void {
    this.#buckets.fill(0);
  }

  #bucketOf(hash: number): number {
    return (hash & 0x7fff_ffff) % this.#buckets.length;
  }
}

const NEXT = 1;
const PREVIOUS = 2;
