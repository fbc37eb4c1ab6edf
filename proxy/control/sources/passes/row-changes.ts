/** Reports the objects whose rows have changed, whether this host, the API, SQL or another host has written them. */
import { appOfVersionRow } from "#model/rows/access-versions.ts";
import { parseAppRowId } from "#model/rows/app-rows.ts";
import { parseSiteRecordId } from "#model/rows/site-records.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import { watchKeys } from "#replica/store/thread/table-follower.ts";
import { objectKey } from "../../apps/objects/object-key.ts";

/** Calls `onChange` with each changed object's key, until the result is disposed. Rejects if the store fails. */
export async function watchObjects(
  store: Pick<StoreClient, "watchTable">,
  onChange: (key: string) => void,
): Promise<Disposable> {
  using watches = new DisposableStack();
  for (const kind of ["apps", "hostnames", "machines", "nodes"] as const) {
    const watch = await watchKeys(store, kind, {
      onKeys(keys) {
        for (const [rowId] of keys) {
          const id = kind === "apps" ? appAffectedBy(String(rowId)) : String(rowId);
          if (id !== null) onChange(objectKey(kind, id));
        }
      },
    });
    watches.defer(() => watch?.close());
  }
  return watches.move();
}

function appAffectedBy(rowId: string): string | null {
  const row = parseAppRowId(rowId);
  switch (row.kind) {
    case "app":
    case "longSettings":
      return row.appId;
    case "guard":
    case "suspension":
      return row.guard.appId;
    case "site":
      return parseSiteRecordId(rowId)?.appId ?? null;
    case "other":
      return appOfVersionRow(rowId);
    case "blockList":
    case "grant":
    case "approval":
    case "deletion":
    case "set":
      return null;
  }
}
