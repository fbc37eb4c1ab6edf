/** Keeps the deletion of an app's settings from bringing the app back online. */
import { PatinaError } from "#base/errors.ts";
import { parseObject } from "#model/settings/setting-values.ts";
import type { ObjectBackend } from "./object-backend.ts";

/**
 * Rejects with `APP_OFFLINE` if an app is in maintenance or paused, and has routes. Guards keep a deleted app's
 * other access rules in force. Otherwise returns a warning if the deletion leaves routes behind.
 */
export async function checkAppDeletion(
  backend: ObjectBackend,
  id: string,
): Promise<string[] | undefined> {
  const remaining: string[] = [];
  for (const kind of ["hostnames", "machines"] as const) {
    const found = await backend.list(kind, { appId: id, after: "", limit: 1 });
    if (found.length > 0) remaining.push(kind);
  }
  if (remaining.length === 0) return undefined;
  const routes = remaining.join(" and ");
  const fix = `"patina apps rm ${id}" (POST /v1/apps/${id}/remove) deletes them too`;
  const settings = parseObject((await backend.get("apps", id))?.settings ?? "{}");
  const name = ["maintenance", "pause"].find((one) => (settings?.[one] ?? false) !== false);
  if (name === undefined) return [`the ${routes} of ${id} remain; ${fix}`];
  const text = `the app ${id} has the setting ${name}, so deleting it would put its ${routes} back online; ${fix}`;
  throw new PatinaError("APP_OFFLINE", text);
}
