/** Reads the paging parameters of the API's lists, and pages the lists that are in memory. */
import { HttpProblem } from "#replica/api/server/http-problem.ts";
import { printShort } from "#base/text/print-short.ts";

interface ListOrder<Item> {
  /** Returns an item's unique position, which is the cursor. */
  readonly keyOf: (item: Item) => string;
  readonly isDescending?: boolean;
}

/** Maximum number of entries in a page, as for lists of objects. */
export const PAGE_MAX = 10_000;

/**
 * Returns the items that `after` and `limit` select. With neither, it returns up to `limitDefault` items
 * and no `next`.
 */
export function pageOf<Item>(
  all: readonly Item[],
  parameters: URLSearchParams,
  { keyOf, isDescending = false }: ListOrder<Item>,
  limitDefault = Infinity,
): { readonly items: Item[]; readonly next?: string | null } {
  if (!parameters.has("after") && !parameters.has("limit"))
    return { items: all.slice(0, limitDefault) };
  const limit = limitOf(parameters, Math.min(limitDefault, PAGE_MAX), PAGE_MAX);
  const after = parameters.get("after") ?? "";
  const follows = (key: string, other: string) => (isDescending ? key < other : key > other);
  const rest = all
    .map((item) => ({ item, key: keyOf(item) }))
    .filter(({ key }) => after === "" || follows(key, after))
    .toSorted((one, other) => (follows(one.key, other.key) ? 1 : -1));
  return {
    items: rest.slice(0, limit).map(({ item }) => item),
    next: rest.length > limit ? (rest[limit - 1]?.key ?? null) : null,
  };
}

/** Returns whether a filter parameter is absent or has one of the values. */
export function matches(
  parameters: URLSearchParams,
  name: string,
  ...values: readonly unknown[]
): boolean {
  return !parameters.has(name) || values.includes(parameters.get(name));
}

/** Returns a boolean parameter, or null if it is absent. */
export function readFlag(query: URLSearchParams, name: string): boolean | null {
  const value = query.get(name);
  if (value === null) return null;
  if (value === "true" || value === "false") return value === "true";
  throw new HttpProblem(400, `${name}: found ${printShort(value)}; allowed: true or false`);
}

export function limitOf(parameters: URLSearchParams, fallback: number, max: number): number {
  const text = parameters.get("limit") ?? String(fallback);
  const limit = Number(text);
  if (/^\d+$/.test(text) && limit >= 1 && limit <= max) return limit;
  throw new HttpProblem(400, `limit: found ${JSON.stringify(text)}; allowed: 1 to ${max}`);
}
