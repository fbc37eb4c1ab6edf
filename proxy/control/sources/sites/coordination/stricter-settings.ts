/** Combines two versions of an app, so that one part of an edit can be applied while the rest waits. */
import type { AppDocument } from "#replica/store/write/objects.ts";
import { APP_SETTINGS } from "#proxy/filters/settings.ts";
import { checkApp } from "../../../apps/objects/documents/app-settings.ts";
import type { Publisher } from "../../../apps/objects/publisher.ts";

/**
 * Returns `base` with the access settings in which `other` is stricter, and the names of those. A setting in which
 * neither is stricter, such as a changed password, stays as it is. Returns null if there is no such setting.
 */
export function withStricterSettings(
  publisher: Publisher,
  base: AppDocument,
  other: AppDocument["settings"],
): { app: AppDocument; names: string[] } | null {
  const compare = (settings: AppDocument["settings"]) =>
    publisher.compareProtection(base.id, other, settings);
  const { weakened, tightened } = compare(base.settings);
  const names = weakened.filter((name) => !tightened.includes(name));
  if (names.length === 0) return null;
  const [own, theirs] = [base.settings, other].map(
    (one) => APP_SETTINGS.decodeColumn(one ?? "").stored ?? {},
  );
  const merge = (taken: readonly string[]): string =>
    JSON.stringify({ ...own, ...Object.fromEntries(taken.map((name) => [name, theirs?.[name]])) });
  // A password brings its exceptions, such as its public paths.
  const exceptions = compare(merge(names)).tightened.filter((name) => !tightened.includes(name));
  const checked = checkApp(APP_SETTINGS, { ...base, settings: merge([...names, ...exceptions]) });
  // Settings that cannot be combined must not cost the rule.
  return { app: checked.ok ? checked.value.document : { ...base, settings: other ?? null }, names };
}
