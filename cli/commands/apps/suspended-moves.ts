/** Stops `patina apply` before it publishes a suspended app's site under another ID. */
import { suspendedHostnameError } from "#proxy/control/apps/objects/suspended-hostnames.ts";
import type { FileObject } from "#proxy/control/sources/files/document-file.ts";
import type { HostnameDocument } from "#replica/store/write/objects.ts";
import { type ApiOptions, callApi } from "../client/api-client.ts";
import { objectPath } from "../client/objects-client.ts";

/**
 * Rejects if a hostname would leave a suspended app. The API rejects that write too, but the new app's other
 * hostnames would serve by then. An app with one hostname therefore needs no check.
 */
export async function assertNoSuspendedMove(
  api: ApiOptions,
  objects: readonly FileObject[],
): Promise<void> {
  const hostnames = objects.flatMap(({ declaration: { kind, document } }) =>
    kind === "hostnames" ? (document as HostnameDocument) : [],
  );
  const byApp = Map.groupBy(hostnames, ({ appId }) => appId);
  for (const { id, appId } of byApp.values().flatMap((all) => (all.length > 1 ? all : []))) {
    const { app = appId } = await read<{ app: string }>(api, objectPath("hostnames", id));
    if (app === appId) continue;
    const path = `${objectPath("apps", app)}/suspension`;
    if ((await read<{ suspended: boolean }>(api, path)).suspended === true)
      throw suspendedHostnameError(id, app);
  }
}

/** Returns no fields if the object is missing or cannot be read. The write that follows reports the reason. */
async function read<Body>(api: ApiOptions, path: string): Promise<Partial<Body>> {
  const response = await callApi(api, { method: "GET", path });
  const text = await response.text();
  return response.status === 200 ? (JSON.parse(text) as Body) : {};
}
