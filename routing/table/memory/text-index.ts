/**
 * An open-addressing hash table in shared memory that finds records by their string key. Each
 * record stores its key at a fixed offset.
 *
 * Layout: `[slot count | record count | non-empty slot count | slot ...]`
 *
 * A slot is empty (0), a tombstone (1), or a record offset combined with the top two bits of the
 * key's hash. These bits let a lookup skip three quarters of the non-matching records, each of
 * which would cost a cache miss. That allows a load factor of 7/8.
 *
 * Other threads can do lookups at any time. Slots are updated atomically, and a resized table is
 * filled before it replaces the old one. Each `add` fills only a small part of it, because copying millions
 * of records at once would delay all changes. Only the writer knows the unfinished table.
 */
import { loadAcquire } from "#base/shared-memory/ordering.ts";
import { POSITION } from "./layout.ts";
import { type TableMemory, SALT } from "./table-memory.ts";
import { PackedText, wordsOfText } from "./texts.ts";

/** A hash table that is first zeroed, and then receives the records of the one in use. */
interface Growth {
  readonly index: number;
  /** Number of its slots that have been zeroed. */
  zeroed: number;
  /** Number of slots that have been copied. Later changes to them apply to both hash tables. */
  copied: number;
}

export class TextIndex {
  readonly #memory: TableMemory;
  readonly #root: number;
  readonly #textAt: number;
  /** The key from the most recent `find`. */
  readonly #text = new PackedText();
  /** Number of times that this instance has moved the records to a new hash table. */
  #rehashes = 0;
  #growth: Growth | null = null;

  /**
   * `root` is the offset of the word that points to the hash table, and `textAt` is the offset of
   * the key within a record.
   */
  constructor(memory: TableMemory, root: number, textAt: number) {
    this.#memory = memory;
    this.#root = root;
    this.#textAt = textAt;
  }

  /** Number of records in the index. */
  get size(): number {
    const index = this.#memory.words[this.#root] as number;
    return index === 0 ? 0 : (this.#memory.words[index + 1] as number);
  }

  /** Returns the record with this key, or 0 if there is none. */
  find(text: string): number {
    const { words } = this.#memory;
    this.#text.pack(text, words[SALT.low] as number, words[SALT.high] as number);
    return this.findPacked(this.#text);
  }

  /** Like `find`, for a key that has already been hashed with this table's salt. */
  findPacked(packed: PackedText): number {
    const memory = this.#memory;
    const { words } = memory;
    const index = loadAcquire(words, this.#root);
    if (index === 0) return 0;
    const count = words[index] as number;
    const textAt = this.#textAt;
    const bits = bitsOf(packed.hash);
    for (let slot = slotOf(packed.hash, count); ; slot = after(slot, count)) {
      const entry = loadAcquire(words, index + HEADER_WORDS + slot);
      if (entry === 0) return 0;
      if (entry === TOMBSTONE || (entry & ~POSITION) !== bits) continue;
      if (packed.isAt(memory, (entry & POSITION) + textAt)) return entry & POSITION;
    }
  }

  /**
   * Allocates a record for the key that the last `find` missed, with all other fields zeroed.
   * Lookups do not see it until `add` is called.
   */
  create(): number {
    const record = this.#memory.allocate(this.#textAt + this.#text.size);
    const text = record + this.#textAt;
    this.#memory.words.fill(0, record, text);
    this.#text.write(this.#memory, text);
    return record;
  }

  /** Inserts a record. Its key must not be in the index yet. */
  add(record: number): void {
    const { words } = this.#memory;
    this.#growIfNeeded();
    const slot = this.#put(words[this.#root] as number, record);
    if (this.#growth !== null && slot < this.#growth.copied) this.#put(this.#growth.index, record);
  }

  /** Removes a record and frees its memory. */
  remove(record: number): void {
    const slot = this.#delete(this.#memory.words[this.#root] as number, record);
    if (this.#growth !== null && slot < this.#growth.copied)
      this.#delete(this.#growth.index, record);
    const text = record + this.#textAt;
    this.#memory.free(record, this.#textAt + wordsOfText(this.#memory, text));
  }

  /**
   * Yields all records in no particular order. Records may be added or removed during iteration, as
   * long as the index does not grow.
   */
  *records(): Generator<number> {
    const { words } = this.#memory;
    const index = words[this.#root] as number;
    if (index === 0) return;
    const end = index + HEADER_WORDS + (words[index] as number);
    for (let at = index + HEADER_WORDS, count = 0; at < end; at += 1) {
      const entry = words[at] as number;
      if (entry === 0 || entry === TOMBSTONE) continue;
      if (++count % PROGRESS_STEP === 0) this.#memory.onProgress?.();
      yield entry & POSITION;
    }
  }

  /**
   * Like `records`, but the index may also grow during iteration. The scan then starts again, so it can
   * yield a record more than once. It calls `onStart` before each pass.
   */
  *scan(onStart?: () => void): Generator<number> {
    for (let rehashes = -1; rehashes !== this.#rehashes;) {
      rehashes = this.#rehashes;
      onStart?.();
      for (const record of this.records()) {
        yield record;
        if (rehashes !== this.#rehashes) break;
      }
    }
  }

  #growIfNeeded(): void {
    const { words } = this.#memory;
    const index = words[this.#root] as number;
    const count = index === 0 ? 0 : (words[index] as number);
    const load = index === 0 ? 1 : (words[index + 2] as number) / count;
    if (this.#growth === null && load < LOAD_MAX - GROWTH_LOAD) return;
    this.#growth ??= this.#beginGrowth(this.size + Math.ceil(count * GROWTH_LOAD));
    // A restored table starts its growth again, so repeated restarts could otherwise fill every slot.
    const step = count <= SMALL_SLOTS || load >= LOAD_MAX + GROWTH_LOAD ? Infinity : STEP_SLOTS;
    if (!this.#advance(this.#growth, { index, count }, step)) return;
    Atomics.store(words, this.#root, this.#growth.index);
    this.#memory.unfinished.delete(this.#growth.index);
    if (index !== 0) this.#memory.free(index, HEADER_WORDS + count);
    this.#growth = null;
    this.#rehashes += 1;
  }

  #beginGrowth(sizeMax: number): Growth {
    // The size including the header is a power of two, so the allocator does not round it up.
    const length = 2 ** Math.max(MIN_BITS, 33 - Math.clz32(sizeMax));
    const index = this.#memory.allocate(length);
    this.#memory.unfinished.set(index, length);
    this.#memory.words.fill(0, index, index + HEADER_WORDS);
    this.#memory.words[index] = length - HEADER_WORDS;
    return { index, zeroed: 0, copied: 0 };
  }

  /** Continues to fill the new hash table, and returns whether it is complete. */
  #advance(growth: Growth, from: { index: number; count: number }, step: number): boolean {
    const { words } = this.#memory;
    const slots = growth.index + HEADER_WORDS;
    const count = words[growth.index] as number;
    const zeroed = Math.min(count, growth.zeroed + step * ZEROING_SPEEDUP);
    words.fill(0, slots + growth.zeroed, slots + zeroed);
    growth.zeroed = zeroed;
    if (zeroed < count) return false;
    const end = Math.min(from.count, growth.copied + step);
    while (growth.copied < end) {
      const entry = words[from.index + HEADER_WORDS + growth.copied] as number;
      if (entry !== 0 && entry !== TOMBSTONE) this.#put(growth.index, entry & POSITION);
      if (++growth.copied % PROGRESS_STEP === 0) this.#memory.onProgress?.();
    }
    return end === from.count;
  }

  /** Returns the slot that the record had. */
  #delete(index: number, record: number): number {
    const { words } = this.#memory;
    const slots = index + HEADER_WORDS;
    const count = words[index] as number;
    let slot = slotOf(words[record + this.#textAt] as number, count);
    while (((words[slots + slot] as number) & POSITION) !== record) slot = after(slot, count);
    const found = slot;
    Atomics.store(words, slots + slot, TOMBSTONE);
    words[index + 1] = (words[index + 1] as number) - 1;
    // A tombstone directly before an empty slot is not needed for probing, so clear it.
    while (words[slots + after(slot, count)] === 0 && words[slots + slot] === TOMBSTONE) {
      Atomics.store(words, slots + slot, 0);
      words[index + 2] = (words[index + 2] as number) - 1;
      slot = (slot === 0 ? count : slot) - 1;
    }
    return found;
  }

  /** Returns the record's slot. */
  #put(index: number, record: number): number {
    const { words } = this.#memory;
    const slots = index + HEADER_WORDS;
    const count = words[index] as number;
    const hash = words[record + this.#textAt] as number;
    let slot = slotOf(hash, count);
    while (words[slots + slot] !== 0 && words[slots + slot] !== TOMBSTONE)
      slot = after(slot, count);
    if (words[slots + slot] === 0) words[index + 2] = (words[index + 2] as number) + 1;
    words[index + 1] = (words[index + 1] as number) + 1;
    Atomics.store(words, slots + slot, record | bitsOf(hash));
    return slot;
  }
}

/**
 * Returns the first slot to probe, from the low bits of the hash. The few values beyond the last
 * slot wrap around.
 */
function slotOf(hash: number, count: number): number {
  const slot = hash & (count + HEADER_WORDS - 1);
  return slot < count ? slot : slot - count;
}

function after(slot: number, count: number): number {
  return slot + 1 === count ? 0 : slot + 1;
}

function bitsOf(hash: number): number {
  return hash & ~POSITION;
}

const HEADER_WORDS = 3;
/** Tombstone value. Offset 1 is inside the memory header, so it is never a record. */
const TOMBSTONE = 1;
const PROGRESS_STEP = 1_000;
const MIN_BITS = 4;
const LOAD_MAX = 7 / 8;
/** Number of slots that one `add` copies, which takes a few microseconds. */
const STEP_SLOTS = 64;
/** A step zeroes this many times as many slots. The new hash table is at most about twice as large. */
const ZEROING_SPEEDUP = 16;
/** Exceeds the load that is added during a growth, which is 1/512 while zeroing and 1/64 while copying. */
const GROWTH_LOAD = 1 / 32;
/** A hash table up to this size grows in one step, because it has too few free slots for several. */
const SMALL_SLOTS = 1_024;
