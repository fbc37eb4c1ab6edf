/** Finds the combinations of an app's authentication settings with which no request is authenticated. */
import type { AppSettings } from "#model/settings/settings-schema.ts";
import { isWithin } from "#routing/rules/request-path.ts";

/** The settings that authenticate requests. An edge's `proxy.app_defaults` can supply them. */
export const AUTH_RULES: readonly string[] = ["basic_auth", "forward_auth"];

export const ONLY_PUBLIC_PATHS =
  "every protected path is public, so no client has to authenticate; list fewer paths, or remove the authentication";

export function hasAuthentication(settings: AppSettings): boolean {
  return AUTH_RULES.some((name) => (settings[name] ?? null) !== null);
}

/** Returns the options of authentication in settings that have none, as when `basic_auth` is commented out. */
export function listOrphanedOptions(settings: AppSettings): string[] {
  if (hasAuthentication(settings)) return [];
  return AUTH_OPTIONS.filter((name) => [settings[name] ?? []].flat().length > 0);
}

/** Describes a result of `listOrphanedOptions` that is not empty. */
export function describeOrphanedOptions(names: readonly string[]): string {
  return (
    `settings.${names[0]}: protects nothing without authentication; add basic_auth or forward_auth to the` +
    ` app or to the edges' proxy.app_defaults, or remove ${names.join(" and ")}`
  );
}

/**
 * Returns whether the public paths cover everything that the app's own settings protect. An app without such
 * settings can use the public path `/` to turn off the authentication in `proxy.app_defaults`.
 */
export function hasOnlyPublicPaths(settings: AppSettings): boolean {
  const paths = stringsIn(settings["auth_paths"]);
  if (paths.length === 0 && !hasAuthentication(settings)) return false;
  const publicPaths = stringsIn(settings["auth_public_paths"]);
  const isPublic = (path: string): boolean =>
    publicPaths.some((one) => (one.endsWith("/") ? path.startsWith(one) : isWithin(path, one)));
  return (paths.length === 0 ? ["/"] : paths).every(isPublic);
}

/** SQL can store any value. */
function stringsIn(value: unknown): string[] {
  return [value].flat().filter((one) => typeof one === "string");
}

const AUTH_OPTIONS = ["auth_paths", "auth_public_paths", "auth_skip_networks", "basic_auth_realm"];
