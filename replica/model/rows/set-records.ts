/**
 * Names the rows that record which objects a named set of files has applied.
 *
 * A record is a row of `apps` with the ID `settings/@approval/@set/SCOPE/KIND/ID/SET`. Its column `name` has digests
 * of the object, separated by spaces. The object comes before the set, so one range finds all sets that have it.
 * A record has no owner and stays in its region. Version 0.8 accepts a row without an owner below the prefix of
 * approvals, and ignores this one because it is not a valid approval.
 */
import { APPROVAL_PREFIX } from "./approvals.ts";

export interface SetObject {
  readonly kind: "apps" | "hostnames" | "machines";
  readonly id: string;
}

export interface SetName {
  /** The app whose tokens use the set, or `ADMIN_SCOPE`. */
  readonly scope: string;
  readonly name: string;
}

export const SET_PREFIX = `${APPROVAL_PREFIX}@set/`;
/** The scope of all tokens other than app tokens. It is not a valid app ID. */
export const ADMIN_SCOPE = "@admin";

export function setRecordId({ scope, name }: SetName, { kind, id }: SetObject): string {
  return `${SET_PREFIX}${scope}/${kind}/${id}/${name}`;
}

/** Reverses `setRecordId`. */
export function parseSetRecordId(rowId: string): SetName & SetObject {
  const [scope = "", kind, id = "", name = ""] = rowId.slice(SET_PREFIX.length).split("/");
  return { scope, kind: kind as SetObject["kind"], id, name };
}

/** Returns the scopes whose sets can have an object of this app. */
export function scopesOf(appId: string): string[] {
  return [ADMIN_SCOPE, appId];
}

/** Returns the exclusive bounds of the IDs of a scope's records. `0` is the character after the slash. */
export function rangeOfScope(scope: string): [string, string] {
  return [`${SET_PREFIX}${scope}/`, `${SET_PREFIX}${scope}0`];
}

/** Returns the exclusive bounds of the IDs of an object's records within a scope. */
export function rangeOfObject(scope: string, { kind, id }: SetObject): [string, string] {
  return rangeOfScope(`${scope}/${kind}/${id}`);
}
