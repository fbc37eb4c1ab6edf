/**
 * Replaces this process's timers, clocks and random numbers with those of the simulator, so that the
 * production drivers run in virtual time. The replacement is permanent, and needs a dedicated process.
 */
import nodeCrypto from "node:crypto";
import fs from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import timers from "node:timers/promises";
import { createPrng, type Prng } from "#base/prng.ts";
import { EventQueue } from "#replica/sim/event-queue.ts";
import { EPOCH_UNIX_MS } from "#replica/sim/sim-driver.ts";

const realImmediate = setImmediate;

export class VirtualTime {
  queue = new EventQueue();
  prng: Prng = createPrng(0);
  #startUnixMs = EPOCH_UNIX_MS;

  constructor() {
    const clear = (timer?: Timer | null): void => timer?.cancel();
    Object.assign(globalThis, {
      setTimeout: (run: () => void, delayMs = 0) =>
        new Timer(this.queue, run, Math.max(1, delayMs)),
      setInterval: (run: () => void, delayMs: number) => new Timer(this.queue, run, delayMs, true),
      setImmediate: (run: () => void) => new Timer(this.queue, run, IMMEDIATE_MS),
      clearTimeout: clear,
      clearInterval: clear,
      clearImmediate: clear,
    });
    Object.assign(timers, { setTimeout: sleep, setImmediate: () => sleep(0) });
    performance.now = () => this.queue.nowMs;
    Date.now = () => Math.floor(this.#startUnixMs + this.queue.nowMs);
    Math.random = () => this.prng.next();
    const getRandomValues = (array: Uint32Array) => array.map(() => this.prng.below(2 ** 32));
    Object.defineProperty(crypto, "getRandomValues", { value: getRandomValues });
    Object.assign(nodeCrypto, { randomUUID: () => this.#uuid() });
    // Node's thread pool would complete these in real time.
    Object.assign(fs, {
      fdatasync: (_: number, done: (error: null) => void) => void setTimeout(() => done(null)),
    });
    Object.assign(fs.promises, {
      rm: async (...args: Parameters<typeof fs.rmSync>) => fs.rmSync(...args),
    });
    syncBuiltinESMExports();
  }

  /** Discards all timers, and restarts the monotonic clock at a wall-clock time after the epoch. */
  async reset(seed: readonly number[], afterEpochMs: number): Promise<void> {
    // Native objects are finalized only by the real event loop.
    await new Promise((resolve) => realImmediate(resolve));
    this.queue = new EventQueue();
    this.prng = createPrng(seed);
    this.#startUnixMs = EPOCH_UNIX_MS + afterEpochMs;
  }

  /** Runs events until `isDone` returns true, for at most `limitMs`. */
  async runUntil(isDone: () => boolean, limitMs: number): Promise<void> {
    const endMs = this.queue.nowMs + limitMs;
    // The next tick follows all pending promise callbacks.
    do await new Promise((resolve) => process.nextTick(resolve));
    while (!isDone() && this.queue.runNext(endMs));
  }

  /** Runs events until the promise settles, and returns its result. */
  async settle<Value>(promise: Promise<Value>): Promise<Value> {
    let isSettled = false;
    const note = (): void => void (isSettled = true);
    promise.then(note, note);
    await this.runUntil(() => isSettled, SETTLE_MS);
    if (!isSettled) throw new Error(`an operation has not finished within ${SETTLE_MS} virtual ms`);
    return promise;
  }

  #uuid(): string {
    const hex = (digits: number): string =>
      this.prng
        .below(16 ** digits)
        .toString(16)
        .padStart(digits, "0");
    return `${hex(8)}-${hex(4)}-4${hex(3)}-8${hex(3)}-${hex(6)}${hex(6)}`;
  }
}

class Timer {
  #isCancelled = false;

  constructor(queue: EventQueue, run: () => void, delayMs: number, repeats = false) {
    const fire = (): void => {
      if (this.#isCancelled) return;
      if (repeats) queue.after(delayMs, fire);
      run();
    };
    queue.after(delayMs, fire);
  }

  cancel(): void {
    this.#isCancelled = true;
  }

  unref(): this {
    return this;
  }
}

function sleep(delayMs: number, value?: unknown, { signal }: { signal?: AbortSignal } = {}) {
  return new Promise((resolve, reject) => {
    signal?.throwIfAborted();
    const abort = (): void => reject(signal?.reason as Error);
    signal?.addEventListener("abort", abort);
    setTimeout(() => {
      signal?.removeEventListener("abort", abort);
      resolve(value);
    }, delayMs);
  });
}

/** Duration of an event-loop iteration, which keeps time moving in a busy loop. */
const IMMEDIATE_MS = 0.05;
/** Longer than any wait of an API request. */
const SETTLE_MS = 120_000;
