/** Keeps one customer's app from sending requests to another customer's app without its consent. */
import { isObject } from "#model/settings/setting-values.ts";
import type { AppSettings } from "#model/settings/settings-schema.ts";

interface SettingsByApp {
  /** Returns an app's settings with the platform's defaults merged in. */
  settingsOf(appId: string): AppSettings;
  ownSettingsOf(appId: string): AppSettings;
}

/**
 * Returns whether a rule or split of `source` may lead to a service of an app. An empty `service` is the
 * app's default, which is the only one that the platform's default `route_from` opens.
 *
 * Without `auth_from`, an auth app lists its users in `route_from`. Such a user may then route only to the
 * service of its check, as oauth2-proxy's callback requires. App tokens cannot change `forward_auth`.
 */
export function mayRoute(
  source: string,
  { app, service }: { readonly app: string; readonly service: string },
  apps: SettingsByApp,
): boolean {
  if (source === app) return true;
  const settings = apps.settingsOf(app);
  const consent = service === "" ? settings : apps.ownSettingsOf(app);
  if (!listsApp(consent["route_from"], source)) return false;
  if (settings["auth_from"] !== undefined) return true;
  const check = apps.settingsOf(source)["forward_auth"];
  return !isObject(check) || check["app"] !== app || (check["service"] ?? "") === service;
}

/** Returns whether `source` may send its auth checks to `target`, which has the given settings. */
export function mayCheck(source: string, target: string, settings: AppSettings): boolean {
  return source === target || listsApp(settings["auth_from"] ?? settings["route_from"], source);
}

/**
 * Returns whether a setting such as `route_from` or `replay_from` names an app, all apps, or with
 * `PREFIX:*` the apps whose ID starts with `PREFIX:`.
 */
export function listsApp(setting: unknown, appId: string): boolean {
  if (!Array.isArray(setting)) return false;
  if (setting.includes(appId) || setting.includes("*")) return true;
  return (setting as readonly unknown[]).some(
    (entry) =>
      typeof entry === "string" && entry.endsWith(":*") && appId.startsWith(entry.slice(0, -1)),
  );
}
