/** Determines which machines an app's settings send requests to. */
import { isObject } from "#model/settings/setting-values.ts";
import type { AppDocument } from "#replica/store/write/objects.ts";
import { SITE_PATH_SERVICE } from "#routing/pick/service-choice.ts";
import { APP_SETTINGS } from "#proxy/filters/settings.ts";

/**
 * - `named`: a rule, the split or the default service names the service.
 * - `fallback`: the app has no default service, so the service can receive any request.
 * - `unused`: the service receives no requests.
 */
export type ServiceUse = "named" | "fallback" | "unused";

export function useOf(app: AppDocument, service: string): ServiceUse {
  const { routes, split } = settingsOf(app);
  if (app.defaultService === service || names([routes, split], "service", service)) return "named";
  return app.defaultService || service.startsWith(SITE_PATH_SERVICE) ? "unused" : "fallback";
}

/** Returns whether a rule or the split of an app names a machine version. */
export function namesVersion(app: AppDocument, version: string): boolean {
  const { routes, split } = settingsOf(app);
  return names([routes, split], "version", version);
}

function names(value: unknown, field: "service" | "version", name: string): boolean {
  if (Array.isArray(value)) return value.some((one) => names(one, field, name));
  return isObject(value) && (value[field] === name || names(value["to"], field, name));
}

export function settingsOf({ settings }: AppDocument): Readonly<Record<string, unknown>> {
  return APP_SETTINGS.decodeColumn(settings ?? "").stored ?? {};
}
