/**
 * Reads and writes platform rows in the model store, including an edge's writes to the global
 * cluster. Each function mirrors an SQL statement of `proxy/table-builder/regions/region-writer.ts`
 * or `proxy/process/replicas/own-gateway.ts`.
 */
import { assert } from "#base/errors.ts";
import { GLOBAL_TABLES, ROOM } from "#routing/regions/global-rows.ts";
import type { GlobalPage, GlobalQuery } from "#routing/regions/region-comparison.ts";
import type { NameRow } from "#routing/regions/region-names.ts";
import type { SummaryOutput } from "#routing/regions/region-summary.ts";
import { packKey, unpackKey } from "../core/wire/packed-key.ts";
import type { RowChange } from "../types.ts";
import { rowKey } from "./model-rows.ts";
import type { ModelStore, ModelWrite } from "./model-store.ts";

/** A row that is not deleted. */
interface StoredRow {
  readonly key: readonly string[];
  readonly columns: Readonly<Record<string, string>>;
}

/** Computes a transaction's writes from the current rows. */
type Transaction = (store: ModelStore) => readonly ModelWrite[];

/** Returns a write that sets a row, or deletes it if `columns` is null. */
export function writeOf(
  table: string,
  key: readonly string[],
  columns: ModelWrite["columns"],
): ModelWrite {
  return { table, pk: packKey(key), columns };
}

/** Returns the rows of a table. */
export function readTable({ rows }: ModelStore, table: string): StoredRow[] {
  return rows
    .live()
    .filter((row) => row.table === table)
    .map(({ pk, columns }) => ({ key: keyOf(pk), columns: textsOf(columns) }));
}

/** Converts a model change to the form of a real change stream, which includes the key columns. */
export function readChange(change: RowChange): RowChange {
  const { table, row } = change;
  const [pk] = change.key;
  assert(pk instanceof Uint8Array, "the model's keys are packed");
  const key = keyOf(pk);
  const names = KEYS[table] ?? [];
  const keyColumns = Object.fromEntries(names.map((name, at) => [name, key[at] ?? ""]));
  return { ...change, key, row: row && { ...row, ...keyColumns } };
}

/** Returns the transaction that publishes an edge's gateway. */
export function gatewayTransaction(of: {
  readonly node: string;
  readonly region: string;
  readonly address: string;
  readonly state: "ready" | "behind";
}): Transaction {
  const { node, ...columns } = of;
  return () => [writeOf("patina_gateways", [node], columns)];
}

/**
 * Returns the transaction that registers a region. It does not override an operator who has taken
 * the region out of service.
 */
export function regionTransaction(region: string): Transaction {
  return (store) =>
    readRow(store, "patina_regions", [region]) === null
      ? [writeOf("patina_regions", [region], { state: "in" })]
      : [];
}

/** Returns the transactions that publish an edge's region summary, in order. */
export function summaryTransactions(region: string, output: SummaryOutput): readonly Transaction[] {
  const owner = `region/${region}`;
  switch (output.kind) {
    case "forget":
      return [
        (store) =>
          output.apps
            .filter((app) => readRow(store, "patina_region_apps", [app, region]) !== null)
            .map((app) => writeOf("patina_region_apps", [app, region], null)),
      ];
    case "room":
      return [(store) => roomWrites(store, region, output)];
    case "names":
      return [(store) => output.rows.flatMap((name) => nameWrites(store, owner, name))];
    case "claimed":
    case "unclaimed":
    case "mixed":
      return [];
  }
}

/** Returns the result of a publisher's query as a single page. */
export function readGlobalPage(store: ModelStore, region: string, query: GlobalQuery): GlobalPage {
  const rows = readTable(store, query.table).filter(({ key: [id = "", of], columns }) => {
    if (of !== undefined && of !== region) return false;
    if (query.kind === "rows") return query.ids.includes(id);
    return of === region || columns["node_id"] === `region/${region}`;
  });
  return { rowsById: new Map(rows.map(({ key, columns }) => [String(key[0]), columns])) };
}

function roomWrites(
  store: ModelStore,
  region: string,
  { apps, room }: { readonly apps: readonly string[]; readonly room: number },
): ModelWrite[] {
  return apps
    .map((app) => [app, region])
    .filter((key) => room !== ROOM.none || readRow(store, "patina_region_apps", key) !== null)
    .map((key) => writeOf("patina_region_apps", key, { room: String(room) }));
}

/** The first region to publish a name owns it until it releases it. */
function nameWrites(store: ModelStore, owner: string, { table, key, row }: NameRow): ModelWrite[] {
  const id = [String(key[0])];
  const known = readRow(store, table, id);
  if (known === null ? row === null : known["node_id"] !== owner) return [];
  if (row === null) return [writeOf(table, id, null)];
  const names = table === "apps" ? ["default_service"] : ["app_id", "service"];
  const columns = Object.fromEntries(names.map((name) => [name, String(row[name] ?? "")]));
  return [writeOf(table, id, { ...columns, node_id: owner })];
}

function readRow(
  { rows }: ModelStore,
  table: string,
  key: readonly string[],
): StoredRow["columns"] | null {
  const columns = rows.row(rowKey({ table, pk: packKey(key) }))?.columns ?? null;
  return columns && textsOf([...columns].map(([name, { val }]) => [name, val] as const));
}

function textsOf(columns: Iterable<readonly [string, unknown]>): Record<string, string> {
  return Object.fromEntries([...columns].map(([name, value]) => [name, String(value)]));
}

function keyOf(pk: Uint8Array): string[] {
  const key = unpackKey(pk);
  assert(key.ok, "the model's keys can be unpacked");
  return key.value.map(String);
}

/** Key column names by table. */
const KEYS: Readonly<Record<string, readonly string[]>> = {
  ...GLOBAL_TABLES,
  machines: ["id"],
  services: ["machine_id", "name"],
};
