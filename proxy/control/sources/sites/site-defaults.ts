/** Adds the defaults in a host's `[sites]` section to the sites in its files. */
import { isObject } from "#model/settings/setting-values.ts";
import type { PatinaConfig } from "../../../config/config.ts";
import { APP_SETTINGS } from "../../../filters/settings.ts";
import { readDeclaration } from "../declaration.ts";
import { appDigestOf } from "../document-digest.ts";
import type { FileObject } from "../files/document-file.ts";

export type SiteDefaults = PatinaConfig["sites"];

/** Returns any object other than the app of a site unchanged. */
export function withSiteDefaults<Found extends FileObject>(
  object: Found,
  defaults: SiteDefaults,
): Found {
  const { declaration, site } = object;
  const { kind, document } = declaration;
  const isSite = kind === "apps" && document.id === site;
  if (!isSite || defaults.limit_profile !== "relaxed" || !isObject(object.body)) return object;
  const own = isObject(object.body["settings"]) ? object.body["settings"] : {};
  const body = { ...object.body, settings: { limit_profile: "relaxed", ...own } };
  const read = readDeclaration({ kind, id: document.id, body }, APP_SETTINGS);
  // Only settings that are within a few characters of their maximum length can fail.
  if (!read.ok) return object;
  const digestWithoutDefaults = appDigestOf(declaration);
  return { ...object, body, declaration: { ...read.value.declaration, digestWithoutDefaults } };
}
