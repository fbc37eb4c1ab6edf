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
  /** Selects the rows that show that an app exists. */
  readonly condition?: string;
}

/** Returns the apps whose ID or hostname is the text. */
export function findExact(database: Database, query: SearchQuery): Promise<string[]> {
  return findInAll(database, query, ({ key, text }) => `${key} = ${text}`);
}

/** Returns apps whose ID or hostname starts with the text. It reads only their index entries. */
export function findByPrefix(database: Database, query: SearchQuery): Promise<string[]> {
  return findInAll(
    database,
    query,
    ({ key, text }) => `${key} >= ${text} AND ${key} < ${text} || char(0x10ffff) ORDER BY ${key}`,
  );
}

/** Returns apps whose ID, name or hostname contains the text. It scans until it has more than a page. */
export async function findContaining(database: Database, query: SearchQuery): Promise<string[]> {
  if (query.app !== null)
    return await findInAll(database, query, (one) => `${one.id} > :after AND ${containsText(one)}`);
  // Every row contains the empty text, so the limit alone bounds the work.
  if (query.text === "")
    return await findInAll(database, query, ({ id }) => `${id} > :after ORDER BY ${id}`);
  const isOrdered = query.after !== undefined;
  const found = new Set<string>();
  for (const table of TABLES[database.cluster]) {
    if (!isOrdered && found.size > query.limit) break;
    const order = !isOrdered && table.prefersRowid === true ? "rowid" : table.id;
    for (const id of await scan(database, query, table, order)) found.add(id);
  }
  return [...found];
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
  query: SearchQuery,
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
  query: SearchQuery,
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
  query: Omit<SearchQuery, "after"> & { after?: SqlValue | undefined; last?: SqlValue },
  { name, id, condition = "true" }: SearchedTable,
  clauses: string,
): Promise<string[]> {
  const { text, limit, app, after = "", last = null } = query;
  const values = { text, pattern: patternOf(text), app, after, last, limit: BigInt(limit + 1) };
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
