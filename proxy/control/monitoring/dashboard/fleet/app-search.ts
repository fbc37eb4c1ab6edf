/** Finds the IDs of apps in one database. An app exists if it has a row, a hostname or a machine in any region. */
import { LONG_ROW_PREFIX } from "#model/settings/long-settings.ts";
import { reservedName } from "#replica/store/schema/own-tables.ts";
import type { SqlValue, Statement } from "#replica/types.ts";
import { REGION_APPS, ROOM } from "#routing/regions/global-rows.ts";
import type { SearchQuery } from "../dashboard-backend.ts";

export type Query = (statement: Statement) => Promise<readonly (readonly SqlValue[])[]>;

export interface Database {
  readonly query: Query;
  readonly cluster: keyof typeof TABLES;
}

/** A search whose text has been resolved. */
export interface CatalogQuery extends SearchQuery {
  /** The hostname that the text names, which replaces it in comparisons with hostnames. */
  readonly hostname?: string | null;
  /** The app that serves the hostname. It matches even if only its wildcard does. */
  readonly namedApp?: string | null;
}

interface SearchedTable {
  readonly name: string;
  /** The indexed column with the app's ID. */
  readonly id: string;
  readonly columns: readonly string[];
  /** An indexed column, and the search text as that column stores it. */
  readonly key: string;
  readonly text: string;
  /** Set if the index on `id` lacks one of `columns`. Reading the rows in stored order is then much faster. */
  readonly prefersRowid?: boolean;
  readonly hasHostnames?: boolean;
  /** Selects the rows that show that an app exists. */
  readonly condition?: string;
}

/** The values for the parameters of a statement. */
interface Bindings extends Omit<CatalogQuery, "after"> {
  readonly after?: SqlValue | undefined;
  readonly last?: SqlValue;
  /** A JSON array of IDs. */
  readonly among?: string;
}

/** Returns the apps whose ID or hostname is the text. */
export function findExact(database: Database, query: CatalogQuery): Promise<string[]> {
  return findInAll(database, query, ({ key, text }) => `${key} = ${text}`);
}

/** Returns apps whose ID or hostname starts with the text. It reads only their index entries. */
export function findByPrefix(database: Database, query: CatalogQuery): Promise<string[]> {
  return findInAll(
    database,
    query,
    ({ key, text }) => `${key} >= ${text} AND ${key} < ${text} || char(0x10ffff) ORDER BY ${key}`,
  );
}

/** Returns apps whose ID, name or hostname contains the text. It scans until it has more than a page. */
export async function findContaining(database: Database, query: CatalogQuery): Promise<string[]> {
  if (query.app !== null)
    return await findInAll(database, query, (one) => `${one.id} > :after AND ${containsText(one)}`);
  // Every row contains the empty text, so the limit alone bounds the work.
  if (query.text === "") {
    // The two ranges skip the internal rows, which can outnumber the apps.
    const end = `'${LONG_ROW_PREFIX}' || char(0x10ffff)`;
    const inRange = (rangeOf: (id: string) => string) =>
      findInAll(database, query, ({ id }) => `${rangeOf(id)} ORDER BY ${id}`);
    return [
      ...(await inRange((id) => `${id} > :after AND ${id} < '${LONG_ROW_PREFIX}'`)),
      ...(await inRange((id) => `${id} > max(:after, ${end})`)),
    ];
  }
  const isOrdered = query.after !== undefined;
  const found = new Set<string>();
  for (const table of TABLES[database.cluster]) {
    if (!isOrdered && found.size > query.limit) break;
    const order = !isOrdered && table.prefersRowid === true ? "rowid" : table.id;
    for (const id of await scan(database, query, table, order)) found.add(id);
  }
  return [...found];
}

/** Like `findContaining`, but looks up only the given apps, and has no limit. */
export function findAmong(
  database: Database,
  query: CatalogQuery,
  apps: readonly string[],
): Promise<string[]> {
  return findInAll(
    database,
    { ...query, limit: apps.length, among: JSON.stringify(apps) },
    (one) => `${one.id} IN (SELECT value FROM json_each(:among)) AND ${containsText(one)}`,
  );
}

/** Returns whether `findContaining` can take longer than a few milliseconds. */
export async function isLarge({ query, cluster }: Database): Promise<boolean> {
  const tests = TABLES[cluster].map(
    ({ name }) => `EXISTS (SELECT 1 FROM ${name} LIMIT 1 OFFSET ${LARGE_ROWS})`,
  );
  return (await query({ sql: `SELECT 1 WHERE ${tests.join(" OR ")}`, params: [] })).length > 0;
}

export function patternOf(text: string): string {
  return `%${text.replaceAll(/[%_\\]/g, "\\$&")}%`;
}

/** Searches one range of the column `order` at a time, so that other queries can run in between. */
async function scan(
  database: Database,
  query: CatalogQuery,
  table: SearchedTable,
  order: string,
): Promise<Set<string>> {
  const source = order === "rowid" ? { ...table, name: `${table.name} NOT INDEXED` } : table;
  const sql = `SELECT ${order} FROM ${table.name} WHERE ${order} > ? ORDER BY 1 LIMIT 1 OFFSET ${STEP_ROWS - 1}`;
  const found = new Set<string>();
  let after: SqlValue = order === "rowid" ? 0n : (query.after ?? "");
  while (after !== null && found.size <= query.limit) {
    const last: SqlValue = (await database.query({ sql, params: [after] }))[0]?.[0] ?? null;
    const range = `${order} > :after ${last === null ? "" : `AND ${order} <= :last`}`;
    const clauses = `${range} AND ${containsText(table)} ORDER BY ${order}`;
    for (const id of await findIn(database, { ...query, after, last }, source, clauses))
      found.add(id);
    after = last;
  }
  return found;
}

async function findInAll(
  database: Database,
  query: Bindings,
  clausesOf: (table: SearchedTable) => string,
): Promise<string[]> {
  const found: string[] = [];
  for (const table of TABLES[database.cluster])
    found.push(...(await findIn(database, query, table, clausesOf(table))));
  return found;
}

/** `clauses` has a condition, and optionally an order. */
async function findIn(
  database: Database,
  query: Bindings,
  { name, id, condition = "true", hasHostnames = false }: SearchedTable,
  clauses: string,
): Promise<string[]> {
  const { app, after = "", last = null, among = null } = query;
  const text = (hasHostnames ? query.hostname : null) ?? query.text;
  const limit = BigInt(query.limit + 1);
  const values = { text, pattern: patternOf(text), app, after, last, among, limit };
  const sql =
    `SELECT DISTINCT ${id} FROM ${name} WHERE ${id} <> '' ${app === null ? "" : `AND ${id} = :app`}` +
    ` AND substr(${id}, 1, ${LONG_ROW_PREFIX.length}) <> '${LONG_ROW_PREFIX}'` +
    ` AND ${condition} AND ${clauses} LIMIT :limit`;
  const used = Object.entries(values).filter(([key]) => sql.includes(`:${key}`));
  const params = Object.fromEntries(used.map(([key, value]) => [`:${key}`, value]));
  return (await database.query({ sql, params })).map(([found]) => String(found));
}

function containsText({ columns }: SearchedTable): string {
  return `(${columns.map((column) => `${column} LIKE :pattern ESCAPE '\\'`).join(" OR ")})`;
}

const APPS = {
  name: reservedName("apps"),
  id: "id",
  columns: ["id", "name"],
  key: "id",
  text: ":text",
  prefersRowid: true,
};
const HOSTNAMES = {
  name: reservedName("hostnames"),
  id: "app_id",
  columns: ["hostname", "app_id"],
  key: "hostname",
  text: "lower(:text)",
  hasHostnames: true,
};
const BY_APP = { id: "app_id", columns: ["app_id"], key: "app_id", text: ":text" };
const TABLES: Readonly<Record<"regional" | "global", readonly SearchedTable[]>> = {
  regional: [
    APPS,
    { ...HOSTNAMES, prefersRowid: true },
    { ...BY_APP, name: reservedName("machines") },
  ],
  // The row of a deleted app remains for a while, without capacity.
  global: [APPS, HOSTNAMES, { ...BY_APP, name: REGION_APPS, condition: `room > ${ROOM.none}` }],
};
const LARGE_ROWS = 5_000;
/** One query searches this many rows and the rest of the last app's, which takes about 10 ms. */
const STEP_ROWS = 20_000;
