/**
 * Names the rows that record an explicit deletion of an app, after which hosts revoke the app's tokens.
 *
 * A record is a row of `apps` with the ID `settings/@approval/@deleted/APP/DELETION`, and no values. It stays in
 * its region. It has no owner, so it outlives the host that wrote it. Version 0.8 accepts a row without an owner
 * below the prefix of approvals, and ignores this one because it is not a valid approval.
 */
import { APPROVAL_PREFIX } from "./approvals.ts";

export const DELETION_PREFIX = `${APPROVAL_PREFIX}@deleted/`;

/** Returns a unique ID for a deletion, which starts with its time in Unix milliseconds. */
export function newDeletionId(nowMs: number): string {
  return `${Math.trunc(nowMs)}-${crypto.getRandomValues(new Uint8Array(6)).toHex()}`;
}

/** Returns the ID of a second record, which marks the end of a deletion that has several steps. */
export function endOfDeletion(deletionId: string, nowMs: number): string {
  return `${Math.trunc(nowMs)}+${deletionId}`;
}

/** Returns the ID of the deletion that a record starts or ends. */
export function deletionOfRecord(recordId: string): string {
  return recordId.slice(recordId.indexOf("+") + 1);
}

/** Returns the time of a deletion by the clock of the host that performed it. */
export function deletionTimeOf(deletionId: string): number {
  return Number.parseInt(deletionId, 10);
}

/** Returns the ID of a record's row. With an empty `deletionId`, it returns the prefix of the app's records. */
export function deletionRowId(appId: string, deletionId: string): string {
  return `${DELETION_PREFIX}${appId}/${deletionId}`;
}

/** Reverses `deletionRowId`. */
export function deletionKeyOf(rowId: string): { appId: string; deletionId: string } {
  const [appId = "", deletionId = ""] = rowId.slice(DELETION_PREFIX.length).split("/");
  return { appId, deletionId };
}
