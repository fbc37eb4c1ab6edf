/** Finds the IDs of apps in one database. An app exists if it has a row, a hostname or a machine. */
import { LONG_ROW_PREFIX } from "#base/settings/long-settings.ts";
import { reservedName } from "../../../../replica/store/schema/own-tables.ts";
import type { SqlValue, Statement } from "../../../../replica/types.ts";
import type { SearchQuery } from "../../../table-builder/views/dashboard-backend.ts";

export type Query = (statement: Statement) => Promise<readonly (readonly SqlValue[])[]>;

/** Returns the apps whose ID or hostname is the text. */
export function findExact(database: Query, query: SearchQuery): Promise<string[]> {
  return findInAll(database, query, ({ key, text }) => `${key} = ${text}`);
}

/** Returns apps whose ID or hostname starts with the text. It reads only their index entries. */
export function findByPrefix(database: Query, query: SearchQuery): Promise<string[]> {
  return findInAll(
    database,
    query,
    ({ key, text }) => `${key} >= ${text} AND ${key} < ${text} || char(0x10ffff) ORDER BY ${key}`,
  );
}

/** Returns apps whose ID, name or hostname contains the text. It scans until it has more than a page. */
export async function findContaining(database: Query, query: SearchQuery): Promise<string[]> {
  if (query.text === "" || query.after !== undefined) {
    return await findInAll(
      database,
      query,
      (table) => `${table.id} > :after AND (${containsText(table)}) ORDER BY ${table.id}`,
    );
  }
  const found = new Set<string>();
  for (const table of SEARCHED) {
    if (found.size > query.limit) break;
    // Reading the rows in stored order is much faster than reaching each through an index.
    const isScan = query.app === null && table.columns.length > 1;
    const source = isScan ? { ...table, name: `${table.name} NOT INDEXED` } : table;
    for (const id of await findIn(database, query, source, `(${containsText(table)})`))
      found.add(id);
  }
  return [...found];
}

/** Returns whether `findContaining` can take longer than a few milliseconds. */
export async function isLarge(database: Query): Promise<boolean> {
  const tests = SEARCHED.map(
    ({ name }) => `EXISTS (SELECT 1 FROM ${name} LIMIT 1 OFFSET ${LARGE_ROWS})`,
  );
  return (await database({ sql: `SELECT 1 WHERE ${tests.join(" OR ")}`, params: [] })).length > 0;
}

export function patternOf(text: string): string {
  return `%${text.replaceAll(/[%_\\]/g, "\\$&")}%`;
}

async function findInAll(
  database: Query,
  query: SearchQuery,
  clausesOf: (table: SearchedTable) => string,
): Promise<string[]> {
  const found: string[] = [];
  for (const table of SEARCHED)
    found.push(...(await findIn(database, query, table, clausesOf(table))));
  return found;
}

/** `clauses` has a condition, and optionally an order. */
async function findIn(
  database: Query,
  { text, limit, app, after = "" }: SearchQuery,
  { name, id }: SearchedTable,
  clauses: string,
): Promise<string[]> {
  const values = { text, pattern: patternOf(text), app, after, limit: BigInt(limit + 1) };
  const sql =
    `SELECT DISTINCT ${id} FROM ${name} WHERE ${id} <> '' ${app === null ? "" : `AND ${id} = :app`}` +
    ` AND substr(${id}, 1, ${LONG_ROW_PREFIX.length}) <> '${LONG_ROW_PREFIX}' AND ${clauses} LIMIT :limit`;
  const used = Object.entries(values).filter(([key]) => sql.includes(`:${key}`));
  const params = Object.fromEntries(used.map(([key, value]) => [`:${key}`, value]));
  return (await database({ sql, params })).map(([found]) => String(found));
}

function containsText({ columns }: SearchedTable): string {
  return columns.map((column) => `${column} LIKE :pattern ESCAPE '\\'`).join(" OR ");
}

/** `key` is an indexed column, and `text` is the search text as that column stores it. */
const SEARCHED = [
  { name: "apps", id: "id", columns: ["id", "name"], key: "id", text: ":text" },
  {
    name: "hostnames",
    id: "app_id",
    columns: ["hostname", "app_id"],
    key: "hostname",
    text: "lower(:text)",
  },
  { name: "machines", id: "app_id", columns: ["app_id"], key: "app_id", text: ":text" },
].map((one) => ({ ...one, name: reservedName(one.name) }));
type SearchedTable = (typeof SEARCHED)[number];
const LARGE_ROWS = 5_000;
