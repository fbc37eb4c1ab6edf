/** Compares a site's definition with the access rules that apply after two hosts have edited it concurrently. */
import { accessSettingsOf } from "#model/settings/access-settings.ts";
import { APP_SETTINGS } from "#proxy/filters/settings.ts";
import type { ContestedApp } from "#replica/store/access/access-sweep.ts";
import type { AppDocument } from "#replica/store/write/objects.ts";
import { objectKey } from "../../../apps/objects/object-key.ts";
import type { Publisher } from "../../../apps/objects/publisher.ts";
import type { SiteDefinition } from "./site-states.ts";

/** Returns the rules that a closed app names without values, because concurrent edits disagree about them. */
export function conflictingRulesOf(app: Pick<AppDocument, "settings"> | null): readonly string[] {
  const { stored, rules } = APP_SETTINGS.decodeColumn(app?.settings ?? "");
  return rules.filter((name) => stored?.[name] === undefined);
}

/** Returns whether a definition has the rules that overrule its app's column, so that all of it should apply. */
export async function hasWinningRules(
  { backend }: Publisher,
  contested: readonly ContestedApp[],
  { app }: SiteDefinition,
): Promise<boolean> {
  const { id, settings } = app.document as AppDocument;
  const unsettled = contested.find((one) => one.app === id)?.unsettled;
  const access = unsettled && accessSettingsOf(settings);
  if (!unsettled || access === accessSettingsOf(unsettled.column)) return false;
  return access === accessSettingsOf((await backend.get("apps", id))?.settings);
}

/** Returns whether the app has a rule that this host had not seen when it published a definition without it. */
export async function hasUnseenRule(
  publisher: Publisher,
  { app }: SiteDefinition,
): Promise<boolean> {
  const { id, settings } = app.document as AppDocument;
  if (publisher.origins.get(objectKey("apps", id))?.claim?.digest !== app.digest) return false;
  const stored = await publisher.backend.get("apps", id);
  return publisher.compareProtection(id, stored?.settings, settings).weakened.length > 0;
}
