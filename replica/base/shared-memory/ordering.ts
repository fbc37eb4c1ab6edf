/**
 * Orders accesses to shared memory that threads read without a lock.
 *
 * JavaScript orders only atomic operations, and arm64 processors do reorder plain loads and stores. A word
 * that changes while other threads can reach it must therefore be written with `Atomics` and read with
 * `loadAcquire`. Data that is complete before such a word points to it can use plain loads and stores.
 */

/**
 * Reads a word that another thread writes with `Atomics`. Everything that the other thread wrote before
 * that word is then visible.
 *
 * On x86-64, an atomic load and a plain load are the same instruction, and V8 does not reorder loads
 * from typed arrays. The plain load avoids a call that takes about 10 ns.
 */
export const loadAcquire: (words: Int32Array, at: number) => number =
  process.arch === "x64"
    ? (words, at) => words[at] as number
    : (words, at) => Atomics.load(words, at);

/**
 * Reads a sequence number again, after the plain loads that it protects. `Atomics.load` would allow those
 * loads to happen later. The writer must change the number with a read-modify-write operation.
 */
export function reloadSequence(words: Int32Array, at: number): number {
  return Atomics.add(words, at, 0);
}
