/**
 * Naming rules for Patina's built-in tables and for user tables that have the same names.
 *
 * Taking `machines` as an example:
 * - The built-in table is called `machines` or `patina_machines` in SQL. If a user table `machines`
 *   exists, only `patina_machines` refers to the built-in table.
 * - In changes (on the wire and in the change stream) the built-in table is always called
 *   `machines`.
 * - A user table `machines` is called `machines` in SQL and `user.machines` in changes.
 *
 * The name in a change therefore identifies the table regardless of the receiver's schema. A
 * receiver without the user table defers those changes, as it does for any unknown table. A
 * built-in table is renamed in the database file only when a user table takes its name
 * (`../crsqlite/move-table.ts`).
 */
import type Database from "better-sqlite3";
import { tokenize } from "../sql/sql-text.ts";

/** Names of the built-in tables. User tables are allowed to use these names too. */
export const OWN_TABLES: ReadonlySet<string> = new Set([
  "apps",
  "checks",
  "edge_stalls",
  "hostnames",
  "machines",
  "nodes",
  "services",
]);

/** Prefix added to the name of a moved built-in table and to the names of its indexes. */
export const RESERVED_PREFIX = "patina_";

/** Returns the reserved name of a built-in table, such as `patina_machines`. */
export function reservedName(ownTable: string): string {
  return `${RESERVED_PREFIX}${ownTable}`;
}

/** Returns whether a table in changes is one of Patina's own. */
export function isBuiltIn(table: string): boolean {
  return OWN_TABLES.has(table) || table.startsWith(RESERVED_PREFIX);
}

/** Returns true if the name is reserved, so that a user table cannot have it. */
export function isReservedName(name: string): boolean {
  const lower = name.toLowerCase();
  const prefix = [RESERVED_PREFIX, USER_PREFIX].find((one) => lower.startsWith(one));
  return prefix !== undefined && OWN_TABLES.has(lower.slice(prefix.length));
}

/**
 * Returns the unprefixed names of the built-in tables that use their reserved names in this
 * database.
 */
export function movedTables(database: Database.Database): ReadonlySet<string> {
  const names = database
    .prepare<[], string>(
      `SELECT name FROM sqlite_master WHERE type = 'table' AND name GLOB '${RESERVED_PREFIX}*'`,
    )
    .pluck()
    .all();
  const own = names.map((name) => name.slice(RESERVED_PREFIX.length));
  return new Set(own.filter((name) => OWN_TABLES.has(name)));
}

/**
 * Maps a table's name in the database file to its name in replicated changes. `moved` lists the
 * built-in tables that use reserved names.
 */
export function nameInChanges(table: string, moved: ReadonlySet<string>): string {
  if (moved.has(table.toLowerCase())) return `${USER_PREFIX}${table}`;
  const own = table.startsWith(RESERVED_PREFIX) ? table.slice(RESERVED_PREFIX.length) : table;
  return moved.has(own) ? own : table;
}

/**
 * Maps a table's name in replicated changes to its name in the database file. This is the inverse
 * of `nameInChanges`.
 */
export function nameInFile(table: string, moved: ReadonlySet<string>): string {
  if (moved.has(table)) return reservedName(table);
  const users = table.startsWith(USER_PREFIX) ? table.slice(USER_PREFIX.length) : table;
  return moved.has(users.toLowerCase()) ? users : table;
}

/**
 * Rewrites reserved table names in a SQL statement to the plain names for built-in tables that have
 * not been moved.
 */
export function withNamesInFile(database: Database.Database, sql: string): string {
  if (!MAY_NAME_OURS.test(sql)) return sql;
  const moved = movedTables(database);
  let text = "";
  let end = 0;
  for (const { kind, text: name, offset } of tokenize(sql)) {
    const own = name.slice(RESERVED_PREFIX.length).toLowerCase();
    const isOurs = name.toLowerCase() === reservedName(own) && OWN_TABLES.has(own);
    const isName = kind === "word" || kind === "identifier";
    if (!isOurs || !isName || moved.has(own)) continue;
    text += sql.slice(end, offset) + own;
    end = offset + name.length + (kind === "identifier" ? QUOTES : 0);
  }
  return text + sql.slice(end);
}

/**
 * Prefix of a colliding user table's name in replicated changes. The dot keeps it distinct from
 * every unquoted SQL name.
 */
const USER_PREFIX = "user.";
const MAY_NAME_OURS = new RegExp(RESERVED_PREFIX, "i");
const QUOTES = 2;
