/**
 * Stores settings that are too long for older edges, which ignore an `apps.settings` column of more than
 * 8,192 characters, including its access rules.
 *
 * The complete settings go into a second row of `apps`. The app's own row names that row, and keeps as many
 * settings as fit. A row in an existing table needs no schema change, so older replicas and Corrosion nodes
 * replicate it. Its ID contains a slash, which the API does not accept in an app ID.
 */
import { REGIONS } from "./protected-settings.ts";
import { parseObject } from "./setting-values.ts";

/** Maximum number of characters in an app's own row. */
export const SHORT_LENGTH_MAX = 8_192;
/** Prefix of the ID of every extra row that holds an app's oversized settings. */
export const LONG_ROW_PREFIX = "settings/";
/** The JSON key in an app's own row that names the extra row with its complete settings. */
export const LONG_ROW_KEY = "stored_in";

/** Returns the column for an app's own row. `column` is a JSON object of any length. */
export function shortColumn(column: string, longRowId: string): string {
  const { [REGIONS]: regions, ...others } = JSON.parse(column) as Record<string, unknown>;
  // Keep the regions, because they contain the markers (impossible region names) that stop older
  // edges from serving an app with access rules.
  const kept: Record<string, unknown> = { [REGIONS]: regions };
  let length = JSON.stringify({ [LONG_ROW_KEY]: longRowId, ...kept }).length;
  const sized = Object.entries(others).map(
    (entry) => [JSON.stringify(entry).length, entry] as const,
  );
  for (const [size, [name, value]] of sized.toSorted(([one], [other]) => one - other)) {
    length += size;
    if (length <= SHORT_LENGTH_MAX) kept[name] = value;
  }
  return JSON.stringify({ [LONG_ROW_KEY]: longRowId, ...kept });
}

/** Returns the ID of the row that a column from `shortColumn` names, or "" for any other column. */
export function longRowOf(column: string): string {
  const id = column.length > 0 ? parseObject(column)?.[LONG_ROW_KEY] : undefined;
  return typeof id === "string" && LONG_ROW_ID.test(id) ? id : "";
}

const LONG_ROW_ID = new RegExp(`^${LONG_ROW_PREFIX}[\\w.:/-]+$`);
