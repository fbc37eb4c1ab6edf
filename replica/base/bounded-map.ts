/**
 * Bounds an ordinary `Map` or `Set`, which iterates in insertion order. Use `LruCache` instead if a read
 * must also protect an entry from eviction.
 */

/** Deletes the entries that were inserted first, until at most `sizeMax` remain. */
export function evictOldest<Key>(entries: Map<Key, unknown> | Set<Key>, sizeMax: number): void {
  while (entries.size > sizeMax) entries.delete(entries.keys().next().value as Key);
}

/** Stores a value as the newest entry, even if its key exists, and then calls `evictOldest`. */
export function setNewest<Key, Value>(
  map: Map<Key, Value>,
  key: Key,
  value: Value,
  sizeMax: number,
): void {
  map.delete(key);
  map.set(key, value);
  evictOldest(map, sizeMax);
}
