/**
 * Records in shared memory which thread has last fetched each cached response.
 *
 * A record is only a hint, because the named thread compares the complete key. Records can therefore
 * collide, overwrite each other or be read during a write. The worst result is a cache miss.
 */
import { tagOf } from "../../../routing/pick/steering.ts";

export interface EntryName {
  readonly app: string;
  readonly url: string;
  readonly key: string;
}

export interface EntryLocation {
  /** A positive number that identifies the thread's cache. */
  readonly thread: number;
  /** The size of the response. */
  readonly bytes: number;
}

export class EntryDirectory {
  /** Each record is `[hash | thread | bytes]`. */
  readonly #words: Int32Array;

  constructor(words: Int32Array) {
    this.#words = words;
  }

  get(name: EntryName): EntryLocation | null {
    const hash = entryHashOf(name);
    const at = this.#offsetOf(hash);
    const thread = this.#words[at + 1] as number;
    if (this.#words[at] !== hash || thread === 0) return null;
    return { thread, bytes: this.#words[at + 2] as number };
  }

  set(name: EntryName, { thread, bytes }: EntryLocation): void {
    const hash = entryHashOf(name);
    this.#words.set([hash, thread, bytes], this.#offsetOf(hash));
  }

  delete(name: EntryName): void {
    const hash = entryHashOf(name);
    const at = this.#offsetOf(hash);
    if (this.#words[at] === hash) this.#words[at + 1] = 0;
  }

  #offsetOf(hash: number): number {
    return ((hash >>> 0) % Math.floor(this.#words.length / RECORD_WORDS)) * RECORD_WORDS;
  }
}

export function entryHashOf({ app, url, key }: EntryName): number {
  return tagOf(key, tagOf(url, tagOf(app))) | 0;
}

const RECORD_WORDS = 3;
