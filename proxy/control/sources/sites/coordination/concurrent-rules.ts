/** Makes the definition with an access rule win, when two hosts have created or edited a site concurrently. */
import type { LostRule } from "#model/rows/lost-rules.ts";
import { guardedRulesOf, missingRules, ruleRowId } from "#model/rows/route-guards.ts";
import { siteRecordId } from "#model/rows/site-records.ts";
import type { AppDocument } from "#replica/store/write/objects.ts";
import { hasDigest } from "../../../apps/objects/claim-digests.ts";
import { objectKey } from "../../../apps/objects/object-key.ts";
import type { Publisher } from "../../../apps/objects/publisher.ts";
import { protectionDigestsOf } from "#proxy/filters/protection-changes.ts";
import { HELD } from "./held-rules.ts";
import type { SiteDefinition, SiteState } from "./site-states.ts";

/** Returns whether a definition has every rule that a merge has dropped from its app, and weakens no other. */
export async function restoresRules(
  publisher: Publisher,
  { owner, records, lostRules }: SiteState & { readonly lostRules: readonly LostRule[] },
  { app, digest }: SiteDefinition,
): Promise<boolean> {
  const { id, settings } = app.document as AppDocument;
  const lost: LostRule[] = [];
  for (const loss of lostRules.filter((one) => one.app === id))
    if (await hasRecord(publisher, id, loss.rule)) lost.push(loss);
  const rules = lost.map(({ rule }) => rule);
  if (rules.length === 0 || findMissing(publisher, rules, app.document).length > 0) return false;
  // The owner also lists a definition as outdated if it has received only that definition's record.
  const isOutdated = records.some(({ host, former }) => host === owner && former.includes(digest));
  if (isOutdated && !lost.every(({ isLocal }) => isLocal)) return false;
  const stored = await publisher.backend.get("apps", id);
  return publisher.compareProtection(id, stored?.settings, settings).weakened.length === 0;
}

/** Returns whether the app has a rule that this host had not seen when it published a definition without it. */
export async function hasUnseenRule(
  publisher: Publisher,
  { app }: SiteDefinition,
): Promise<boolean> {
  const { backend, origins } = publisher;
  const { id } = app.document;
  if (origins.get(objectKey("apps", id))?.claim?.digest !== app.digest) return false;
  const stored = await backend.get("apps", id);
  // The host's write has deleted the record of each rule that it removed.
  for (const rule of findMissing(publisher, guardedRulesOf(stored?.settings), app.document))
    if (await hasRecord(publisher, id, rule)) return true;
  return false;
}

/**
 * Returns the digests of the access rules that a changed definition may weaken. The write of the app checks them
 * again, because another host's rule can arrive after the change has been accepted.
 */
export async function findSeenEntries(
  { backend, origins, nodeId, appDefaults }: Publisher,
  { app, digest }: SiteDefinition,
): Promise<readonly string[] | undefined> {
  const { id } = app.document;
  const written = origins.get(objectKey("apps", id))?.claim;
  const isUnfinished = !hasDigest(written) || written?.digest.endsWith(HELD);
  if (isUnfinished && written?.accessEntries) return written.accessEntries;
  const previous = origins.get(objectKey("apps", siteRecordId(id, nodeId)))?.claim;
  // A new file is compared with the published app, because it has no previous copy.
  if (!previous) return protectionDigestsOf((await backend.get("apps", id))?.settings, appDefaults);
  return !hasDigest(previous) || previous.digest === digest ? undefined : previous.accessEntries;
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
