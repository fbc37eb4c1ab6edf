/** Bounds the number of concurrent requests of `patina apply`. */

export function slicesOf<Item>(items: readonly Item[], size: number): Item[][] {
  return Array.from({ length: Math.ceil(items.length / size) }, (_, at) =>
    items.slice(at * size, (at + 1) * size),
  );
}

/** Calls `run` for `size` items at a time. After a failure, it waits for that batch and starts no other. */
export async function inBatches<Item, Value>(
  items: readonly Item[],
  run: (item: Item) => Promise<Value>,
  size = REQUESTS_MAX,
): Promise<Value[]> {
  const values: Value[] = [];
  for (const batch of slicesOf(items, size)) {
    for (const result of await Promise.allSettled(batch.map((item) => run(item)))) {
      if (result.status === "rejected") throw result.reason;
      values.push(result.value);
    }
  }
  return values;
}

/** Each request uses one of the API's connections. An app's tokens may have this many in progress. */
export const REQUESTS_MAX = 32;
