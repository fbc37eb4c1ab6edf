/** Finds valid settings whose effect is probably not the intended one. Each warning starts with a path. */
import { isObject } from "#model/settings/setting-values.ts";
import type { AppSettings } from "#model/settings/settings-schema.ts";

/** Returns the protections that do not apply. `settings` are normalized, but need not be valid. */
export function ineffectiveSettings(settings: AppSettings | null): string[] {
  const rules = [settings?.["routes"]].flat().map((rule) => (isObject(rule) ? rule : {}));
  return emptyMethods(rules);
}

/** Any object of options turns the cache on, even `{"purge_on_deploy": false}`. */
export function cacheEnabledByOption(before: AppSettings | null): string[] {
  if (before?.["cache"]) return [];
  return [
    "settings.cache: the cache was off, and setting one of its options has turned it on;" +
      " set cache to false to turn it off",
  ];
}

function emptyMethods(rules: readonly AppSettings[]): string[] {
  const at = rules.findIndex((rule) =>
    objectsIn(rule["match"]).some(({ method }) => Array.isArray(method) && method.length === 0),
  );
  if (at < 0) return [];
  return [
    `settings.routes.${at}.match: an empty list of methods matches no request;` +
      " omit the method to match all of them",
  ];
}

function objectsIn(value: unknown): AppSettings[] {
  return [value].flat().filter(isObject);
}
