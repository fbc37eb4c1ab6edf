/** Real stores, the writes that publish an app, and the effect of a store's rows on an edge. */
import { join } from "node:path";
import { afterAll } from "vitest";
import { GUARD_PREFIX } from "#model/rows/route-guards.ts";
import { APP_SETTINGS } from "#proxy/filters/settings.ts";
import { readSchemaFolder } from "#replica/database/schema-folder.ts";
import { StoreFolder, TS } from "#replica/store/store-fixture.ts";
import type { Store } from "#replica/store/store.ts";
import type { LocalCommit } from "#replica/types.ts";
import { RoutingTable } from "#routing/routing-table.ts";
import { rowOf, rowsEvent } from "#routing/rows-fixture.ts";
import type { RowChange } from "#routing/types.ts";

const schemaFiles = readSchemaFolder(join(import.meta.dirname, "../../../replica/schema"));

/** Returns a function that opens a new store for a host. The stores are deleted after the file's tests. */
export function useStores(): (nodeId: string) => Store {
  const folder = new StoreFolder();
  afterAll(() => folder.remove());
  let count = 0;
  return (nodeId) => folder.open(`store${++count}`, { nodeId, schemaFiles });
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

/** Builds a routing table from an app's rows, and returns how it treats the app's requests. */
export function stateOf(store: Store, app: string): string {
  const keys = {
    apps: ["id"],
    hostnames: ["hostname"],
    machines: ["id"],
    services: ["machine_id", "name"],
  };
  const rows = Object.entries(keys).flatMap(([name, key]) => {
    const found = store.databaseForTests
      .prepare(`SELECT * FROM ${name} WHERE instr(${key[0]}, ?)`)
      .all(app);
    return (found as NonNullable<RowChange["row"]>[]).map((row) =>
      rowOf(
        name,
        key.map((column) => String(row[column])),
        row,
      ),
    );
  });
  const table = new RoutingTable({ standpoint: { region: "ams" } });
  table.apply(rowsEvent(rows));
  if (table.pick(`${app}.test`, [], 0).candidate === null) return "unreachable";
  const read = APP_SETTINGS.readColumn(table.reader.settingsOf(`${app}.test`)?.column ?? "");
  if (read.brokenRules.length > 0) return "closed";
  return "ip_allow" in read.settings ? "protected" : "open";
}
