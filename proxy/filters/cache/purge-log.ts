/**
 * Remembers one app's recent purges by tag, path and prefix. A purge is only recorded here, and an entry is
 * checked on its next lookup, so a purge costs the same however many entries it covers.
 */
import { tagOf } from "../../../routing/pick/steering.ts";

/** A response that is stored or being fetched. */
export interface Purgeable {
  /** The hostname, path and query. */
  readonly url: string;
  /** The result of `tagHashesOf`. */
  readonly tags: readonly number[];
  /** The log's `serial` when the fetch began, or when the entry was last checked. */
  readonly purgeSerial: number;
}

export class PurgeLog {
  /** Number of purges so far. */
  serial = 0;
  /** The serial of the latest purge that was dropped from the log. It is assumed to cover everything. */
  #forgotten = 0;
  /** Tags and paths are stored as hashes, because a collision only purges more. Oldest first. */
  readonly #serialByHash = new Map<number, number>();
  readonly #serialByPrefix = new Map<string, number>();

  /** An upper bound of the log's memory. */
  get bytes(): number {
    return this.#serialByHash.size * 64 + this.#serialByPrefix.size * (64 + PREFIX_LENGTH_MAX);
  }

  addTag(tag: string): void {
    this.#add(this.#serialByHash, tagOf(tag.toLowerCase()), HASHES_MAX);
  }

  /** Purges a path and query on every hostname. */
  addTarget(target: string): void {
    this.#add(this.#serialByHash, tagOf(target, TARGET_SEED), HASHES_MAX);
  }

  /** A prefix that starts with a slash applies to every hostname. */
  addPrefix(prefix: string): void {
    this.#add(this.#serialByPrefix, prefix.slice(0, PREFIX_LENGTH_MAX), PREFIXES_MAX);
  }

  covers({ url, tags, purgeSerial }: Purgeable): boolean {
    if (purgeSerial === this.serial) return false;
    if (purgeSerial < this.#forgotten) return true;
    const target = url.slice(url.indexOf("/"));
    const isPurged = (hash: number): boolean => (this.#serialByHash.get(hash) ?? 0) > purgeSerial;
    if (tags.some(isPurged) || isPurged(tagOf(target, TARGET_SEED))) return true;
    for (const [prefix, serial] of this.#serialByPrefix)
      if (serial > purgeSerial && (url.startsWith(prefix) || target.startsWith(prefix)))
        return true;
    return false;
  }

  #add<Key>(serials: Map<Key, number>, key: Key, sizeMax: number): void {
    serials.delete(key);
    serials.set(key, (this.serial += 1));
    if (serials.size <= sizeMax) return;
    const [oldest, serial] = serials.entries().next().value as [Key, number];
    serials.delete(oldest);
    this.#forgotten = Math.max(this.#forgotten, serial);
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

/** Number of distinct tags and paths that the log holds. */
export const HASHES_MAX = 4_096;
/** Number of distinct prefixes that the log holds. A check compares all of them. */
export const PREFIXES_MAX = 256;
/** A longer prefix is shortened, which purges more. */
const PREFIX_LENGTH_MAX = 1_024;
const TAGS_MAX = 1_000;
const TARGET_SEED = 1;
