/** Compares a site's definition with the access rules that apply after two hosts have edited it concurrently. */
import { accessSettingsOf } from "#model/settings/access-settings.ts";
import { APP_SETTINGS } from "#proxy/filters/settings.ts";
import type { ContestedApp } from "#replica/store/access/access-sweep.ts";
import type { AppDocument } from "#replica/store/write/objects.ts";
import { objectKey } from "../../../apps/objects/object-key.ts";
import type { Publisher } from "../../../apps/objects/publisher.ts";
import { lackedRules } from "../../app-holds.ts";
import { type HostRecord, settingsDigestOf, type SiteDefinition } from "./site-states.ts";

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

/** Returns whether a definition lacks a part of the stored app's protection. */
export function isWeaker(
  publisher: Publisher,
  { app }: SiteDefinition,
  stored: AppDocument | null,
): boolean {
  if (stored === null) return false;
  const { id, settings } = app.document as AppDocument;
  return lackedRules(publisher, id, stored.settings, settings).length > 0;
}

/** Returns the host whose settings are in the app's row, if concurrent edits have made this host its owner. */
export async function findRival(
  { backend }: Publisher,
  { own, others }: { readonly own: HostRecord | undefined; readonly others: readonly HostRecord[] },
  { app, digest }: SiteDefinition,
): Promise<HostRecord | undefined> {
  const rivals = others.filter(
    ({ declared }) => declared !== null && declared !== digest && !own?.former.includes(declared),
  );
  const stored = rivals.length > 0 ? await backend.get("apps", app.document.id) : null;
  if (stored === null || settingsDigestOf(stored) === settingsDigestOf(app.document))
    return undefined;
  return rivals.find(({ settings }) => settings === settingsDigestOf(stored));
}
