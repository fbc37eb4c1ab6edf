/**
 * Saves the rows that repairs and audits remove, in a local table of bounded size.
 *
 * A row's ID is the previous ID plus its size in bytes. The size limit is thus a range of IDs, and
 * needs no counter that a rollback would have to restore.
 */
import type Database from "better-sqlite3";
import { parseAppRowId } from "#model/rows/app-rows.ts";
import { isRuleRow } from "#model/rows/route-guards.ts";
import { savedValueText } from "./removed-row.ts";
import type { RemovedRow, RemovedSummary, SavedRow } from "./removed-row.ts";

export class RemovedRows {
  readonly #sql: ReturnType<typeof prepareStatements>;
  readonly #bytesMax: number;
  /** Null after a write. The totals are read every second, and counting scans the table. */
  #totals: { readonly rows: number; readonly lastAtMs: number; readonly end: number } | null = null;

  constructor(database: Database.Database, bytesMax = BYTES_MAX) {
    database.exec(TABLE);
    this.#sql = prepareStatements(database);
    this.#bytesMax = bytesMax;
  }

  /**
   * Replaces any earlier copy of the row, and discards the oldest rows beyond the size limit. An imported
   * row was removed on another host, so it is not reported as a removal.
   */
  save(row: RemovedRow, { isImported = false } = {}): void {
    const { table, key, values, cause, removedAtMs, isPartial } = row;
    const record = { values, cause, isPartial, ...(isImported && { isImported }) };
    const subject = subjectOf(table, savedValueText(key[0] ?? null));
    const [keyJson, json] = [JSON.stringify(key), JSON.stringify(record)];
    // The unique index repeats the first three columns.
    const bytes = 2 * Buffer.byteLength(subject + table + keyJson) + Buffer.byteLength(json);
    const id = (this.#sql.end.get() ?? 0) + bytes + ROW_OVERHEAD_BYTES;
    this.#totals = null;
    this.#sql.insert.run(id, subject, table, keyJson, removedAtMs, json);
    this.#sql.discard.run(id - this.#bytesMax);
  }

  /** Returns the rows that follow the ID `after`, oldest first, or none at the end. */
  page(after: number): SavedRow[] {
    return this.#sql.between.all(after, (this.#sql.next.get(after) ?? 0) + PAGE_BYTES).map(toRow);
  }

  get(id: number): SavedRow | undefined {
    return this.#sql.between.all(id - 1, id).map(toRow)[0];
  }

  /** Returns the saved rows of one app, hostname or machine in a table. */
  of(subject: string, table: string): SavedRow[] {
    return this.#sql.of.all(subject, table).map(toRow);
  }

  delete(ids: readonly number[]): void {
    this.#totals = null;
    this.#sql.delete.run(JSON.stringify(ids));
  }

  /** Must not be called inside a transaction, because the totals are cached. */
  summary(nowMs: number): RemovedSummary {
    this.#totals ??= this.#sql.totals.get() ?? { rows: 0, lastAtMs: 0, end: 0 };
    const { rows, lastAtMs, end } = this.#totals;
    const isRecent = rows > 0 && Math.abs(nowMs - lastAtMs) < RECENT_MS;
    return { rows, lastAtMs, isRecent, isTruncated: end > this.#bytesMax };
  }
}

/** Guards belong to their route or app, and long settings to their app. */
function subjectOf(table: string, id: string): string {
  if (table !== "apps") return id;
  const row = parseAppRowId(id);
  switch (row.kind) {
    case "app":
    case "longSettings":
      return row.appId;
    case "guard":
      return row.guard.id === "" || isRuleRow(row.guard) ? row.guard.appId : row.guard.id;
    case "suspension":
      return row.guard.appId;
    case "blockList":
      return "@block";
    case "approval":
    case "grant":
      return "@grant";
    case "deletion":
    case "set":
    case "site":
    case "other":
      return "@other";
  }
}

type Columns = [id: number, subject: string, table: string, key: string, ms: number, json: string];

function toRow([id, subject, table, key, removedAtMs, json]: Columns): SavedRow {
  const { values, cause, isPartial } = JSON.parse(json) as Pick<
    RemovedRow,
    "values" | "cause" | "isPartial"
  >;
  return {
    id,
    subject,
    table,
    key: JSON.parse(key) as RemovedRow["key"],
    removedAtMs,
    values,
    cause,
    isPartial,
  };
}

function prepareStatements(database: Database.Database) {
  const prepare = <Row>(sql: string) => database.prepare<unknown[], Row>(sql).safeIntegers(false);
  const from = "FROM __patina_removed_rows";
  return {
    end: prepare<number | null>(`SELECT max(id) ${from}`).pluck(),
    next: prepare<number | null>(`SELECT min(id) ${from} WHERE id > ?`).pluck(),
    insert: prepare("REPLACE INTO __patina_removed_rows VALUES (?, ?, ?, ?, ?, ?)"),
    discard: prepare(`DELETE ${from} WHERE id <= ?`),
    delete: prepare(`DELETE ${from} WHERE id IN (SELECT value FROM json_each(?))`),
    between: prepare<Columns>(`SELECT * ${from} WHERE id > ? AND id <= ? ORDER BY id`).raw(),
    of: prepare<Columns>(`SELECT * ${from} WHERE subject = ? AND "table" = ?`).raw(),
    totals: prepare<{ rows: number; lastAtMs: number; end: number }>(
      // The last row has the highest ID, but not the highest time if the clock was set back.
      `SELECT count(*) AS rows, coalesce((SELECT removed_at ${from}` +
        " WHERE record ->> 'isImported' IS NULL ORDER BY id DESC LIMIT 1), 0) AS lastAtMs," +
        ` coalesce(max(id), 0) AS end ${from}`,
    ),
  };
}

const TABLE = `
CREATE TABLE IF NOT EXISTS __patina_removed_rows (
  id INTEGER PRIMARY KEY,
  subject TEXT NOT NULL,
  "table" TEXT NOT NULL,
  key TEXT NOT NULL,
  removed_at INTEGER NOT NULL,
  record TEXT NOT NULL,
  UNIQUE (subject, "table", key)
)`;
/** Maximum size of the saved rows, which is enough for about 100,000 rows of routes. */
const BYTES_MAX = 32 * 1024 * 1024;
/** Approximate size of a row's ID, time and SQLite headers. */
const ROW_OVERHEAD_BYTES = 32;
const PAGE_BYTES = 256 * 1024;
/** Time for which a removal is reported as a problem. `PatinaRowsRemoved` uses the same. */
const RECENT_MS = 86_400_000;
