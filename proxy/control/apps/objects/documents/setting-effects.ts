/** Finds valid settings whose effect is probably not the intended one. Each warning starts with a path. */
import type { AppSettings } from "#model/settings/settings-schema.ts";

/** Any object of options turns the cache on, even `{"purge_on_deploy": false}`. */
export function cacheEnabledByOption(before: AppSettings | null): string[] {
  if (before?.["cache"]) return [];
  return [
    "settings.cache: the cache was off, and setting one of its options has turned it on;" +
      " set cache to false to turn it off",
  ];
}
