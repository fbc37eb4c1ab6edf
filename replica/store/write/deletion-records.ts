/** Updates the records that a deletion affects. `app-deletions.ts` and `set-records.ts` describe them. */
import { deletionRowId } from "#model/rows/app-deletions.ts";
import { rangeOfObject, rangeOfScope, scopesOf, type SetObject } from "#model/rows/set-records.ts";
import type { ObjectRows, ObjectWriter } from "./object-rows.ts";

/** Adds a record, and removes the app's oldest ones and its tokens' sets. Repeating the call changes nothing. */
export function recordDeletion(
  rows: ObjectRows,
  appId: string,
  deletionId: string,
  { nodeId, nowMs }: ObjectWriter,
): void {
  const id = deletionRowId(appId, deletionId);
  const others = listRecords(rows, appId).filter((other) => other !== id);
  for (const other of others.slice(RECORDS_MAX - 1)) rows.delete("apps", [other]);
  if (rows.read("apps", [id]) !== null) return;
  rows.put({ table: "apps", key: [id], values: { node_id: "" }, writer: { nodeId, nowMs } });
  rows.prepare(DELETE_RANGE).run(rangeOfScope(appId));
}

/** Removes a deleted object from all sets, so that they cannot prune the next object with its ID. */
export function leaveSets(rows: ObjectRows, object: SetObject, appId: string): void {
  for (const scope of scopesOf(appId)) rows.prepare(DELETE_RANGE).run(rangeOfObject(scope, object));
}

/**
 * Makes the latest record part of a transaction that changes the next app with this ID. Transactions reach a
 * host in any order, so it could otherwise have the new app's secrets while the old app's tokens still work.
 */
export function resendDeletion(rows: ObjectRows, appId: string): void {
  const [id] = listRecords(rows, appId);
  if (id !== undefined) rows.prepare(TOUCH).run(id);
}

/** Returns the row IDs of an app's records, with the latest first. */
function listRecords(rows: ObjectRows, appId: string): string[] {
  const prefix = deletionRowId(appId, "");
  return rows.prepare(RECORDS).pluck().all(prefix, `${prefix}~`) as string[];
}

/** Older records stay, so that a token knows them if a restored backup brings them back. */
const RECORDS_MAX = 8;
const RECORDS = "SELECT id FROM patina_apps WHERE id > ? AND id < ? ORDER BY rowid DESC";
const DELETE_RANGE = "DELETE FROM patina_apps WHERE id > ? AND id < ?";
const TOUCH = "UPDATE patina_apps SET updated_at = updated_at + 1 WHERE id = ?";
