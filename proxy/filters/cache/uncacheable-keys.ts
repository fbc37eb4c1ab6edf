/**
 * Remembers, for all threads, the keys whose last response was not cacheable, so that their requests do not
 * wait for each other.
 *
 * A record is only a hint. Records can collide, overwrite each other or be read during a write, and the
 * worst result is a wait or a fetch that was not needed.
 */
import { tagOf } from "../../../routing/pick/steering.ts";

interface Lookup {
  readonly app: string;
  readonly url: string;
}

export class UncacheableKeys {
  /** Each record is `[hash | time in seconds]`. */
  readonly #words: Int32Array;
  readonly #nowMs: () => number;

  /** `nowMs` must return the same time on all threads. */
  constructor(words: Int32Array, nowMs: () => number) {
    this.#nowMs = nowMs;
    this.#words = words;
  }

  has(lookup: Lookup, key: string): boolean {
    return this.#find(lookup, key) >= 0;
  }

  hasRecent(lookup: Lookup, key: string): boolean {
    const at = this.#find(lookup, key);
    return at >= 0 && this.#nowMs() / 1_000 < (this.#words[at + 1] as number) + RECENT_SECONDS;
  }

  add(lookup: Lookup, key: string): void {
    const hash = hashOf(lookup, key);
    const at = (hash * 2) % this.#words.length;
    this.#words[at] = hash;
    this.#words[at + 1] = this.#nowMs() / 1_000;
  }

  delete(lookup: Lookup, key: string): void {
    const at = this.#find(lookup, key);
    if (at >= 0) this.#words[at] = 0;
  }

  #find(lookup: Lookup, key: string): number {
    const hash = hashOf(lookup, key);
    const at = (hash * 2) % this.#words.length;
    return this.#words[at] === hash ? at : -1;
  }
}

function hashOf({ app, url }: Lookup, key: string): number {
  return tagOf(key, tagOf(url, tagOf(app))) + 1;
}

/** Size of the table, which uses 1 MiB. */
export const UNCACHEABLE_WORDS = 2 * 2 ** 17;
/** Time for which a 206 or 304 starts no further background fetch. */
const RECENT_SECONDS = 120;
