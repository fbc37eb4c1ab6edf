/**
 * Remembers, for all threads, the keys whose last response was not cacheable, so that their requests do not
 * wait for each other.
 *
 * A record is only a hint. Records can collide, overwrite each other or be read during a write, and the
 * worst result is a wait or a fetch that was not needed.
 */
import { tagOf } from "#routing/pick/steering.ts";

export class UncacheableKeys {
  /** Each record is `[hash | time in seconds]`. */
  readonly #words: Int32Array;
  readonly #nowMs: () => number;

  /** `nowMs` must return the same time on all threads. */
  constructor(words: Int32Array, nowMs: () => number) {
    this.#words = words;
    this.#nowMs = nowMs;
  }

  has(key: string): boolean {
    return this.#find(key) >= 0;
  }

  hasRecent(key: string): boolean {
    const at = this.#find(key);
    return at >= 0 && this.#nowMs() / 1_000 < (this.#words[at + 1] as number) + RECENT_SECONDS;
  }

  add(key: string): void {
    const hash = tagOf(key) + 1;
    const at = (hash * 2) % this.#words.length;
    this.#words[at] = hash;
    this.#words[at + 1] = this.#nowMs() / 1_000;
  }

  delete(key: string): void {
    const at = this.#find(key);
    if (at >= 0) this.#words[at] = 0;
  }

  #find(key: string): number {
    const hash = tagOf(key) + 1;
    const at = (hash * 2) % this.#words.length;
    return this.#words[at] === hash ? at : -1;
  }
}

/** Time for which a 206 or 304 starts no further background fetch. */
const RECENT_SECONDS = 120;
