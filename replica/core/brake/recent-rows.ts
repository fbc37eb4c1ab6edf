/**
 * Tracks which rows a replica has written in the last few minutes. This distinguishes a write loop,
 * which rewrites the same rows, from an import, which writes each row once.
 *
 * It uses two fixed-size Bloom filters and periodically discards the older one. False positives
 * grow with the number of rows, to a few percent at 100,000.
 */
import type { FullChangeset } from "../../types.ts";

export class RecentRows {
  #newer = new Uint32Array(WORDS);
  #older = new Uint32Array(WORDS);
  #turnsAtMs: number;

  constructor(nowMs: number) {
    this.#turnsAtMs = nowMs + GENERATION_MS;
  }

  /**
   * Whether few or none of the rows in these changesets were written recently. A few must be tolerated,
   * because almost every large transaction of an import includes a false positive.
   */
  areMostlyNew(changesets: readonly FullChangeset[]): boolean {
    const rows = new Set(changesets.flatMap(({ changes }) => changes.map(hashOf)));
    let recent = 0;
    for (const hash of rows) if (this.#has(hash)) recent += 1;
    return recent <= rows.size * RECENT_SHARE_MAX;
  }

  /** Records the written rows. Deleted rows are skipped, because an import may recreate them. */
  add(changesets: readonly FullChangeset[]): void {
    for (const { changes } of changesets) {
      for (const change of changes) if (change.cl % 2 === 1) this.#add(hashOf(change));
    }
  }

  /** Discards the older filter when it expires. Returns false if no rows are tracked any more. */
  advance(nowMs: number): boolean {
    if (nowMs < this.#turnsAtMs) return true;
    const isLongAgo = nowMs >= this.#turnsAtMs + GENERATION_MS;
    this.#older = this.#newer;
    this.#newer = new Uint32Array(WORDS);
    this.#turnsAtMs = nowMs + GENERATION_MS;
    return !isLongAgo && this.#older.some((word) => word !== 0);
  }

  #has(hash: number): boolean {
    const other = secondOf(hash);
    return (
      (isSet(this.#newer, hash) && isSet(this.#newer, other)) ||
      (isSet(this.#older, hash) && isSet(this.#older, other))
    );
  }

  #add(hash: number): void {
    for (const bit of [hash, secondOf(hash)]) {
      const word = (bit >>> 5) % WORDS;
      this.#newer[word] = (this.#newer[word] ?? 0) | (1 << (bit & 31));
    }
  }
}

function isSet(words: Uint32Array, bit: number): boolean {
  return ((words[(bit >>> 5) % WORDS] ?? 0) & (1 << (bit & 31))) !== 0;
}

/** Hashes the table name and primary key with FNV-1a, followed by the MurmurHash3 finalizer. */
function hashOf({ table, pk }: FullChangeset["changes"][number]): number {
  let hash = 0x81_1c_9d_c5;
  for (let at = 0; at < table.length; at += 1) {
    hash = Math.imul(hash ^ table.charCodeAt(at), 0x01_00_01_93);
  }
  for (const byte of pk) hash = Math.imul(hash ^ byte, 0x01_00_01_93);
  return mixed(hash);
}

function secondOf(hash: number): number {
  return mixed(hash ^ 0x9e_37_79_b1);
}

function mixed(value: number): number {
  let hash = Math.imul(value ^ (value >>> 16), 0x85_eb_ca_6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2_b2_ae_35);
  return (hash ^ (hash >>> 16)) >>> 0;
}

/**
 * Size of each filter in 32-bit words (128 KiB). The filters exist only while a replica writes
 * heavily.
 */
const WORDS = 32_768;
/** Share of a new version's rows that may seem recent. It is well above the false positive rate. */
const RECENT_SHARE_MAX = 0.2;
/** Interval between filter rotations. It is half of the ten-minute window of the rate limit. */
const GENERATION_MS = 300_000;
