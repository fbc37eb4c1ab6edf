/**
 * Names the rows that record what `patina grants approve` has written for one app of a restricted host.
 *
 * A record is a row of `apps` with the ID `settings/@approval/APP/HOST`. Like a grant, it has no owner and
 * stays in its region. Its JSON is in the column `name`, so that no edge keeps it in its routing table.
 */
import { LONG_ROW_PREFIX } from "../settings/long-settings.ts";

export interface ApprovalKey {
  readonly app: string;
  readonly host: string;
}

/** It is not below `GRANT_PREFIX`, where a rebuild with 0.7 expects `settings` in every row. */
export const APPROVAL_PREFIX = `${LONG_ROW_PREFIX}@approval/`;

export function approvalRowId({ app, host }: ApprovalKey): string {
  return `${APPROVAL_PREFIX}${app}/${host}`;
}

/** Reverses `approvalRowId`. */
export function approvalKeyOf(rowId: string): ApprovalKey {
  const [app = "", host = ""] = rowId.slice(APPROVAL_PREFIX.length).split("/");
  return { app, host };
}
