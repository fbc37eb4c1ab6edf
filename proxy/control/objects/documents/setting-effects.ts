/** Finds valid settings whose effect is probably not the intended one. Each warning starts with a path. */
import { isObject } from "#base/settings/setting-values.ts";
import type { AppSettings } from "#base/settings/settings-schema.ts";

/** Returns the protections that do not apply. `settings` are normalized, but need not be valid. */
export function ineffectiveSettings(settings: AppSettings | null): string[] {
  const rules = [settings?.["routes"]].flat().map((rule) => (isObject(rule) ? rule : {}));
  return [...emptyMethods(rules), ...skippedHeaders(rules, settings ?? {})];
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
function skippedHeaders(rules: readonly AppSettings[], settings: AppSettings): string[] {
  const { response_headers: headers, split } = settings;
  if (!isObject(headers)) return [];
  return RESTRICTIONS.flatMap(([name, pattern]) => {
    const value = headers[name];
    if (typeof value !== "string" || !pattern.test(value)) return [];
    const warning = (sender: string, fix: string): string =>
      `settings.response_headers.${name}: the header does not apply to requests that ${sender} sends to` +
      ` another app, so a cache may share those responses between users; ${fix}`;
    const at = rules.findIndex((rule) => namesApp(rule) && !hasHeader(rule, name));
    if (at >= 0) return warning(`routes.${at}`, "add it to the rule's add_response_headers");
    if (!objectsIn(split).some(namesApp) || coverAllRequests(rules, name)) return [];
    return warning(
      "split",
      "add it to the add_response_headers of a rule without conditions, and of every other rule that forwards requests",
    );
  });
}

/** Returns whether every forwarded request matches a rule that has the response header. */
function coverAllRequests(rules: readonly AppSettings[], name: string): boolean {
  const forwarding = rules.filter((rule) => !("respond" in rule || "redirect" in rule));
  return (
    forwarding.every((rule) => hasHeader(rule, name)) &&
    forwarding.some((rule) => !("match" in rule || "hostnames" in rule || "listeners" in rule))
  );
}

function namesApp(ruleOrSplit: AppSettings): boolean {
  return objectsIn(ruleOrSplit["to"]).some((destination) => "app" in destination);
}

function hasHeader(rule: AppSettings, name: string): boolean {
  const maps = objectsIn([rule["response_headers"], rule["add_response_headers"]]);
  return maps.some((headers) => name in headers);
}

function objectsIn(value: unknown): AppSettings[] {
  return [value].flat().filter(isObject);
}

const RESTRICTIONS = [
  ["vary", /cookie|authorization|\*/i],
  ["cache-control", /private|no-store/i],
] as const;
