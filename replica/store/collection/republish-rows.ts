/**
 * Inserts saved rows again, as an ordinary local write.
 *
 * The rows may be old, so each is skipped if it would change an object that exists again, make a
 * protected app public, or be ignored under the owner rule.
 */
import type Database from "better-sqlite3";
import { ACCESS_PREFIX } from "#model/rows/access-versions.ts";
import { parseAppRowId } from "#model/rows/app-rows.ts";
import { isRuleRow } from "#model/rows/route-guards.ts";
import { MACHINE_PARTS } from "../../core/change-stream/owner-rule.ts";
import type { SqlValue } from "../../types.ts";
import { columnNames, type CrrTable } from "../crsqlite/crr-tables.ts";
import { sqliteCode } from "../errors.ts";
import { quoteName } from "../sql/sql-text.ts";
import type { Parts } from "../store-parts.ts";
import { savedValueText, toSqlValue, type SavedRow, type SkippedRow } from "./removed-row.ts";
import type { RemovedRows } from "./removed-rows.ts";

interface RepublishContext {
  readonly database: Database.Database;
  readonly removed: RemovedRows;
  readonly parts: Pick<Parts, "tables" | "objects" | "ownerTriggers">;
  readonly writer: { readonly nodeId: string; readonly nowMs: number };
}

/**
 * Inserts the saved rows with these IDs and deletes their copies. Returns the rows that were skipped,
 * which stay saved. Must run inside a local transaction.
 */
export function republishRows(context: RepublishContext, ids: readonly number[]): SkippedRow[] {
  const { removed, parts } = context;
  const skipped: SkippedRow[] = [];
  const rows = [...new Set(ids)].flatMap((id) => {
    const row = removed.get(id);
    if (row === undefined) skipped.push({ id, reason: "it is no longer saved" });
    return row ?? [];
  });
  const work = (): void => {
    for (const row of rows.toSorted((one, other) => rankOf(one) - rankOf(other))) {
      const reason = obstacleOf(context, row) ?? (isGuard(row) ? null : insert(context, row));
      if (reason === null) removed.delete([row.id]);
      else skipped.push({ id: row.id, reason });
    }
  };
  if (parts.ownerTriggers === null) work();
  else parts.ownerTriggers.enforce(work);
  return skipped;
}

/** Apps precede their routes, and objects their parts. */
function rankOf(row: SavedRow): number {
  if (parentTablesOf(row).length > 0) return 2;
  return row.table === "apps" ? 0 : 1;
}

/** Returns the tables that may hold the object of which the row is a part. */
function parentTablesOf(row: SavedRow): string[] {
  if (MACHINE_PARTS.includes(row.table)) return ["machines"];
  if (row.table === "patina_certificates" && row.key[1] === "tls") return ["hostnames"];
  if (row.table !== "apps") return [];
  const parsed = parseAppRowId(idOf(row));
  switch (parsed.kind) {
    case "app":
    case "suspension":
      return [];
    case "guard":
      return [
        parsed.guard.kind === "deleted" || isRuleRow(parsed.guard) ? "apps" : parsed.guard.kind,
      ];
    case "longSettings":
    case "blockList":
    case "grant":
    case "approval":
    case "deletion":
    case "set":
    case "site":
    case "other":
      return ["apps"];
  }
}

/** Returns the reason why a row must not be inserted, or null. */
function obstacleOf(context: RepublishContext, row: SavedRow): string | null {
  const { removed, parts } = context;
  const table = parts.tables.get(row.table);
  if (table?.keys.length !== row.key.length) return "this host's schema does not have its table";
  const unknown = Object.keys(row.values).find((name) => !table.valueByName.has(name));
  if (unknown !== undefined) return `this host's schema does not have the column ${unknown}`;
  if (!isGuard(row) && exists(context, table, row.key.map(toSqlValue))) return "it exists again";
  if (row.isPartial) return "the host had only some of its columns";
  const { subject } = row;
  for (const parent of parentTablesOf(row)) {
    if (removed.of(subject, parent).some((one) => idOf(one) === subject)) {
      return `it belongs to ${parent} ${subject}, whose saved row was not published`;
    }
  }
  const isAbsent = (name: string, id: string): boolean => {
    const other = parts.tables.get(name);
    return other !== undefined && !exists(context, other, [id]);
  };
  if (MACHINE_PARTS.includes(row.table) && isAbsent("machines", subject)) {
    return "its machine does not exist";
  }
  const appId = appIdOf(row);
  if (appId === null || !isAbsent("apps", appId)) return null;
  // A route whose app has no row is public.
  const hadApp = [appId, subject].some((one) =>
    removed.of(one, "apps").some((saved) => one === appId || isGuard(saved)),
  );
  return hadApp ? `its app ${appId} was removed and may have access rules; publish it first` : null;
}

/** Inserts a row with its guards. Returns the violated constraint, or null. */
function insert(context: RepublishContext, row: SavedRow): string | null {
  const { database, parts, writer } = context;
  const table = parts.tables.get(row.table) as CrrTable;
  const names = [columnNames(table.keys), ...Object.keys(row.values).map(quoteName)];
  const values = [...row.key, ...Object.values(row.values)].map(toSqlValue);
  const sql =
    `INSERT OR ABORT INTO ${quoteName(table.name)} (${names.join(", ")})` +
    ` VALUES (${values.map(() => "?").join(", ")})`;
  try {
    database.prepare(sql).run(...values);
  } catch (thrown) {
    // SQLite has rolled back only this statement. The owner rule's triggers fail in the same way.
    if (!sqliteCode(thrown).startsWith("SQLITE_CONSTRAINT")) throw thrown;
    return (thrown as Error).message;
  }
  const id = idOf(row);
  const appId = appIdOf(row);
  const { guards } = parts.objects;
  if (appId !== null) {
    const kind = row.table as "hostnames" | "machines";
    guards.routeWritten({ kind, id, appId }, writer, { isNew: false });
  } else if (row.table === "apps" && id === row.subject && guards.wasDeleted(id)) {
    guards.appReinserted(id, writer);
  }
  return null;
}

function exists(context: RepublishContext, table: CrrTable, key: readonly SqlValue[]): boolean {
  const match = table.keys.map(({ name }) => `${quoteName(name)} = ?`).join(" AND ");
  const sql = `SELECT 1 FROM ${quoteName(table.name)} WHERE ${match}`;
  return context.database.prepare(sql).get(...key) !== undefined;
}

/** Returns the app of a hostname or machine, and null for any other row. */
function appIdOf({ table, values }: SavedRow): string | null {
  const isRoute = table === "hostnames" || table === "machines";
  return isRoute && typeof values["app_id"] === "string" ? values["app_id"] : null;
}

/** `insert` derives guards from the app's current rules, and an old version would compete with those. */
function isGuard(row: SavedRow): boolean {
  return (
    row.table === "apps" &&
    (idOf(row).startsWith(ACCESS_PREFIX) || parseAppRowId(idOf(row)).kind === "guard")
  );
}

function idOf({ key }: SavedRow): string {
  return savedValueText(key[0] ?? null);
}
