/**
 * Invalidates all responses for a hostname or a wildcard, in every app and on every thread.
 *
 * An entry's revision includes its host's generation, as read before the fetch. Once the generation has advanced,
 * no lookup matches the entry, even if it is stored afterwards, and eviction frees it. A purge could not do this,
 * because it names one app, and routing rules store a hostname's responses in other apps too.
 *
 * The counters are indexed by a salted hash. A collision only invalidates more.
 */
import type { CacheMemory } from "./layout.ts";

export class HostGenerations {
  readonly #counters: Int32Array;
  readonly #seed: number;

  constructor({ hostGenerations, salt }: CacheMemory) {
    this.#counters = hostGenerations;
    this.#seed = salt[0];
  }

  /** Returns the sum of the counters of a lowercase host, and of every wildcard that could match it. */
  of(host: string): number {
    let hash = this.#seed;
    let sum = this.#read(hash);
    for (let at = host.length - (host.endsWith(".") ? 2 : 1); at >= 0; at -= 1) {
      const code = host.charCodeAt(at);
      hash = mix(hash, code);
      if (code === DOT || at === 0) sum += this.#read(hash);
    }
    return sum;
  }

  /** Advances the generation of a hostname, or of all hosts below a wildcard. `*` covers every host. */
  advance(pattern: string): void {
    const suffix = pattern.replace(/^\*+/, "");
    let hash = this.#seed;
    for (let at = suffix.length - 1; at >= 0; at -= 1) hash = mix(hash, suffix.charCodeAt(at));
    Atomics.add(this.#counters, hash & (this.#counters.length - 1), 1);
  }

  #read(hash: number): number {
    return Atomics.load(this.#counters, hash & (this.#counters.length - 1));
  }
}

function mix(hash: number, code: number): number {
  const product = Math.imul(hash ^ code, 0x9e37_79b1);
  return product ^ (product >>> 15);
}

const DOT = 0x2e;
