/** Delays the API requests whose response would be wrong on a host that lacks the cluster's data. */
import { pathParameter, type ApiRequest } from "../../replica/api/server/api-request.ts";
import type { ApiRoute } from "../../replica/api/server/route-table.ts";
import type { Replica } from "../../replica/replica.ts";
import { readHostnameOrPort } from "./apps/objects/documents/hostname.ts";

const OBJECT_PATH =
  /^\/v1\/(nodes|apps|hostnames|machines)(\/\{id\}(?:\/(?:cordon|uncordon|drain|take-over))?)?$/;

/**
 * Resolves when the request may run, or rejects with `STORE_INCOMPLETE`. A `PUT`, and a write to an object
 * that this host has, need not wait, because the store repeats them if older rows overwrite them. An app
 * token's write to an app or a hostname always waits, because the missing rows may forbid it.
 */
export async function awaitMissingRows(
  { method, path }: Pick<ApiRoute, "method" | "path">,
  request: ApiRequest,
  { completeness, store }: Pick<Replica, "completeness" | "store">,
): Promise<void> {
  // A host that has only restarted keeps serving reads, which may lag anyway.
  if (method === "GET" && completeness.state !== "incomplete") return;
  const [, name, idPart] = OBJECT_PATH.exec(path) ?? [];
  const kind = name as Parameters<Replica["store"]["getObject"]>[0] | undefined;
  const isClaim = method !== "GET" && (kind === "apps" || kind === "hostnames");
  if (isClaim && request.token?.scope === "app" && completeness.state === "incomplete")
    return await completeness.awaitComplete();
  if (method === "PUT" && request.url.searchParams.get("take_over") !== "true") return;
  if (kind !== undefined && idPart !== undefined) {
    const id = pathParameter(request, "id", "the id");
    const stored = kind === "hostnames" ? (readHostnameOrPort(id) ?? id) : id;
    if (method === "PUT" && completeness.state !== "incomplete") return;
    if ((await store.getObject(kind, stored)) !== null) return;
    if (method === "PATCH" && (await isReferenced(stored, store))) return;
    await completeness.awaitComplete();
  } else if (kind !== undefined || (method !== "PUT" && readsClusterRows(method, path))) {
    if (completeness.state === "incomplete") await completeness.awaitComplete();
  }
}

/** API tokens are stored only on this host, so their routes never wait. */
function readsClusterRows(method: string, path: string): boolean {
  return path === "/v1/blocklist" ? method === "GET" : /^\/v1\/(grants|certificates)/.test(path);
}

/** An app needs no row to exist, if a machine or a hostname refers to it. */
async function isReferenced(appId: string, store: Replica["store"]): Promise<boolean> {
  const page = { appId, after: "", limit: 1 };
  const lists = [store.listObjects("machines", page), store.listObjects("hostnames", page)];
  return (await Promise.all(lists)).some((objects) => objects.length > 0);
}
