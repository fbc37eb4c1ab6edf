/**
 * Purges an app that has been deleted and published again.
 *
 * A replica that was disconnected receives only the last state of the app's row, so the routing table may see
 * no change. The row's causal length, which counts its inserts and deletes, has grown nevertheless.
 */
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { appOfRow } from "#model/rows/app-rows.ts";
import { reservedName } from "#replica/store/schema/own-tables.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import { TableFollower } from "#replica/store/thread/table-follower.ts";
import type { PurgeOutbox } from "../../../filters/cache/purge-channel.ts";

type Store = Pick<StoreClient, "watchTable" | "select">;

/** Existing rows are not read at startup, so the first change of a republished app's row also purges it. */
export async function watchRepublishedApps(
  store: Store,
  outbox: Pick<PurgeOutbox, "send">,
  log: Logger,
): Promise<{ stop(): void }> {
  /** The causal lengths of the rows that have been inserted more than once. */
  const lengthByRow = new Map<string, bigint>();
  const follower = new TableFollower({
    store,
    table: "apps",
    readAll: () => Promise.resolve(),
    async readKeys(keys) {
      const lengths = await readLengths(store, keys);
      for (const [id] of JSON.parse(keys) as [string][]) {
        const app = appOfRow(id);
        const before = lengthByRow.get(id);
        const length = lengths.get(id);
        if (app !== null && length !== undefined && length !== before)
          outbox.send({ kind: "purges", purges: [{ app, kind: "all", value: "" }] });
        if (length === undefined) lengthByRow.delete(id);
        else lengthByRow.set(id, length);
      }
    },
    onError(error, times) {
      const text = `cannot purge the cache of republished apps, so it may be stale; retrying: ${errorText(error)}`;
      if (times > 0) log.warn?.("deploys-not-purged", text, { times });
    },
  });
  await follower.start();
  return follower;
}

/** Omits the rows that cannot enable the cache, and those that have been inserted only once. */
async function readLengths(store: Store, keys: string): Promise<Map<string, bigint>> {
  const cached = (await store.select(CACHED, [keys])).map(([id]) => String(id));
  if (cached.length === 0) return new Map();
  // The store translates reserved table names, but not the names of their clock tables.
  const table = (await store.select(IS_MOVED, [])).length > 0 ? reservedName("apps") : "apps";
  const sql = `SELECT p.id, c.col_version FROM ${table}__crsql_pks p
    CROSS JOIN ${table}__crsql_clock c ON c.key = p.__crsql_key AND c.col_name = '-1'
    WHERE p.id IN (SELECT value FROM json_each(?)) AND c.col_version > 1`;
  const rows = await store.select(sql, [JSON.stringify(cached)]);
  return new Map(rows.map(([id, length]) => [String(id), length as bigint]));
}

const CACHED = `SELECT id FROM patina_apps
  WHERE id IN (SELECT value ->> 0 FROM json_each(?)) AND instr(settings, '"cache"') > 0`;
const IS_MOVED = "SELECT 1 FROM sqlite_master WHERE name = 'patina_apps__crsql_clock'";
