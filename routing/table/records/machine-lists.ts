/**
 * Maintains each machine's singly linked list of services or of health checks.
 *
 * Every row is looked up in its machine's list, so publishing a machine would take quadratic time. A
 * machine's rows arrive together, so the long list that was scanned last gets a temporary index.
 */
import { POSITION, TAG, type CHECK, type SERVICE } from "../memory/layout.ts";

/** Offset of the link field. The type checks ensure that it is the same in both record types. */
const LINK = 0 satisfies typeof SERVICE.link satisfies typeof CHECK.link;

/** Word offsets that describe one kind of list. */
interface ListLayout {
  /** The field of a machine record that points to the first record. */
  readonly head: number;
  /** The two fields that identify a record in its list. They may be the same field. */
  readonly key: readonly [number, number];
}

export class MachineLists {
  readonly #words: Int32Array;
  readonly #head: number;
  readonly #firstField: number;
  readonly #secondField: number;
  /** The machine whose list is indexed, or 0. */
  #indexed = 0;
  readonly #recordByKey = new Map<string, number>();
  /** The offset of the word that points to each record of the indexed list. */
  readonly #pointerByRecord = new Map<number, number>();
  /** The machine of the last long scan, and the number of consecutive long scans of its list. */
  #scanned = 0;
  #scans = 0;

  constructor(words: Int32Array, { head, key }: ListLayout) {
    this.#words = words;
    this.#head = head;
    [this.#firstField, this.#secondField] = key;
  }

  /** Returns a machine's first record, or 0 if it has none or `machine` is 0. */
  first(machine: number): number {
    return machine === 0 ? 0 : (this.#words[machine + this.#head] as number);
  }

  /** Returns the next record of the same machine, or 0 after the last one. */
  next(record: number): number {
    return (this.#words[record + LINK] as number) & POSITION;
  }

  /** Returns the machine's record whose key fields have these values, or 0 if there is none. */
  find(machine: number, first: number, second: number): number {
    if (machine === this.#indexed) return this.#findIndexed(machine, first, second);
    const words = this.#words;
    let steps = 0;
    let record = this.first(machine);
    for (; record !== 0; record = this.next(record), steps += 1) {
      const isFirst = words[record + this.#firstField] === first;
      if (isFirst && words[record + this.#secondField] === second) break;
    }
    if (steps > SHORT_SCAN_MAX) this.#noteLongScan(machine);
    return record;
  }

  /** Inserts a complete record at the head of a machine's list. */
  add(machine: number, record: number, tag: number): void {
    const next = this.first(machine);
    this.#words[record + LINK] = next | tag;
    Atomics.store(this.#words, machine + this.#head, record);
    if (machine !== this.#indexed) return;
    this.#recordByKey.set(this.#keyOf(record), record);
    this.#pointerByRecord.set(record, machine + this.#head);
    if (next !== 0) this.#pointerByRecord.set(next, record + LINK);
  }

  unlink(machine: number, record: number): void {
    const words = this.#words;
    const next = this.next(record);
    const pointer = this.#pointerTo(machine, record);
    Atomics.store(words, pointer, ((words[pointer] as number) & TAG) | next);
    if (machine !== this.#indexed) return;
    this.#recordByKey.delete(this.#keyOf(record));
    this.#pointerByRecord.delete(record);
    if (next !== 0) this.#pointerByRecord.set(next, pointer);
  }

  #findIndexed(machine: number, first: number, second: number): number {
    return machine === 0 ? 0 : (this.#recordByKey.get(`${first} ${second}`) ?? 0);
  }

  #pointerTo(machine: number, record: number): number {
    if (machine === this.#indexed) return this.#pointerByRecord.get(record) as number;
    let pointer = machine + this.#head;
    let steps = 0;
    for (let one = this.first(machine); one !== record; one = this.next(one), steps += 1) {
      pointer = one + LINK;
    }
    if (steps > SHORT_SCAN_MAX) this.#noteLongScan(machine);
    return pointer;
  }

  #noteLongScan(machine: number): void {
    this.#scans = machine === this.#scanned ? this.#scans + 1 : 1;
    this.#scanned = machine;
    if (this.#scans < SCANS_BEFORE_INDEX) return;
    this.#indexed = machine;
    this.#recordByKey.clear();
    this.#pointerByRecord.clear();
    let pointer = machine + this.#head;
    for (let record = this.first(machine); record !== 0; record = this.next(record)) {
      this.#recordByKey.set(this.#keyOf(record), record);
      this.#pointerByRecord.set(record, pointer);
      pointer = record + LINK;
    }
  }

  #keyOf(record: number): string {
    return `${this.#words[record + this.#firstField]} ${this.#words[record + this.#secondField]}`;
  }
}

const SHORT_SCAN_MAX = 32;
/** Building the index costs about as much as this many scans. */
const SCANS_BEFORE_INDEX = 16;
