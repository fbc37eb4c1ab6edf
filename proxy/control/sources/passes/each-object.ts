/** Runs a step of a pass for many objects concurrently, so that their reads and writes share messages and commits. */
import { mapConcurrently } from "#base/concurrent-tasks.ts";

/** See `mapConcurrently`. */
export function forEachObject<Item, Value>(
  items: Iterable<Item>,
  task: (item: Item) => Promise<Value>,
): Promise<Value[]> {
  return mapConcurrently(items, CONCURRENCY, task);
}

/** A write through the API waits for at most this many of a source's writes, which take about 10 ms. */
const CONCURRENCY = 128;
