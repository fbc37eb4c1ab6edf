/** Finds valid settings whose effect is probably not the intended one. Each warning starts with a path. */
import { isObject } from "#base/settings/setting-values.ts";
import type { AppSettings } from "#base/settings/settings-schema.ts";

/** Returns the protections that do not apply. `settings` are normalized, but need not be valid. */
export function ineffectiveSettings(settings: AppSettings | null): string[] {
  const rules = [settings?.["routes"]].flat().map((rule) => (isObject(rule) ? rule : {}));
  return [...emptyMethods(rules), ...skippedHeaders(rules, settings?.["response_headers"])];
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

/** Another app's cache would share the responses that these headers are meant to keep apart. */
function skippedHeaders(rules: readonly AppSettings[], headers: unknown): string[] {
  if (!isObject(headers)) return [];
  return RESTRICTIONS.flatMap(([name, pattern]) => {
    const value = headers[name];
    if (typeof value !== "string" || !pattern.test(value)) return [];
    const at = rules.findIndex(
      (rule) =>
        objectsIn(rule["to"]).some((destination) => "app" in destination) &&
        !objectsIn([rule["response_headers"], rule["add_response_headers"]]).some(
          (own) => name in own,
        ),
    );
    if (at < 0) return [];
    return (
      `settings.response_headers.${name}: the header does not apply to requests that routes.${at} sends to` +
      " another app, so a cache may share those responses between users; add it to the rule's add_response_headers"
    );
  });
}

function objectsIn(value: unknown): AppSettings[] {
  return [value].flat().filter(isObject);
}

const RESTRICTIONS = [
  ["vary", /cookie|authorization|\*/i],
  ["cache-control", /private|no-store/i],
] as const;
