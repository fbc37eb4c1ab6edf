/** Makes the definition with an access rule win, when two hosts have created or edited a site concurrently. */
import type { LostRule } from "#model/rows/lost-rules.ts";
import { guardedRulesOf, missingRules, ruleRowId } from "#model/rows/route-guards.ts";
import type { AppDocument } from "../../../../../replica/store/write/objects.ts";
import { objectKey, type Publisher } from "../../../apps/objects/publisher.ts";
import type { SiteDefinition, SiteState } from "./site-states.ts";

/** Returns whether a definition has every rule that a merge has dropped from its app, and weakens no other. */
export async function restoresRules(
  publisher: Publisher,
  { owner, records, lostRules }: SiteState & { readonly lostRules: readonly LostRule[] },
  { app, digest }: SiteDefinition,
): Promise<boolean> {
  const { id, settings } = app.document as AppDocument;
  const rules: string[] = [];
  for (const { rule } of lostRules.filter((one) => one.app === id))
    if (await hasRecord(publisher, id, rule)) rules.push(rule);
  if (rules.length === 0 || findMissing(publisher, rules, app.document).length > 0) return false;
  if (records.some(({ host, former }) => host === owner && former.includes(digest))) return false;
  const stored = await publisher.backend.get("apps", id);
  return publisher.compareProtection(id, stored?.settings, settings).weakened.length === 0;
}

/** Returns whether the app has a rule that this host had not seen when it published a definition without it. */
export async function hasUnseenRule(
  publisher: Publisher,
  { app }: SiteDefinition,
): Promise<boolean> {
  const [{ backend, origins }, { id }] = [publisher, app.document];
  if (origins.get(objectKey("apps", id))?.claim?.digest !== app.digest) return false;
  const stored = await backend.get("apps", id);
  // The host's write has deleted the record of each rule that it removed.
  for (const rule of findMissing(publisher, guardedRulesOf(stored?.settings), app.document))
    if (await hasRecord(publisher, id, rule)) return true;
  return false;
}

/** Returns the rules that an app lacks. It has `routes` only if they keep a request out. */
function findMissing(
  publisher: Publisher,
  rules: readonly string[],
  { id, settings }: Pick<AppDocument, "id" | "settings">,
): string[] {
  return rules.filter((rule) =>
    rule === "routes"
      ? !publisher.compareProtection(id, null, settings).tightened.includes(rule)
      : missingRules([rule], settings).length > 0,
  );
}

async function hasRecord({ backend }: Publisher, appId: string, rule: string): Promise<boolean> {
  return (await backend.get("apps", ruleRowId(appId, "added", rule))) !== null;
}
