/** Reads the pages of the global database that a region's publisher compares with its own rows. */
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import { ownerOf, REGION_APPS } from "#routing/regions/global-rows.ts";
import type { GlobalPage, GlobalQuery } from "#routing/regions/region-comparison.ts";
import type { TableRow } from "#routing/types.ts";

export type GlobalStore = Pick<StoreClient, "select">;

export async function readGlobalPage(
  store: GlobalStore,
  region: string,
  query: GlobalQuery,
): Promise<GlobalPage> {
  const { from, id, owner, columns } = TABLES[query.table];
  const isCapacity = query.table === REGION_APPS;
  if (query.kind === "rows") {
    const rows = await store.select(
      `SELECT ${id}, ${columns.join()} ${from}
        WHERE ${id} IN (SELECT value FROM json_each(?)) ${isCapacity ? "AND region = ?" : ""}`,
      [JSON.stringify(query.ids), ...(isCapacity ? [region] : [])],
    );
    const entries = rows.map(([key, ...values]) => {
      const row = Object.fromEntries(columns.map((column, at) => [column, values[at]]));
      return [String(key), row as TableRow["row"]] as const;
    });
    return { rowsById: new Map(entries) };
  }
  // The owner has no index, so a page is a range of IDs among the rows of all regions.
  const [[last = null] = []] = await store.select(
    `SELECT max(${id}) FROM (SELECT ${id} ${from} WHERE ${id} > ? ORDER BY ${id} LIMIT ${RANGE_ROWS})
      WHERE typeof(${id}) = 'text'`,
    [query.after],
  );
  if (last === null || last === query.after) return { rowsById: new Map() };
  const rows = await store.select(
    `SELECT ${id} ${from} WHERE ${id} > ? AND ${id} <= ? AND +${owner} = ?`,
    [query.after, last, isCapacity ? region : ownerOf(region)],
  );
  return { rowsById: new Map(rows.map(([key]) => [String(key), {}])), next: String(last) };
}

const TABLES = {
  apps: {
    from: "FROM patina_apps",
    id: "id",
    owner: "node_id",
    columns: ["node_id", "default_service", "settings"],
  },
  hostnames: {
    from: "FROM patina_hostnames",
    id: "hostname",
    owner: "node_id",
    columns: ["node_id", "app_id", "service"],
  },
  [REGION_APPS]: { from: `FROM ${REGION_APPS}`, id: "app_id", owner: "region", columns: ["room"] },
} as const;
/** The store thread reads this many keys in about a millisecond. */
const RANGE_ROWS = 1_000;
