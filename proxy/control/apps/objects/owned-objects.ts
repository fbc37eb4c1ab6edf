/** Lists the apps or hostnames that one node owns. Their SQL tables have no index on the owner. */
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import type { ListRequest, ObjectKind, StoredObject } from "#replica/store/write/objects.ts";

/** Like `StoreClient.listObjects`, but searches for an owner in ranges, between which writes can run. */
export async function listInRanges<Kind extends ObjectKind>(
  store: Pick<StoreClient, "listObjects" | "select">,
  kind: Kind,
  request: ListRequest,
): Promise<StoredObject<Kind>[]> {
  const key = UNINDEXED_KEYS[kind];
  if (key === undefined || request.nodeId === undefined || request.appId !== undefined)
    return await store.listObjects(kind, request);
  const rangeEnd = `SELECT ${key} FROM patina_${kind} WHERE ${key} > ? ORDER BY ${key} LIMIT 1 OFFSET ${RANGE_ROWS}`;
  const found: StoredObject<Kind>[] = [];
  for (let { after } = request; found.length < request.limit;) {
    const [[until] = []] = await store.select(rangeEnd, [after]);
    const range = {
      after,
      limit: request.limit - found.length,
      ...(typeof until === "string" && { until }),
    };
    found.push(...(await store.listObjects(kind, { ...request, ...range })));
    if (typeof until !== "string") break;
    after = until;
  }
  return found;
}

const UNINDEXED_KEYS: Partial<Record<ObjectKind, string>> = { apps: "id", hostnames: "hostname" };
/** The store thread searches this many rows in a few milliseconds. */
const RANGE_ROWS = 2_000;
