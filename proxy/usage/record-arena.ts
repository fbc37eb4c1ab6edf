/**
 * A list of named records of counters in shared memory, with one writer and any number of readers.
 *
 * ```
 * arena:   [end of the last record | last version] record record ...
 * record:  [bytes in the name | version] counter counter ... name, padded to 8 bytes
 * ```
 *
 * A record is identified by its slot, which is the index of its first counter in `values`. The
 * writer publishes a record with an atomic store after writing its name. Counters are aligned
 * 64-bit floats, so a plain read returns either the old or the new value.
 */
import { reloadSequence } from "#base/shared-memory/ordering.ts";

export class RecordArena {
  readonly values: Float64Array;
  readonly #words: Int32Array;
  readonly #bytes: Buffer;
  readonly #fields: number;
  /** Slots of freed records, by the number of 8-byte units in their names. */
  readonly #freeByUnits = new Map<number, number[]>();

  constructor(buffer: SharedArrayBuffer, fields: number) {
    this.values = new Float64Array(buffer);
    this.#words = new Int32Array(buffer);
    this.#bytes = Buffer.from(buffer);
    this.#fields = fields;
  }

  /** The slot that the next appended record will have. All published records have lower slots. */
  get end(): number {
    return Atomics.load(this.#words, END) || FIRST_SLOT;
  }

  next(slot: number): number {
    return slot + this.#fields + unitsOf(this.#nameBytes(slot)) + 1;
  }

  nameOf(slot: number): string {
    const start = (slot + this.#fields) * 8;
    return this.#bytes.toString("utf8", start, start + this.#nameBytes(slot));
  }

  /** Returns a number that is unique to the current use of a slot, or 0 if the slot is free. */
  versionOf(slot: number): number {
    return Atomics.load(this.#words, slot * 2 - 1);
  }

  /** Returns whether a slot has kept its version during the reads since `versionOf`. */
  hasVersion(slot: number, version: number): boolean {
    return reloadSequence(this.#words, slot * 2 - 1) === version;
  }

  /** Adds a record whose counters are `initial`, or 0. Returns its slot, or 0 if there is no space. */
  add(name: string, initial: readonly number[] = []): number {
    const nameBytes = Buffer.byteLength(name);
    const units = unitsOf(nameBytes);
    const slot = this.#freeByUnits.get(units)?.pop() ?? this.end;
    const next = slot + this.#fields + units + 1;
    if (next > this.values.length) return 0;
    this.values.fill(0, slot, slot + this.#fields).set(initial, slot);
    this.#words[slot * 2 - 2] = nameBytes;
    this.#bytes.write(name, (slot + this.#fields) * 8, nameBytes);
    // The version skips 0 when it wraps around, because that marks a free slot.
    const version = ((this.#words[LAST_VERSION] as number) + 1) | 0 || 1;
    this.#words[LAST_VERSION] = version;
    Atomics.store(this.#words, slot * 2 - 1, version);
    if (next > this.end) Atomics.store(this.#words, END, next);
    return slot;
  }

  /** Frees a record. Only a name of the same padded length reuses it, so `next` stays valid. */
  free(slot: number): void {
    Atomics.exchange(this.#words, slot * 2 - 1, 0);
    this.#freeByUnits.getOrInsert(unitsOf(this.#nameBytes(slot)), []).push(slot);
  }

  #nameBytes(slot: number): number {
    return this.#words[slot * 2 - 2] as number;
  }
}

/** The slot of an arena's first record, which follows the arena's header and its own. */
export const FIRST_SLOT = 2;

function unitsOf(bytes: number): number {
  return Math.ceil(bytes / 8);
}

const END = 0;
const LAST_VERSION = 1;
