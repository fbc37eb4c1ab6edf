/**
 * Keeps the hostnames of a suspended app in that app. A suspension belongs to an app's ID, so a hostname that
 * moves to another app would serve again. A deleted one could be added again, or be served by a wildcard.
 */
import { PatinaError } from "#base/errors.ts";
import { patternsCovering } from "#base/net/hostname-patterns.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import type { HostnameDocument } from "#replica/store/write/objects.ts";
import { listClosed } from "./closed-objects.ts";
import type { ObjectBackend } from "./object-backend.ts";

type Store = Pick<StoreClient, "select">;

/** Returns those of the apps that are suspended. Other requests can run between the pages. */
export async function listSuspendedApps(
  store: Store,
  appIds: readonly string[],
): Promise<Set<string>> {
  const suspended = new Set<string>();
  for (let at = 0; at < appIds.length; at += PAGE_APPS)
    for (const id of await listClosed(store, "apps", appIds.slice(at, at + PAGE_APPS)))
      suspended.add(id);
  return suspended;
}

/** Rejects the writes that would take requests away from a suspended app, with `HOSTNAME_SUSPENDED`. */
export function keepingSuspendedHostnames(backend: ObjectBackend, store: Store): ObjectBackend {
  const assertFree = async (id: string, holder: HostnameDocument | null): Promise<void> => {
    if (holder !== null && (await listClosed(store, "apps", [holder.appId])).size > 0)
      throw suspendedHostnameError(id, holder.appId);
  };
  return {
    ...backend,
    async put(kind, document, conditions) {
      if (kind !== "hostnames") return await backend.put(kind, document, conditions);
      const { id, appId } = document as HostnameDocument;
      let holder = await backend.get("hostnames", id);
      // The store rejects a customer's name below another app's wildcard, and does not name that app.
      if (conditions?.isByAdmin !== true && conditions?.ofCustomer === undefined)
        for (const pattern of patternsCovering(id))
          holder ??= await backend.get("hostnames", pattern);
      if (holder?.appId !== appId) await assertFree(id, holder);
      return await backend.put(kind, document, conditions);
    },
    async remove(kind, id, conditions) {
      if (kind === "hostnames" && conditions?.isByAdmin !== true)
        await assertFree(id, await backend.get("hostnames", id));
      return await backend.remove(kind, id, conditions);
    },
  };
}

/** Lets an admin delete a suspended app's hostname, and add a name below its wildcard. */
export function asAdmin(backend: ObjectBackend): ObjectBackend {
  return {
    ...backend,
    put: (kind, document, conditions) =>
      backend.put(kind, document, { ...conditions, isByAdmin: true }),
    remove: (kind, id, conditions) => backend.remove(kind, id, { ...conditions, isByAdmin: true }),
  };
}

export function suspendedHostnameError(hostname: string, app: string): PatinaError {
  const text = `${hostname} stays with the suspended app ${app} until an admin resumes or removes that app`;
  return new PatinaError("HOSTNAME_SUSPENDED", text);
}

/** The store thread checks this many apps in a few milliseconds. */
const PAGE_APPS = 500;
