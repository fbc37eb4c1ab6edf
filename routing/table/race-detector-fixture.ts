/**
 * Finds the loads from a shared buffer that JavaScript's memory model does not order after the store whose
 * value they return. Such a load works on x86-64, but can return an older value on arm64.
 *
 * One thread plays both the writer and the reader, so the result does not depend on the processor. The
 * detector replaces the functions of `Atomics`, so use it on a dedicated thread.
 */

export class RaceDetector {
  /** The location in the source of each unordered load. */
  readonly races = new Set<string>();
  /** Called before each of the reader's loads. */
  beforeLoad = (): void => undefined;
  readonly #words: Int32Array;
  readonly #bytes: Buffer;
  readonly #known: Int32Array;
  readonly #knownBytes: Buffer;
  /** The time of each word's last change, counted in stores. */
  readonly #changedAt: Int32Array;
  /** The time of each word's last store if that store was atomic, and otherwise 0. */
  readonly #releasedAt: Int32Array;
  readonly #watched = new WeakSet<object>();
  #now = 0;
  /** The reader is certain to see the stores up to this time. */
  #acquiredAt = 0;

  constructor(buffer: SharedArrayBuffer) {
    this.#words = new Int32Array(buffer);
    this.#bytes = Buffer.from(buffer);
    this.#known = new Int32Array(this.#words);
    this.#knownBytes = Buffer.from(this.#known.buffer);
    this.#changedAt = new Int32Array(this.#words.length);
    this.#releasedAt = new Int32Array(this.#words.length);
    this.#replaceAtomics();
  }

  /** Runs a function that creates a reader, and checks the loads from the views that it creates. */
  attach<Reader>(create: () => Reader): Reader {
    const originals = { Int32Array, Float32Array };
    for (const [name, original] of Object.entries(originals)) {
      const construct = (_: unknown, args: unknown[]): object =>
        this.#watch(Reflect.construct(original, args) as Int32Array);
      Reflect.set(globalThis, name, new Proxy(original, { construct }));
    }
    try {
      return create();
    } finally {
      Object.assign(globalThis, originals);
    }
  }

  /** Runs a function that changes the buffer. */
  write(change: () => void): void {
    change();
    this.#notePlainStores();
  }

  #watch(view: Int32Array): object {
    if (view.buffer !== this.#words.buffer) return view;
    const get = (_: unknown, key: string | symbol): unknown => {
      if (typeof key === "string" && /^\d/.test(key)) this.#load(Number(key), false);
      return Reflect.get(view, key);
    };
    const proxy = new Proxy<object>(view, { get });
    this.#watched.add(proxy);
    return proxy;
  }

  #load(at: number, isAtomic: boolean): void {
    this.beforeLoad();
    if (isAtomic) this.#acquiredAt = Math.max(this.#acquiredAt, this.#releasedAt[at] as number);
    if ((this.#changedAt[at] as number) <= this.#acquiredAt) return;
    const frames = new Error().stack?.match(/[\w-]+\.ts:\d+/g) ?? [];
    const caller = frames.find((frame) => !/^(race-detector-fixture|ordering)\./.test(frame));
    this.races.add(`${caller}: ${this.#releasedAt[at] === 0 ? "plain store" : "plain load"}`);
  }

  #replaceAtomics(): void {
    const load = Atomics.load.bind(Atomics);
    Reflect.set(Atomics, "load", (view: Int32Array, at: number) => {
      if (!this.#watched.has(view)) return load(view, at);
      this.#load(at, true);
      return this.#words[at];
    });
    for (const name of STORES) {
      const original = Reflect.get(Atomics, name) as (...args: unknown[]) => unknown;
      Reflect.set(Atomics, name, (view: Int32Array, at: number, ...rest: number[]) => {
        if (view.buffer !== this.#words.buffer) return original(view, at, ...rest);
        this.#notePlainStores();
        const result = original(view, at, ...rest);
        this.#notePlainStores();
        this.#releasedAt[at] = this.#now;
        return result;
      });
    }
  }

  #notePlainStores(): void {
    this.#now += 1;
    const { length } = this.#bytes;
    for (let start = 0; start < length; start += CHUNK_BYTES) {
      const end = Math.min(length, start + CHUNK_BYTES);
      if (this.#bytes.compare(this.#knownBytes, start, end, start, end) === 0) continue;
      for (let at = start / 4; at < end / 4; at += 1) {
        if (this.#known[at] === this.#words[at]) continue;
        this.#known[at] = this.#words[at] as number;
        this.#changedAt[at] = this.#now;
        this.#releasedAt[at] = 0;
      }
    }
  }
}

const STORES = ["store", "exchange", "compareExchange", "add", "sub", "and", "or", "xor"] as const;
const CHUNK_BYTES = 8_192;
