/** Keeps a new site from replacing an app that was configured through the API of the same host. */
import type { AppDocument } from "#replica/store/write/objects.ts";
import { objectKey } from "../../../apps/objects/object-key.ts";
import type { Publisher } from "../../../apps/objects/publisher.ts";
import { readSettings, unmetSettings } from "../../docker/label-settings.ts";
import type { SiteDefinition, SiteState } from "./site-states.ts";

/** Returns why a site must not be published, or null. A site may adopt an app whose settings it repeats. */
export async function findApiConflict(
  { backend, nodeId, origins }: Publisher,
  { owner, records }: SiteState,
  { app }: SiteDefinition,
): Promise<string | null> {
  const { id, settings, defaultService } = app.document as AppDocument;
  if (owner !== nodeId || records.some(({ host }) => host === nodeId)) return null;
  if (origins.get(objectKey("apps", id))?.claim) return null;
  const stored = await backend.get("apps", id);
  const lost = unmetSettings(readSettings(stored?.settings), readSettings(settings).values);
  if (stored?.defaultService && stored.defaultService !== defaultService)
    lost.push("default_service");
  if (lost.length === 0) return null;
  return (
    `the site ${id} is not published, because it would replace ${lost.join(", ")}, which the API has set` +
    " for that app; copy those settings to the site, or replace the app with patina apply"
  );
}
