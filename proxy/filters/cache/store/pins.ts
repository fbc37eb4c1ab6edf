/**
 * Keeps the blocks of a record from being reused while this thread reads or fills them.
 *
 * A reader sets its bit and then checks the record's version. A remover changes the version and then checks
 * the bits. All four operations are atomic, so at least one of the two threads notices the other. Unlike a
 * reference count, a bit can be cleared on behalf of a thread that has exited.
 */
import { threadId } from "node:worker_threads";
import { assert } from "#base/errors.ts";
import { type CacheMemory, RECORD, RECORD_WORDS, STATE } from "./layout.ts";

export class Pins {
  readonly #records: Int32Array;
  readonly #field: number;
  readonly #bit: number;
  readonly #countById = new Map<number, number>();
  readonly #leased = new Set<number>();

  constructor({ readers, records }: CacheMemory) {
    const reader = readers.findIndex(
      (_, at) => Atomics.compareExchange(readers, at, 0, threadId + 1) === 0,
    );
    assert(reader >= 0, "the cache has a reader bit for every data-plane thread");
    this.#records = records;
    this.#field = RECORD.readers + (reader >> 5);
    this.#bit = 1 << (reader & 31);
  }

  pin(id: number): void {
    const count = this.#countById.get(id) ?? 0;
    this.#countById.set(id, count + 1);
    if (count === 0) Atomics.or(this.#records, id * RECORD_WORDS + this.#field, this.#bit);
  }

  unpin(id: number): void {
    const count = this.#countById.get(id) as number;
    if (count > 1) return void this.#countById.set(id, count - 1);
    this.#countById.delete(id);
    Atomics.and(this.#records, id * RECORD_WORDS + this.#field, ~this.#bit);
  }

  /** Pins a record until the current call stack has returned, so that no caller has to unpin it. */
  lease(id: number): void {
    if (this.#leased.has(id)) return;
    if (this.#leased.size === 0) void RESOLVED.then(this.#endLeases);
    this.#leased.add(id);
    this.pin(id);
  }

  readonly #endLeases = (): void => {
    for (const id of this.#leased) this.unpin(id);
    this.#leased.clear();
  };
}

export function isPinned(records: Int32Array, id: number): boolean {
  const at = id * RECORD_WORDS + RECORD.readers;
  return Atomics.load(records, at) !== 0 || Atomics.load(records, at + 1) !== 0;
}

/** Removes the pins of a thread that has exited, and frees its bit for a replacement. */
export function unpinAllOf({ readers, records, state }: CacheMemory, exitedThreadId: number): void {
  for (let reader = 0; reader < readers.length; reader += 1) {
    if (Atomics.load(readers, reader) !== exitedThreadId + 1) continue;
    const bit = 1 << (reader & 31);
    for (let id = Atomics.load(state, STATE.highestBlock); id > 0; id -= 1) {
      const at = id * RECORD_WORDS + RECORD.readers + (reader >> 5);
      if (((records[at] as number) & bit) !== 0) Atomics.and(records, at, ~bit);
    }
    Atomics.store(readers, reader, 0);
  }
}

/** Schedules a microtask without the async resource that `queueMicrotask` creates. */
const RESOLVED = Promise.resolve();
