/**
 * Serializes changes to the shared store. Lookups and hits do not need the lock.
 *
 * A thread can be terminated at any instruction, so every wait is bounded, and the caller must be able to do
 * without the lock. When the owner has exited, `breakLockOf` empties the cache, because the owner may have
 * left a change half done.
 */
import { threadId } from "node:worker_threads";
import { type CacheMemory, STATE } from "./layout.ts";

export class StoreLock {
  readonly #state: Int32Array;
  /** The acquisition that this thread has last waited for, and for how long. */
  #awaitedCount = 0;
  #waitedMs = 0;

  constructor({ state }: CacheMemory) {
    this.#state = state;
  }

  /** Returns false once a single acquisition by another thread has delayed this one by `limitMs`. */
  acquire(limitMs: number): boolean {
    const state = this.#state;
    for (let spins = SPINS; ; spins -= 1) {
      const owner = Atomics.compareExchange(state, STATE.lockOwner, 0, threadId + 1);
      if (owner === 0) return true;
      const count = Atomics.load(state, STATE.lockCount);
      if (count !== this.#awaitedCount) this.#waitedMs = 0;
      this.#awaitedCount = count;
      if (this.#waitedMs >= limitMs) return false;
      // Counting timeouts instead of reading a clock ignores a pause of the entire process.
      if (spins <= 0 && Atomics.wait(state, STATE.lockOwner, owner, WAIT_MS) === "timed-out")
        this.#waitedMs += WAIT_MS;
    }
  }

  release(): void {
    unlock(this.#state);
  }
}

/** Releases the lock if a thread that has exited holds it. */
export function breakLockOf({ state }: CacheMemory, exitedThreadId: number): void {
  if (Atomics.load(state, STATE.lockOwner) !== exitedThreadId + 1) return;
  Atomics.add(state, STATE.epoch, 1);
  unlock(state);
}

function unlock(state: Int32Array): void {
  Atomics.add(state, STATE.lockCount, 1);
  Atomics.store(state, STATE.lockOwner, 0);
  Atomics.notify(state, STATE.lockOwner, 1);
}

/** Most changes take less time than it costs to put a thread to sleep. */
const SPINS = 64;
const WAIT_MS = 2;
