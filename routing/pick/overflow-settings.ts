/** The app settings that decide whether requests may leave an overloaded region or a slow machine. */
import { defineSetting } from "#model/settings/setting-definition.ts";
import { flag } from "#model/settings/setting-values.ts";
import type { AppSettings } from "#model/settings/settings-schema.ts";

export const OVERFLOW_SETTINGS = {
  region_overflow: defineSetting(flag, {
    writers: ["token", "namespace"],
    label: "owned",
    syntax: null,
  }),
  hedge_retests: defineSetting(flag, {
    writers: ["token", "namespace"],
    label: "owned",
    syntax: null,
  }),
};

/**
 * Returns whether an app's requests may overflow. A session or a bound connection may not, because it would
 * stay in the farther region after the spike, or be lost when its next request stays local.
 */
export function allowsOverflow(settings: AppSettings): boolean {
  const hasSessions = Boolean(settings["sticky_cookie"] || settings["sticky_issued_header"]);
  return (
    settings["region_overflow"] !== false && !hasSessions && settings["limit_by"] !== "connections"
  );
}
