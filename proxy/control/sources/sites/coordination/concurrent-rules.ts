/** Makes the definition with an access rule win, when two hosts have created or edited a site concurrently. */
import type { LostRule } from "#model/rows/lost-rules.ts";
import { guardedRulesOf, missingRules, ruleRowId } from "#model/rows/route-guards.ts";
import type { AppDocument } from "../../../../../replica/store/write/objects.ts";
import { objectKey, type Publisher } from "../../../apps/objects/publisher.ts";
import type { SiteDefinition, SiteState } from "./site-states.ts";

/** Returns whether a definition has every rule for whose loss its app is closed, and weakens no other. */
export async function restoresRules(
  publisher: Publisher,
  { owner, records, lostRules }: SiteState & { readonly lostRules: readonly LostRule[] },
  { app, digest }: SiteDefinition,
): Promise<boolean> {
  const { id, settings } = app.document as AppDocument;
  const rules = lostRules.filter((one) => one.app === id && one.isClosed).map(({ rule }) => rule);
  if (rules.length === 0 || missingRules(rules, settings).length > 0) return false;
  if (records.some(({ host, former }) => host === owner && former.includes(digest))) return false;
  const stored = await publisher.backend.get("apps", id);
  return publisher.compareProtection(id, stored?.settings, settings).weakened.length === 0;
}

/** Returns whether the app has a rule that this host had not seen when it published a definition without it. */
export async function hasUnseenRule(
  { backend, origins }: Publisher,
  { app }: SiteDefinition,
): Promise<boolean> {
  const { id, settings } = app.document as AppDocument;
  if (origins.get(objectKey("apps", id))?.claim?.digest !== app.digest) return false;
  const stored = await backend.get("apps", id);
  // The host's write has deleted the record of each rule that it removed.
  for (const rule of missingRules(guardedRulesOf(stored?.settings), settings))
    if ((await backend.get("apps", ruleRowId(id, "added", rule))) !== null) return true;
  return false;
}
