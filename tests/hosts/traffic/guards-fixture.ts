/** Real stores, the writes that publish an app, and the effect of a store's rows on an edge. */
import { join } from "node:path";
import { afterAll } from "vitest";
import { GUARD_PREFIX } from "#model/rows/route-guards.ts";
import { APP_SETTINGS } from "#proxy/filters/settings.ts";
import { resolveRows } from "#proxy/table-builder/stream/resolved-rows.ts";
import { readSchemaFolder } from "#replica/database/schema-folder.ts";
import { RowReader } from "#replica/store/change-stream/row-reader.ts";
import { readCrrTables } from "#replica/store/crsqlite/crr-tables.ts";
import { StoreFolder, TS } from "#replica/store/store-fixture.ts";
import type { Store, StoreOptions } from "#replica/store/store.ts";
import type { LocalCommit, SqlValue } from "#replica/types.ts";
import { RoutingTable } from "#routing/routing-table.ts";
import { rowsEvent } from "#routing/rows-fixture.ts";
import type { RowChange } from "#routing/types.ts";

const schemaFiles = readSchemaFolder(join(import.meta.dirname, "../../../replica/schema"));

/** Returns a function that opens a new store for a host. The stores are deleted after the file's tests. */
export function useStores(): (nodeId: string, options?: Partial<StoreOptions>) => Store {
  const folder = new StoreFolder();
  afterAll(() => folder.remove());
  let count = 0;
  return (nodeId, options) => folder.open(`store${++count}`, { nodeId, schemaFiles, ...options });
}

export type Step = (store: Store, app: string) => LocalCommit | null;

export const settings =
  (values: Record<string, unknown>): Step =>
  (store, id) =>
    store.putObject("apps", { id, name: "", settings: APP_SETTINGS.toColumn(values) }, TS);
export const protect = settings({ ip_allow: ["10.0.0.0/8"] });
export const hostname: Step = (store, appId) =>
  store.putObject("hostnames", { id: `${appId}.test`, appId }, TS);
export const machineIn =
  (state: string, suffix = "", port = 80): Step =>
  (store, appId) => {
    const web = { name: "web", address: `192.0.2.1:${port}`, protocol: "http" };
    const services = [{ ...web, softLimit: 0, hardLimit: 0 }];
    const document = { id: appId + suffix, appId, region: "ams", state, services, checks: [] };
    return store.putObject("machines", document, TS);
  };
export const machine = machineIn("started");

export function sweep(store: Store): LocalCommit | null {
  return store.actOnObject({ kind: "sweepGuards" }, TS).commit;
}

/** Returns the IDs of all guards, without their common prefix. */
export function guardsOf(store: Store): string[] {
  const sql = `SELECT id FROM apps WHERE id GLOB '${GUARD_PREFIX}*' ORDER BY id`;
  const ids = store.databaseForTests.prepare(sql).pluck().all() as string[];
  return ids.map((id) => id.slice(GUARD_PREFIX.length));
}

/** Runs SQL like Corrosion, or with the timestamp by which the `api` of Patina 0.8 marks its writes of apps. */
export function writeUnversioned(
  store: Store,
  sql: string,
  params: readonly SqlValue[] = [],
  writer: "api" | "sql" = "sql",
): LocalCommit | null {
  const database = store.databaseForTests;
  const triggers = database
    .prepare<[], { name: string; sql: string }>(
      "SELECT name, sql FROM temp.sqlite_master WHERE name GLOB 'apps__patina_access_*'",
    )
    .all();
  for (const { name } of triggers) database.exec(`DROP TRIGGER temp.${name}`);
  try {
    return store.transact([{ sql, params }], writer === "api" ? TS | 0xf_ffffn : TS).commit;
  } finally {
    for (const trigger of triggers) database.exec(trigger.sql.replace("TRIGGER", "TEMP TRIGGER"));
  }
}

/** Returns the settings that an edge applies to an app, or null if the app has no hostname and machine. */
export function columnOf(store: Store, app: string): string | null {
  const { reader, table, position } = edges.getOrInsertComputed(store, openEdge);
  const span = { from: position.local, to: store.ledger.lastLocal };
  table.apply(rowsEvent(resolveRows(reader.changedIn(span, 1e9) as RowChange[])));
  position.local = span.to;
  if (table.pick(`${app}.test`, [], 0).candidate === null) return null;
  return table.reader.settingsOf(`${app}.test`)?.column ?? "";
}

/** Follows a store's change stream like an edge, and returns how that treats an app's requests. */
export function stateOf(store: Store, app: string): string {
  const column = columnOf(store, app);
  if (column === null) return "unreachable";
  const read = APP_SETTINGS.readColumn(column);
  if (read.brokenRules.length > 0) return "closed";
  return "ip_allow" in read.settings ? "protected" : "open";
}

function openEdge({ databaseForTests: database, ledger }: Store) {
  const reader = new RowReader({ database, tables: readCrrTables(database), ledger });
  const table = new RoutingTable({ standpoint: { region: "ams" } });
  return { reader, table, position: { local: 0 } };
}

const edges = new WeakMap<Store, ReturnType<typeof openEdge>>();
