/**
 * Reads deletion records in the order in which this database has stored them, which is that of their rowids.
 * The times in the records cannot order them, because a record can arrive late or from a host with a wrong clock.
 */
import { DELETION_PREFIX } from "#model/rows/app-deletions.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import type { DeletionLog } from "../../../usage/usage-baselines.ts";
import { deletedAppsIn, readDeletions } from "../../apps/tokens/app-deletions.ts";

type Store = Pick<StoreClient, "databaseId" | "select">;

export function deletionLogOf(store: Store): DeletionLog {
  return {
    read: (apps) => readDeletions(store, apps),
    async readAfter(cursor) {
      const rows = (await selectAfter(store, cursor)) ?? (await store.select(ALL, []));
      const last = rows.at(-1);
      return {
        deletionsByApp: await readDeletions(store, deletedAppsIn(rows)),
        cursor: last === undefined ? cursor : cursorOf(store, last),
      };
    },
  };
}

export async function hasDeletions(store: Store): Promise<boolean> {
  return (await store.select(`${RECORDS} LIMIT 1`, [])).length > 0;
}

/**
 * Returns null if the cursor is not valid here. Another database has another order, and SQLite can reuse
 * rowids once the cursor's record is gone.
 */
async function selectAfter(store: Store, cursor: string): Promise<unknown[][] | null> {
  const rowid = /^\d+/.exec(cursor)?.[0];
  if (rowid === undefined) return null;
  const [first, ...later] = await store.select(FROM_ROWID, [BigInt(rowid)]);
  return first !== undefined && cursorOf(store, first) === cursor ? later : null;
}

function cursorOf({ databaseId }: Store, [id, rowid]: readonly unknown[]): string {
  return `${String(rowid)} ${databaseId} ${String(id)}`;
}

const IS_RECORD = `id GLOB '${DELETION_PREFIX}*'`;
const RECORDS = `SELECT id, rowid FROM patina_apps WHERE ${IS_RECORD}`;
const ALL = `${RECORDS} ORDER BY +rowid`;
/** With the index on `id`, each call would read all earlier records. */
const FROM_ROWID = `SELECT id, rowid FROM patina_apps NOT INDEXED
  WHERE rowid >= ? AND ${IS_RECORD} ORDER BY rowid`;
