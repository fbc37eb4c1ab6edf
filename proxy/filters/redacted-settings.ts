/** Redacts the parts of app settings that can be secret, such as the values of header rules. */
import { isSecretKey, SECRET } from "#base/text/secrets.ts";
import { isObject } from "#model/settings/setting-values.ts";
import type { AppSettings } from "#model/settings/settings-schema.ts";
import { APP_SETTINGS } from "./settings.ts";

/**
 * Redacts a setting's value, which need not be valid. An unknown setting is replaced entirely. The result has
 * only the first `partsMax` list items and fields, at any depth.
 */
export function redactSetting(typedName: string, value: unknown, partsMax = Infinity): unknown {
  const name = APP_SETTINGS.nameOf(typedName);
  return name === null ? SECRET : redact(value, isSecretKey(name), DEPTH_MAX, { parts: partsMax });
}

/** Redacts a value that is not a setting, such as a health check with headers. */
export function redactValue(value: unknown): unknown {
  return redact(value, false, DEPTH_MAX, { parts: Infinity });
}

/** Redacts an app's settings or `proxy.app_defaults`. Error pages stay readable, because every client can see them. */
export function redactSettings(settings: AppSettings): AppSettings {
  return Object.fromEntries(
    Object.entries(settings).map(([name, value]) => [
      name,
      APP_SETTINGS.nameOf(name) === "error_pages" ? value : redactSetting(name, value),
    ]),
  );
}

/** Replaces every value below a secret key, and the query of any other string. */
function redact(
  value: unknown,
  isSecret: boolean,
  depthLeft: number,
  left: { parts: number },
): unknown {
  if (depthLeft === 0) return SECRET;
  if (Array.isArray(value)) {
    const items: unknown[] = [];
    for (const one of value) {
      if (left.parts-- <= 0) break;
      items.push(redact(one, isSecret, depthLeft - 1, left));
    }
    return items;
  }
  if (isObject(value)) {
    const entries: [string, unknown][] = [];
    for (const key of Object.keys(value)) {
      if (left.parts-- <= 0) break;
      entries.push([key, redact(value[key], isSecret || isSecretKey(key), depthLeft - 1, left)]);
    }
    return Object.fromEntries(entries);
  }
  if (isSecret && value !== null) return SECRET;
  return typeof value === "string" ? value.replace(/\?.*/s, `?${SECRET}`) : value;
}

/** No valid setting is nested this deeply, but SQL can store any JSON. */
const DEPTH_MAX = 8;
