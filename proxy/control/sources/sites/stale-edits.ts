/**
 * Rejects an edit of a site that would weaken an access rule only because the edited copy is outdated. Like an
 * invalid file, such an edit changes nothing, so later edits are compared with the last accepted copy.
 */
import { missingRules } from "#model/rows/route-guards.ts";
import { siteRecordId } from "#model/rows/site-records.ts";
import { accessSettingsOf, withAccessSettings } from "#model/settings/access-settings.ts";
import type { AppDocument } from "#replica/store/write/objects.ts";
import { protectionDigestsOf } from "../../../filters/protection-changes.ts";
import { APP_SETTINGS } from "../../../filters/settings.ts";
import { hasDigest } from "../../apps/objects/claim-digests.ts";
import { objectKey } from "../../apps/objects/object-key.ts";
import type { Publisher } from "../../apps/objects/publisher.ts";
import { forEachObject } from "../passes/each-object.ts";
import type { PassDraft } from "../source-policy.ts";
import type { SourceError, Wanted } from "../source-update.ts";
import { authAppOf } from "../../apps/objects/auth-app.ts";
import { HELD } from "./coordination/held-rules.ts";
import { conflictingRulesOf } from "./coordination/merged-rules.ts";
import { definitionsIn, isSameFile, type SiteDefinition } from "./coordination/site-states.ts";

export interface StaleEdits {
  /** The keys of the published objects that must stay, although they are not in `wanted`. */
  readonly frozen: ReadonlySet<string>;
  readonly problems: readonly SourceError[];
}

/**
 * Removes the objects of the rejected sites from `wanted`. `weakening` has the apps whose accepted edit still
 * waits for an old backend to leave. `outdated` has those that the pass does not write anyway, and whose machines
 * may change. Rejects if the store fails.
 */
export async function rejectStaleEdits(
  publisher: Publisher,
  { wanted, ignoredHostnames }: Pick<PassDraft, "wanted" | "ignoredHostnames">,
  outdated: ReadonlySet<string>,
  weakening: ReadonlySet<string> = new Set(),
): Promise<StaleEdits> {
  const sites = new Set<string>();
  const problems: SourceError[] = [];
  const definitions = definitionsIn(wanted.values(), ignoredHostnames);
  await forEachObject(definitions, async ([id, definition]) => {
    if (recordClaimOf(publisher, id)?.digest === definition.digest || weakening.has(id)) return;
    if (publisher.origins.get(objectKey("apps", id))?.claim?.digest.endsWith(HELD)) return;
    for (const appId of await findReplacedApps(publisher, definition)) {
      if (appId === id && outdated.has(id)) continue;
      const problem = await findProblem(publisher, appId, definition);
      if (problem === null) continue;
      problems.push({ text: problem, apps: [id, appId] });
      sites.add(id).add(appId);
    }
  });
  const frozen = new Set<string>();
  for (const [key, { site }] of sites.size > 0 ? wanted : [])
    if (sites.has(site ?? "") && wanted.delete(key)) frozen.add(key);
  for (const appId of [...sites].flatMap((id) => [id, authAppOf(id)])) {
    frozen.add(objectKey("apps", appId));
    frozen.add(objectKey("apps", siteRecordId(appId, publisher.nodeId)));
    for (const kind of ["hostnames", "machines"] as const) {
      const all = await publisher.backend.list(kind, { appId, after: "", limit: OBJECTS_MAX });
      for (const { id } of all) frozen.add(objectKey(kind, id));
    }
  }
  return { frozen, problems };
}

/**
 * Gives the sites in `wanted` that only gain the default profile their published access settings. An upgrade would
 * otherwise restore a rule that the API has removed. Rejects if the store fails.
 */
export async function keepAccessOfUnedited(
  { backend, origins }: Publisher,
  wanted: Map<string, Wanted>,
): Promise<void> {
  for (const [key, one] of wanted) {
    const { digest, digestWithoutDefaults = digest } = one;
    if (digestWithoutDefaults === digest) continue;
    if (origins.get(key)?.claim?.digest !== digestWithoutDefaults) continue;
    const app = one.document as AppDocument;
    const stored = await backend.get("apps", app.id);
    if (stored === null) continue;
    const access = accessSettingsOf(stored.settings);
    if (access === accessSettingsOf(app.settings)) continue;
    const settings = withAccessSettings(app.settings ?? null, access, APP_SETTINGS.names);
    wanted.set(key, { ...one, document: { ...app, settings } });
  }
}

/** Returns the site's app, and the apps from which it takes hostnames, as after a change of its first hostname. */
async function findReplacedApps(
  { backend }: Publisher,
  { app, hostnames }: SiteDefinition,
): Promise<Set<string>> {
  const appIds = new Set([app.document.id]);
  for (const { document } of hostnames)
    appIds.add((await backend.get("hostnames", document.id))?.appId ?? app.document.id);
  return appIds;
}

async function findProblem(
  publisher: Publisher,
  appId: string,
  definition: SiteDefinition,
): Promise<string | null> {
  const { document, unit } = definition.app;
  const previous = recordClaimOf(publisher, appId);
  // Without a previous copy this is not an edit, and the rules for a new or restored file apply.
  const stored = previous?.digest ? await publisher.backend.get("apps", appId) : null;
  if (stored === null) return null;
  const { id, settings } = document as AppDocument;
  const isOwner = stored.nodeId === publisher.nodeId;
  // Only the owner writes the app again when the default profile is added.
  if (!isOwner && isSameFile(definition, previous?.digest)) return null;
  // An owner has no claim after `patina apps take-over`. Version 0.6 did not record the entries.
  if (isOwner && !(publisher.origins.has(objectKey("apps", appId)) && previous?.accessEntries))
    return null;
  const edited = previous?.accessEntries ?? protectionDigestsOf(settings, publisher.appDefaults);
  const { weakened } = publisher.compareProtection(id, stored.settings, settings, edited);
  // The write compares the file's values with each side of a conflict.
  const conflicting = conflictingRulesOf(stored);
  const names = weakened
    .filter((name) => !conflicting.includes(name) || missingRules([name], settings).length > 0)
    .join(" and ");
  if (names === "") return null;
  if (!isOwner) await publisher.forget("apps", appId);
  const command = isOwner ? "patina apply" : `"patina apps take-over ${appId}"`;
  return (
    `${unit}: the change to the site ${id} is not applied, because this copy lacks the ${names} that` +
    ` ${stored.nodeId} has published; copy that into this file, or apply the file without it with ${command}`
  );
}

/**
 * Returns the digests of the access rules that a changed definition may weaken. The write of the app checks them
 * again, because another host's rule can arrive after the change has been accepted.
 */
export async function findSeenEntries(
  publisher: Publisher,
  { app, digest }: SiteDefinition,
): Promise<readonly string[] | undefined> {
  const { backend, origins, appDefaults } = publisher;
  const { id } = app.document;
  const written = origins.get(objectKey("apps", id))?.claim;
  const isUnfinished = !hasDigest(written) || written?.digest.endsWith(HELD);
  if (isUnfinished && written?.accessEntries) return written.accessEntries;
  const previous = recordClaimOf(publisher, id);
  // A new file is compared with the published app, because it has no previous copy.
  if (!previous) return protectionDigestsOf((await backend.get("apps", id))?.settings, appDefaults);
  if (previous.digest === digest) return written?.accessEntries;
  return hasDigest(previous) ? previous.accessEntries : undefined;
}

function recordClaimOf({ origins, nodeId }: Publisher, appId: string) {
  return origins.get(objectKey("apps", siteRecordId(appId, nodeId)))?.claim;
}

const OBJECTS_MAX = 10_000;
