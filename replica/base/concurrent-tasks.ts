/** Runs an asynchronous task for each of many items, with a limit on the tasks in progress. */

/**
 * Starts the tasks in the order of `items`, and resolves with their results in that order. After a failure it
 * starts no further task, and rejects once those in progress have settled.
 */
export async function mapConcurrently<Item, Value>(
  items: Iterable<Item>,
  limit: number,
  task: (item: Item) => Promise<Value>,
): Promise<Value[]> {
  const all = [...items];
  const values: Value[] = [];
  const errors: unknown[] = [];
  let next = 0;
  const work = async (): Promise<void> => {
    while (next < all.length && errors.length === 0) {
      const at = next++;
      try {
        values[at] = await task(all[at] as Item);
      } catch (error) {
        errors.push(error);
      }
    }
  };
  await Promise.all(Array.from({ length: Math.min(limit, all.length) }, work));
  if (errors.length > 0) throw errors[0];
  return values;
}
