/** Delays the API requests whose response would be wrong on a host that lacks the cluster's data. */
import { pathParameter } from "#replica/api/server/api-request.ts";
import type { Replica } from "#replica/replica.ts";
import type { ObjectKind } from "#replica/store/write/objects.ts";
import { readHostnameOrPort } from "./apps/objects/documents/hostname.ts";
import type { ServiceRequest, ServiceRoute } from "./service.ts";

/**
 * Resolves when the request may run, or rejects with `STORE_INCOMPLETE`. A `PUT`, and a write to an object
 * that this host has, need not wait, because the store repeats them if older rows overwrite them. The
 * exception is an app token's write that the missing rows may forbid.
 */
export async function awaitMissingRows(
  { method, needsRows: kind }: Pick<ServiceRoute<never>, "method" | "needsRows">,
  request: ServiceRequest,
  { completeness, store }: Pick<Replica, "completeness" | "store">,
): Promise<void> {
  if (kind === false) return;
  const isIncomplete = completeness.state === "incomplete";
  // A host that has only restarted keeps serving reads, which may lag anyway.
  if (method === "GET" && !isIncomplete) return;
  if (method !== "GET" && mayBeForbidden(request.token, kind, completeness.state))
    return await completeness.awaitComplete();
  if (kind === undefined) {
    if (method !== "PUT" && isIncomplete) await completeness.awaitComplete();
    return;
  }
  if (method === "PUT" && request.url.searchParams.get("take_over") !== "true") return;
  const id = pathParameter(request, "id", "the id");
  const stored = kind === "hostnames" ? (readHostnameOrPort(id) ?? id) : id;
  if (method === "PUT" && !isIncomplete) return;
  if ((await store.getObject(kind, stored)) !== null) return;
  if (method === "PATCH" && (await isReferenced(stored, store))) return;
  await completeness.awaitComplete();
}

/**
 * Returns whether rows that the host lacks may forbid an app token's write. Any app can have claimed a custom
 * domain while the host was stopped, so such a token also waits after an ordinary restart.
 */
function mayBeForbidden(
  token: ServiceRequest["token"],
  kind: ObjectKind | undefined,
  state: Replica["completeness"]["state"],
): boolean {
  if (token?.scope !== "app") return false;
  if (state === "incomplete") return kind === "apps" || kind === "hostnames";
  return kind === "hostnames" && token.custom_domains === true;
}

/** An app needs no row to exist, if a machine or a hostname refers to it. */
async function isReferenced(appId: string, store: Replica["store"]): Promise<boolean> {
  const page = { appId, after: "", limit: 1 };
  const lists = [store.listObjects("machines", page), store.listObjects("hostnames", page)];
  return (await Promise.all(lists)).some((objects) => objects.length > 0);
}
