/** Finds the protections in which this region's rows differ from those in the global cluster. */
import { BLOCK_LIST_ROWS } from "#model/rows/block-list.ts";
import { guardedRulesOf } from "#model/rows/route-guards.ts";
import { parseObject } from "#model/settings/setting-values.ts";
import type { TableRow } from "../types.ts";

export interface RegionConflicts {
  /** Some of the apps whose access rules differ, with the names of those rules. */
  readonly apps: readonly { readonly app: string; readonly rules: readonly string[] }[];
  readonly hasOwnBlockList: boolean;
}

/** `shadowed` has the global cluster's rows, and `regionalRow` returns the row that is used instead. */
export function findRegionConflicts(
  shadowed: Iterable<TableRow>,
  regionalRow: (key: Pick<TableRow, "table" | "key">) => TableRow["row"] | null,
): RegionConflicts {
  const apps: RegionConflicts["apps"][number][] = [];
  let hasOwnBlockList = false;
  for (const global of shadowed) {
    const app = String(global.key[0]);
    if (global.table !== "apps") continue;
    hasOwnBlockList ||= BLOCK_LIST_ROWS.includes(app);
    if (app.includes("/") || apps.length >= APPS_MAX) continue;
    const columns = [regionalRow(global), global.row].map((row) => String(row?.["settings"] ?? ""));
    const [ours, theirs] = columns.map((column) => parseObject(column) ?? {});
    const rules = [...new Set(columns.flatMap(guardedRulesOf))].filter(
      (name) => JSON.stringify(ours?.[name]) !== JSON.stringify(theirs?.[name]),
    );
    if (rules.length > 0) apps.push({ app, rules });
  }
  return { apps, hasOwnBlockList };
}

const APPS_MAX = 200;
