/**
 * The stored form of the platform's list of blocked IP ranges.
 *
 * The list is split into a fixed number of rows of `apps`, like oversized app settings (see
 * `long-settings.ts`). These rows reach every data-plane thread and every region without a schema
 * change. A hash assigns each range to its row, so a small change rewrites one row, and no range is
 * ever missing while the rows replicate.
 */
import { tryParseJson } from "#base/text/json.ts";
import { LONG_ROW_PREFIX } from "../settings/long-settings.ts";
import { failure, success, type Result } from "#base/result.ts";
import { readNetwork } from "#base/net/network-set.ts";
import { SaltedHash } from "#base/bytes/salted-hash.ts";
import { isObject } from "../settings/setting-values.ts";

/** A change to the list. Ranges are in the normal form of `readNetwork`, and `add` wins over `remove`. */
export interface BlockListChange {
  readonly add: readonly string[];
  readonly remove: readonly string[] | "all";
}

/**
 * IDs of the rows of `apps` that hold the block list. No app ID starts with `@`, so they cannot
 * collide with the rows that hold an app's oversized settings.
 */
export const BLOCK_LIST_ROWS: readonly string[] = Array.from(
  { length: 32 },
  (_, at) => `${LONG_ROW_PREFIX}@block/${at}`,
);

/**
 * The IDs under which a routing table has the rows of `BLOCK_LIST_ROWS` that another region has written. A
 * region's own list would otherwise hide the platform's. These rows are in no database.
 */
export const PLATFORM_BLOCK_LIST_ROWS: readonly string[] = BLOCK_LIST_ROWS.map(
  (id) => `${id}/platform`,
);

/** Returns the ranges in a row's `settings` column, without validating them, or null if it is malformed. */
export function rangesOfColumn(column: string): readonly string[] | null {
  if (column === "") return [];
  const parsed = tryParseJson(column);
  const ranges = isObject(parsed) ? parsed["block"] : null;
  return Array.isArray(ranges) && ranges.every((one) => typeof one === "string") ? ranges : null;
}

/** Applies a change to the columns of `BLOCK_LIST_ROWS`. Returns no columns for an empty list. */
export function changeColumns(
  columns: readonly string[],
  { add, remove }: BlockListChange,
): Result<readonly string[], string> {
  const before = columns.map((column) => (remove === "all" ? [] : rangesOfColumn(column)));
  if (before.includes(null))
    return failure("the stored block list is malformed; replace all of it");
  const rows = before.map((ranges) => new Set(ranges));
  const hash = new SaltedHash([0, 0]);
  const rowOf = (range: string): Set<string> => {
    hash.compute(range);
    return rows[(hash.low >>> 0) % rows.length] as Set<string>;
  };
  for (const range of remove === "all" ? [] : remove) rowOf(range).delete(range);
  for (const range of add) rowOf(range).add(range);
  const count = rows.reduce((sum, { size }) => sum + size, 0);
  if (count > BLOCKED_RANGES_MAX) {
    return failure(`the block list would have ${count} ranges; the limit is ${BLOCKED_RANGES_MAX}`);
  }
  const texts = rows.map((ranges) => JSON.stringify({ block: [...ranges].toSorted() }));
  return success(count === 0 ? [] : texts);
}

/** Validates the body of a request: `{ranges}` to replace the list, or `{add, remove}` to change it. */
export function readBlockListChange(
  body: unknown,
  isReplacement: boolean,
): Result<BlockListChange, readonly string[]> {
  const names = isReplacement ? ["ranges"] : ["add", "remove"];
  const keys = isObject(body) ? Object.keys(body) : [];
  if (!isObject(body) || keys.length === 0 || keys.some((key) => !names.includes(key))) {
    return failure([`expected an object with only ${names.join(" or ")}`]);
  }
  const errors: string[] = [];
  const [add = [], remove = []] = names.map((name) => {
    const written = Object.hasOwn(body, name) ? body[name] : [];
    if (Array.isArray(written) && written.length <= BLOCKED_RANGES_MAX) {
      return written.flatMap((item: unknown, at) => {
        const range = typeof item === "string" ? readNetwork(item.trim()) : null;
        if (range === null && errors.length < ERRORS_MAX) {
          errors.push(`${name}[${at}]: allowed: an IP address or a CIDR range`);
        }
        return range ?? [];
      });
    }
    errors.push(`${name}: allowed: a list of at most ${BLOCKED_RANGES_MAX} ranges`);
    return [];
  });
  if (errors.length > 0) return failure(errors);
  return success({ add, remove: isReplacement ? "all" : remove });
}

/** At this size, a row of IPv6 ranges has about 150,000 characters, well below the limit for settings. */
const BLOCKED_RANGES_MAX = 100_000;
const ERRORS_MAX = 20;
