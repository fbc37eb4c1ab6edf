/**
 * Remembers each app's recent purges by tag, path and prefix, in a ring in its partition. A purge is only
 * recorded, and an entry is checked on its next lookup, so a purge costs the same however much it covers.
 *
 * A purge is two words: a hash, and a kind or the length of a prefix. A collision only purges more.
 */
import { tagOf } from "#routing/pick/steering.ts";
import type { Purge } from "../purges.ts";
import type { Eviction } from "./eviction.ts";
import { BLOCK_BYTES, PARTITION, RECORD } from "./layout.ts";
import type { RecordTable } from "./record-table.ts";

/** A response that is stored or being fetched. */
export interface Purgeable {
  /** The hostname, path and query. */
  readonly url: string;
  /** The path and query that the machine has received. The app may know the response only by those. */
  readonly upstreamTarget: string;
  /** The result of `tagHashesOf`. */
  readonly tags: readonly number[];
}

export class PurgeLog {
  readonly #table: RecordTable;
  readonly #eviction: Eviction;
  /** Number of purges that a ring holds. */
  readonly #size: number;

  constructor(table: RecordTable, eviction: Eviction) {
    this.#table = table;
    this.#eviction = eviction;
    const blocks = Math.ceil(eviction.appBlocksMax / 16);
    this.#size = Math.min(PURGES_MAX, Math.max(1, blocks) * PURGES_PER_BLOCK);
  }

  /** Returns the number of an app's purges so far. */
  serialOf(partition: number): number {
    return this.#table.word(partition, PARTITION.purgeSerial);
  }

  /** Requires the lock. Without memory for the log, it purges the whole app. */
  add(partition: number, { kind, value }: Purge): void {
    const table = this.#table;
    const serial = this.serialOf(partition) + 1;
    const block = kind === "all" ? 0 : this.#allocate(partition, serial);
    if (block === 0) table.setWord(partition, PARTITION.purgeFloor, serial);
    else {
      const at = (serial % PURGES_PER_BLOCK) * 2;
      const prefix = kind === "prefix" ? prefixHashesOf(value) : null;
      const hash = prefix?.at(-1) ?? tagOf(kind === "tag" ? value.toLowerCase() : value);
      table.setWord(block, at, hash);
      table.setWord(
        block,
        at + 1,
        prefix === null ? (kind === "tag" ? TAG : PATH) : prefix.length - 1,
      );
    }
    table.setWord(partition, PARTITION.purgeSerial, serial);
  }

  /**
   * Returns whether one of the purges after `since` and up to `until` covers a response. It needs no lock,
   * but one of the partition's entries must be pinned.
   */
  covers(
    partition: number,
    response: Purgeable,
    { since, until }: { since: number; until: number },
  ): boolean {
    const table = this.#table;
    if (this.#hasForgotten(partition, since)) return true;
    const { url, upstreamTarget } = response;
    const targets = [...new Set([url.slice(url.indexOf("/")), upstreamTarget])];
    const tags = new Set(response.tags);
    const paths = targets.map((target) => tagOf(target));
    let prefixes: Int32Array[] | undefined;
    for (let serial = since + 1; serial <= until; serial += 1) {
      const block = table.word(partition, this.#fieldOf(serial));
      // The cache has been emptied during this check.
      if (block <= 0 || block > table.capacity) return true;
      const at = (serial % PURGES_PER_BLOCK) * 2;
      const [hash, kind] = [table.word(block, at), table.word(block, at + 1)];
      if (kind === TAG ? tags.has(hash) : kind === PATH && paths.includes(hash)) return true;
      if (kind < 0) continue;
      prefixes ??= [url, ...targets].map(prefixHashesOf);
      if (prefixes.some((hashes) => hashes[kind] === hash)) return true;
    }
    // Further purges may have overwritten the ones that were just read.
    return this.#hasForgotten(partition, since);
  }

  #hasForgotten(partition: number, since: number): boolean {
    const isOverwritten = this.serialOf(partition) - since >= this.#size;
    return isOverwritten || since < this.#table.word(partition, PARTITION.purgeFloor);
  }

  #allocate(partition: number, serial: number): number {
    const table = this.#table;
    const field = this.#fieldOf(serial);
    if (table.word(partition, field) === 0 && this.#eviction.makeSpace(partition, 1)) {
      table.grow(partition, 1);
      table.setWord(partition, field, table.get(partition, RECORD.lastBlock));
    }
    return table.word(partition, field);
  }

  #fieldOf(serial: number): number {
    return PARTITION.logBlocks + Math.floor((serial % this.#size) / PURGES_PER_BLOCK);
  }
}

/**
 * Hashes the tags in `Cache-Tag`, which are separated by commas or spaces and compared without regard to
 * case. Returns null if there are too many, because a response that lost a tag could not be purged.
 */
export function tagHashesOf(values: readonly string[]): number[] | null {
  const tags =
    values
      .join()
      .toLowerCase()
      .match(/[^, \t]+/g) ?? [];
  return tags.length > TAGS_MAX ? null : tags.map((tag) => tagOf(tag));
}

/** Returns the FNV-1a hash of each prefix of a string, by its length. */
function prefixHashesOf(text: string): Int32Array {
  const hashes = new Int32Array(Math.min(text.length, PREFIX_LENGTH_MAX) + 1);
  hashes[0] = 0x811c_9dc5;
  for (let at = 1; at < hashes.length; at += 1)
    hashes[at] = Math.imul((hashes[at - 1] as number) ^ text.charCodeAt(at - 1), 0x0100_0193);
  return hashes;
}

/** Number of purges that an app's log holds, which exceeds the targets of a burst at the default rate. */
export const PURGES_MAX = 32_768;
const PURGES_PER_BLOCK = BLOCK_BYTES / 8;
const TAG = -1;
const PATH = -2;
/** A longer prefix is shortened, which purges more. */
const PREFIX_LENGTH_MAX = 1_024;
const TAGS_MAX = 1_000;
