/**
 * Splits an app with long settings into two rows, and joins them again. See `#model/settings/long-
 * settings.ts`.
 */
import { randomBytes } from "node:crypto";
import {
  LONG_ROW_PREFIX,
  longRowOf,
  SHORT_LENGTH_MAX,
  shortColumn,
} from "#model/settings/long-settings.ts";

interface AppRows {
  /** The `settings` column of the app's own row. */
  readonly own: string | null;
  /** The ID of the row that holds the complete settings, or "" if they fit in the app's own row. */
  readonly longId: string;
}

/** Returns the ID of the row of long settings that an app's column names, or "" if there is none. */
export function longRowOfApp(appId: string, column: unknown): string {
  const id = typeof column === "string" ? longRowOf(column) : "";
  // SQL can write any column, which must not give the API access to another app's row.
  return id.startsWith(`${LONG_ROW_PREFIX}${appId}/`) ? id : "";
}

/** `longIdBefore` is reused, so that a change of long settings is a change of one value. */
export function splitSettings(appId: string, column: string | null, longIdBefore: string): AppRows {
  if (column === null || column.length <= SHORT_LENGTH_MAX) return { own: column, longId: "" };
  // The ID is unpredictable, so that another host cannot become the row's owner by writing it first.
  const longId = longIdBefore || `${LONG_ROW_PREFIX}${appId}/${randomBytes(8).toString("hex")}`;
  return { own: shortColumn(column, longId), longId };
}
