/**
 * An HPACK index table, in which the newest entry has index 1. It implements both a connection's
 * dynamic table (RFC 7541 section 2.3.2) and the static table, which is filled once.
 *
 * Entries are stored consecutively as HTTP/1.1 header lines. When the end of the buffer is reached,
 * the live entries are moved to its start.
 */
import { copyBytes, withView } from "../../../sockets/core/word-views.ts";
import { LINE_ADDED_BYTES } from "./field-block.ts";

/**
 * Overhead added to the length of an entry's name and value to get its size (RFC 7541 section 4.1).
 */
const ENTRY_ADDED_BYTES = 32;

/** Offsets of an entry's integers, relative to its start in `entries`. */
export const LINE_START = 0;
export const NAME_LENGTH = 1;
export const VALUE_LENGTH = 2;
export const FLAWS = 3;

/**
 * Validation flags. They are computed when an entry is decoded and apply each time it is
 * referenced.
 */
export const BAD_NAME = 1;
export const BAD_VALUE = 2;

const STRIDE = 4;

/**
 * A ring buffer of the newest entries that fit. It grows on demand, because most connections have
 * few entries.
 */
export class FieldTable {
  entries: Int32Array = NO_ENTRIES;
  /** The buffer that holds the lines. */
  bytes: Uint8Array = NO_BYTES;
  count = 0;
  /** Total size of the entries, as HPACK counts it. */
  size = 0;

  readonly #capacity: number;
  #sizeMax: number;
  /** Offset just past the newest line. */
  #end = 0;
  /** Slot of the next entry, before the ring mask is applied. */
  #next = 0;
  #mask = 0;

  /** `capacity` is the upper limit for `sizeMax`, including later resizes. */
  constructor(capacity: number, sizeMax: number) {
    this.#capacity = capacity;
    this.#sizeMax = sizeMax;
  }

  /** Returns the offset of an entry in `entries`, or -1 if the index is out of range. */
  entryOf(index: number): number {
    return index > this.count ? -1 : ((this.#next - index) & this.#mask) * STRIDE;
  }

  /** Sets the maximum table size and evicts entries that no longer fit. */
  resize(sizeMax: number): void {
    this.#sizeMax = sizeMax;
    this.#evict(sizeMax);
  }

  clear(): void {
    this.#evict(0);
  }

  /**
   * Inserts a copy of a line. An entry that is larger than the table empties it (RFC 7541 section
   * 4.4).
   */
  insert(
    source: Uint8Array,
    start: number,
    nameLength: number,
    valueLength: number,
    flaws: number,
  ): void {
    const size = nameLength + valueLength + ENTRY_ADDED_BYTES;
    this.#evict(this.#sizeMax - size);
    if (size > this.#sizeMax) return;
    if (this.count * STRIDE === this.entries.length) this.#addSlots();
    const length = nameLength + valueLength + LINE_ADDED_BYTES;
    if (this.#end + length > this.bytes.length) this.#makeRoom(length);
    copyBytes(source, start, start + length, this.bytes, this.#end);
    const entry = (this.#next & this.#mask) * STRIDE;
    this.entries[entry + LINE_START] = this.#end;
    this.entries[entry + NAME_LENGTH] = nameLength;
    this.entries[entry + VALUE_LENGTH] = valueLength;
    this.entries[entry + FLAWS] = flaws;
    this.#end += length;
    this.#next = (this.#next + 1) & this.#mask;
    this.count += 1;
    this.size += size;
  }

  #evict(sizeMax: number): void {
    while (this.size > sizeMax && this.count > 0) {
      const entry = this.entryOf(this.count);
      const nameLength = this.entries[entry + NAME_LENGTH] as number;
      const valueLength = this.entries[entry + VALUE_LENGTH] as number;
      this.size -= nameLength + valueLength + ENTRY_ADDED_BYTES;
      this.count -= 1;
    }
    if (this.count === 0) this.#end = 0;
  }

  /**
   * Moves the lines to the start of the buffer, and grows the buffer if it would be more than half
   * full.
   */
  #makeRoom(length: number): void {
    const start =
      this.count === 0 ? 0 : (this.entries[this.entryOf(this.count) + LINE_START] as number);
    let room = Math.max(this.bytes.length, FIRST_BYTES);
    while (room < 2 * (this.#end - start + length) && room < this.#capacity) room *= 2;
    room = Math.min(room, this.#capacity);
    if (room === this.bytes.length) this.bytes.copyWithin(0, start, this.#end);
    else {
      const larger = new Uint8Array(room);
      larger.set(this.bytes.subarray(start, this.#end));
      this.bytes = withView(larger);
    }
    this.#end -= start;
    for (let index = 1; index <= this.count; index += 1) {
      const at = this.entryOf(index) + LINE_START;
      this.entries[at] = (this.entries[at] as number) - start;
    }
  }

  /** Doubles the number of slots and lays the entries out from oldest to newest. */
  #addSlots(): void {
    const slots = Math.max(FIRST_SLOTS, (2 * this.entries.length) / STRIDE);
    const entries = new Int32Array(slots * STRIDE);
    for (let index = this.count; index > 0; index -= 1) {
      const entry = this.entryOf(index);
      entries.set(this.entries.subarray(entry, entry + STRIDE), (this.count - index) * STRIDE);
    }
    this.entries = entries;
    this.#mask = slots - 1;
    this.#next = this.count;
  }
}

/**
 * Initial number of slots, enough for a single request. The count must always be a power of two.
 */
const FIRST_SLOTS = 8;
const FIRST_BYTES = 256;
const NO_ENTRIES = new Int32Array(0);
const NO_BYTES = new Uint8Array(0);
