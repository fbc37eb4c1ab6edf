/** Caches values that are derived from objects, without keeping those objects alive. */
import { LruCache } from "./lru-cache.ts";

/** An `LruCache` that also loses an entry when its key is garbage collected. */
export class WeakLruCache<Key extends object, Value> {
  readonly #entries = new WeakMap<Key, { readonly ref: WeakRef<Key>; readonly value: Value }>();
  readonly #order: LruCache<WeakRef<Key>, WeakRef<Key>>;

  /** `onEvict` is called for each value that is dropped to make space, but not for a collected one. */
  constructor(sizeMax: number, onEvict?: (value: Value) => void) {
    this.#order = new LruCache(sizeMax, (ref) => {
      const key = ref.deref();
      if (key === undefined) return;
      const { value } = this.#entries.get(key) as { readonly value: Value };
      this.#entries.delete(key);
      onEvict?.(value);
    });
  }

  /** Returns the value of a key, after creating it if there is none. */
  obtain(key: Key, create: (key: Key) => Value): Value {
    const { ref, value } = this.#entries.getOrInsertComputed(key, () => ({
      ref: new WeakRef(key),
      value: create(key),
    }));
    this.#order.set(ref, ref);
    return value;
  }
}
