/** Compares a declared object with a stored one, without parsing an app's settings. */
import { EMPTY_SETTINGS } from "#model/settings/settings-schema.ts";

/** Returns whether `stored` has every field of `document`. An owner of 0.6 stores empty settings as null. */
export function hasFieldsOf(stored: object, document: object): boolean {
  const fields = new Map<string, unknown>(Object.entries(stored));
  return Object.entries(document).every(
    ([name, value]) =>
      fields.get(name) === value ||
      (name === "settings" && value === EMPTY_SETTINGS && fields.get(name) === null),
  );
}
