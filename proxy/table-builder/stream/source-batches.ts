/** Reads all rows of one of the routing table's sources directly from its database file. */
import { readTableBatches } from "#replica/database/table-snapshot.ts";
import { LOAD_ORDER, LOADED_COLUMNS } from "./routing-tables.ts";

/** Without `tables`, the source is a region's replica. See `readTableBatches`. */
export function readSourceBatches(
  { databasePath, tables }: { readonly databasePath: string; readonly tables?: object },
  hasOwnerRule: boolean,
): ReturnType<typeof readTableBatches> {
  return tables === undefined
    ? readTableBatches(databasePath, LOAD_ORDER, { hasOwnerRule, columns: LOADED_COLUMNS })
    : readTableBatches(databasePath, Object.keys(tables), { hasOwnerRule });
}
