/**
 * The stored form of settings that contain access rules.
 *
 * An edge ignores settings that it does not know, so an older edge would serve a protected app to everyone.
 * All versions that have settings do obey `required_regions`. A protected app is therefore stored with
 * one impossible region per rule, such as `needs:ip_allow`, and an older edge finds no machine for it. The
 * app's real `required_regions` move to another key. An edge that understands the markers denies requests
 * if it cannot apply a rule that they name, which also covers the rules of later versions.
 */
import { parseObject } from "./setting-values.ts";

type Settings = Readonly<Record<string, unknown>>;

/** Returns the stored form of settings that contain the named access rules. */
export function protect(settings: Settings, rules: readonly string[]): Settings {
  if (rules.length === 0) return settings;
  const { [REGIONS]: regions, ...others } = settings;
  const markers = rules.map((name) => MARKER + name);
  return { [REGIONS]: markers, ...others, ...(regions === undefined ? {} : { [MOVED]: regions }) };
}

/** Reverses `protect`. */
export function unprotect(column: Settings): { stored: Settings; rules: readonly string[] } {
  const { [MOVED]: moved, ...rest } = column;
  const { [REGIONS]: regions, ...others } = rest;
  const entries: readonly unknown[] = Array.isArray(regions) ? regions : [];
  const rules = entries.filter(isMarker).map((marker) => marker.slice(MARKER.length));
  if (rules.length === 0) return { stored: rest, rules };
  // An older Patina version may have added real regions next to the `needs:` markers.
  const real = moved ?? entries.filter((entry) => !isMarker(entry));
  const isEmpty = moved === undefined && entries.length === rules.length;
  return { stored: isEmpty ? others : { ...others, [REGIONS]: real }, rules };
}

/** Returns the access rules that the markers in a stored column name. */
export function rulesOfColumn(column: unknown): readonly string[] {
  const parsed = typeof column === "string" && column !== "" ? parseObject(column) : null;
  return parsed === null ? [] : unprotect(parsed).rules;
}

/** Returns whether a stored column names an access rule, or may do so because it is damaged. */
export function isProtected(column: unknown): boolean {
  if (typeof column !== "string" || column === "") return false;
  const parsed = parseObject(column);
  // Only SQL can store a column that is not a JSON object.
  return parsed === null ? column.includes(`"${MARKER}`) : unprotect(parsed).rules.length > 0;
}

/** Returns whether a region name is reserved for markers. No machine or setting may use such a name. */
export function isMarker(entry: unknown): entry is string {
  return typeof entry === "string" && entry.startsWith(MARKER);
}

/** The app setting that holds the `needs:` markers, which name the app's access rules. */
export const REGIONS = "required_regions";
const MOVED = "protected_required_regions";
const MARKER = "needs:";
