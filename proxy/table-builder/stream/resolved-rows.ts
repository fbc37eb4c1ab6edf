/** Gives each unsettled app the access settings that apply, before the routing table receives its row. */
import type { AppSettings } from "#model/settings/settings-schema.ts";
import type { RowChange } from "#routing/types.ts";
import { resolveAccess } from "../../filters/access-resolution.ts";

/** `defaults` is the value of `proxy.app_defaults`. */
export function resolveRows(
  rows: readonly RowChange[],
  defaults?: AppSettings,
): readonly RowChange[] {
  if (rows.every(({ unsettled }) => unsettled === undefined)) return rows;
  return rows.map(({ unsettled, ...change }) => {
    if (unsettled === undefined) return change;
    const appId = String(change.key[0]);
    const { settings, isOverruled } = resolveAccess(unsettled, { appId, defaults });
    if (!isOverruled) return change;
    return { ...change, row: { id: appId, default_service: null, ...change.row, settings } };
  });
}
