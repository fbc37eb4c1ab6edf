/** Finds the named sets and the source that have an object. Only the object's owner knows the source. */
import { isFromKubernetes } from "#model/rows/kubernetes-ids.ts";
import {
  parseSetRecordId,
  rangeOfObject,
  scopesOf,
  type SetName,
  type SetObject,
} from "#model/rows/set-records.ts";
import type { StoredObject } from "#replica/store/write/objects.ts";
import type { ApplyState } from "./service.ts";

export interface ObjectHolders extends SetObject {
  readonly source: string | undefined;
  /** Each record's `column` has the digests that its set may prune. */
  readonly records: readonly (SetName & { readonly column: unknown })[];
}

export async function readHolders(
  { objects, replica, isRestricted }: ApplyState,
  kind: SetObject["kind"],
  found: readonly StoredObject[],
): Promise<ObjectHolders[]> {
  const ranges = found.flatMap((one) =>
    scopesOf(appOf(one)).map((scope) => rangeOfObject(scope, { kind, id: one.id })),
  );
  const hasRows = ranges.length > 0 && !isRestricted;
  const rows = hasRows ? await replica.store.select(RECORDS, [JSON.stringify(ranges)]) : [];
  const records = rows.map(([rowId, column]) => ({ ...parseSetRecordId(String(rowId)), column }));
  const recordsById = Map.groupBy(records, ({ id }) => id);
  return found.map((one) => ({
    kind,
    id: one.id,
    source: isFromKubernetes({ id: appOf(one) })
      ? "kubernetes"
      : objects.publisher.records.get(kind, one.id)?.claim?.source,
    records: recordsById.get(one.id) ?? [],
  }));
}

function appOf(stored: StoredObject): string {
  return "appId" in stored ? stored.appId : stored.id;
}

const RECORDS = `SELECT a.id, a.name FROM json_each(?) r
  CROSS JOIN patina_apps a ON a.id > (r.value ->> 0) AND a.id < (r.value ->> 1)`;
