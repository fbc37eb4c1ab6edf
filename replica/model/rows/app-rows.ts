/**
 * Identifies the rows of `apps`. Besides apps, that table has hidden rows, which replicate without a schema
 * change. Switch on `kind` without a default, so that a new kind needs a decision in each caller.
 */
import { LONG_ROW_PREFIX } from "../settings/long-settings.ts";
import { DELETION_PREFIX } from "./app-deletions.ts";
import { APPROVAL_PREFIX } from "./approvals.ts";
import { BLOCK_LIST_ROWS } from "./block-list.ts";
import { grantKeyOf, type GrantKey } from "./grants.ts";
import { idToGuard, type Guard } from "./route-guards.ts";
import { SET_PREFIX } from "./set-records.ts";
import { SITE_PREFIX } from "./site-records.ts";
import { isSuspension } from "./suspensions.ts";

type AppRow =
  | { readonly kind: "app" | "longSettings"; readonly appId: string }
  | { readonly kind: "blockList" }
  | { readonly kind: "guard" | "suspension"; readonly guard: Guard }
  | { readonly kind: "grant"; readonly key: GrantKey }
  | { readonly kind: "site" | "approval" | "deletion" | "set" }
  /** A hidden row of a later version, or one that only a routing table has. */
  | { readonly kind: "other" };

export function parseAppRowId(id: string): AppRow {
  if (!id.startsWith(LONG_ROW_PREFIX)) return { kind: "app", appId: id };
  const [, appId = ""] = id.split("/");
  if (!appId.startsWith("@")) return { kind: "longSettings", appId };
  if (id.startsWith(SITE_PREFIX)) return { kind: "site" };
  if (id.startsWith(DELETION_PREFIX)) return { kind: "deletion" };
  if (id.startsWith(SET_PREFIX)) return { kind: "set" };
  if (id.startsWith(APPROVAL_PREFIX)) return { kind: "approval" };
  const guard = idToGuard(id);
  if (guard !== null) return { kind: isSuspension(guard) ? "suspension" : "guard", guard };
  const key = grantKeyOf(id);
  if (key !== null) return { kind: "grant", key };
  return { kind: BLOCK_LIST_ROWS.includes(id) ? "blockList" : "other" };
}

/** Returns the app whose settings a row holds, or null if it holds something else. */
export function appOfRow(id: string): string | null {
  const row = parseAppRowId(id);
  return "appId" in row ? row.appId : null;
}
