/** The app setting that lets apps resolve each other's DNS names. */
import { defineSetting } from "#model/settings/setting-definition.ts";
import { plainName } from "#model/settings/foreign-syntax.ts";
import { parseObject, token } from "#model/settings/setting-values.ts";

export const DIRECTORY_SETTINGS = {
  dns_group: defineSetting(token, { writers: [], label: "owned", syntax: plainName }),
};

/** Returns the group in an app's `settings` column, or "" if it has none or is unreadable. */
export function groupOfColumn(column: string): string {
  return token.read(parseObject(column || "{}")?.["dns_group"]) ?? "";
}
