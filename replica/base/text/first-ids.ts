/** Selects a page of IDs from a large unordered collection. */

/** Returns the first `count` IDs that sort after `after`, without sorting all of them, and the number of all IDs. */
export function firstIds(
  all: Iterable<string>,
  after: string,
  count: number,
): { ids: string[]; total: number } {
  let ids: string[] = [];
  let total = 0;
  let last: string | undefined;
  for (const id of all) {
    total += 1;
    if (id <= after || (last !== undefined && id > last)) continue;
    if (ids.push(id) < 2 * count) continue;
    ids = ids.toSorted().slice(0, count);
    last = ids.at(-1);
  }
  return { ids: ids.toSorted().slice(0, count), total };
}
