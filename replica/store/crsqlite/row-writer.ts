/**
 * Fast path that merges rows without a conflict by writing directly to the table and its clock table
 * (cr-sqlite's per-column write metadata).
 *
 * `crsql_changes` merges one column at a time. For each column it looks up the key, the causal
 * length (count of inserts and deletes) and the column's clock, and then updates the row. A change
 * cannot lose if its key is unseen, or if its column version is higher than the stored one. A row in
 * which every change wins like that is written here with three statements. The stored result is
 * byte-identical, which `../store-fuzz.e2e.test.ts` verifies. Ties, older changes, sentinels, deletes
 * and reinserts are left to cr-sqlite.
 *
 * Based on cr-sqlite 0.16.3: `changes_vtab_write.rs` (`merge_insert`) and `tableinfo.rs`.
 */
import type Database from "better-sqlite3";
import { areBytesEqual } from "#base/bytes/equal-bytes.ts";
import { unpackKey } from "../../core/wire/packed-key.ts";
import { EPOCH_SIZE } from "../../core/collection/causal-length.ts";
import { assert } from "#base/errors.ts";
import { SENTINEL, type ColumnChange, type SqlValue } from "../../types.ts";
import type { CrrTable, CrrTables } from "./crr-tables.ts";
import { columnNames } from "./crr-tables.ts";
import { hideFromPlanner, quoteName, quoteText } from "../sql/sql-text.ts";

/** The writer and version to record in a row's cr-sqlite metadata. */
export interface RowOrigin {
  /** Local `db_version` assigned to the version. */
  readonly local: number;
  /** Ordinal of the actor in `crsql_site_id`. */
  readonly ordinal: number;
}

/** Writes rows inside the caller's transaction. Call `write` for each row, then `finish`. */
export class RowWriter {
  readonly #tables = new Map<string, TableWriter>();
  readonly #setSyncBit: Database.Statement;
  /**
   * True if cr-sqlite's sync bit, which disables its triggers, is known to be set. cr-sqlite clears
   * it after each column that it merges.
   */
  #isSyncBitSet = false;
  /**
   * True if cr-sqlite's trigger-disabling sync bit was set in this transaction and may still be
   * set.
   */
  #mayBeSet = false;

  constructor(database: Database.Database, tables: CrrTables) {
    this.#setSyncBit = database.prepare("SELECT crsql_internal_sync_bit(?)");
    for (const table of tables.values()) {
      this.#tables.set(table.changeName, new TableWriter(database, table));
    }
  }

  /**
   * Writes the row made of the validated changes from `at` up to `end`, as returned by `rowEnd`.
   * Returns its cr-sqlite row number, or null without writing anything if cr-sqlite has to merge
   * the row.
   */
  write(
    changes: readonly ColumnChange[],
    row: { readonly at: number; readonly end: number },
    origin: RowOrigin,
  ): number | null {
    const first = changes[row.at];
    const table = first === undefined ? undefined : this.#tables.get(first.table);
    if (first === undefined || table === undefined) return null;
    const isInsert = first.cid === SENTINEL;
    const span = isInsert ? { at: row.at + 1, end: row.end } : row;
    const columns = span.at < span.end ? table.columnsOf(changes, span) : null;
    if (columns === null) return null;
    const unpacked = unpackKey(first.pk);
    assert(unpacked.ok, "the key must have been validated before the merge");
    const values = unpacked.value;
    // The column version suggests whether the key is known, which saves one of the two statements.
    const known =
      !isInsert && first.colVersion > 1 ? columns.findOlderRow(changes, row, values) : undefined;
    const key = known ?? table.addKey(values);
    if (key === null) return null;
    if (!this.#isSyncBitSet) {
      // Set cr-sqlite's sync bit so that the table's triggers do not record this as a local write.
      this.#setSyncBit.get(1n);
      this.#isSyncBitSet = true;
      this.#mayBeSet = true;
    }
    if (known === undefined && first.cl > 1) table.addSentinel(key, first, origin);
    columns.write(changes, {
      at: span.at,
      end: row.end,
      local: origin.local,
      ordinal: origin.ordinal,
      key,
      values,
    });
    return key;
  }

  /**
   * Records that cr-sqlite's sync bit, which disables its triggers, may have been cleared, by a
   * cr-sqlite merge or by a rollback.
   */
  noteCleared(): void {
    this.#isSyncBitSet = false;
  }

  /**
   * Clears cr-sqlite's sync bit, which would otherwise disable tracking of local writes. Call this
   * before COMMIT.
   */
  finish(): void {
    if (this.#mayBeSet) this.#setSyncBit.get(0n);
    this.#isSyncBitSet = false;
    this.#mayBeSet = false;
  }
}

/**
 * Returns the index just past the consecutive changes that share the key of `changes[at]`. Returns
 * `at` if the row cannot be written directly, because it is deleted or may have been reinserted. Only
 * a row that was inserted during tombstone collection may start with a row-level change (sentinel).
 */
export function rowEnd(changes: readonly ColumnChange[], at: number): number {
  const first = changes[at];
  if (first === undefined) return at;
  if (first.cl !== 1 && (first.cl < EPOCH_SIZE || first.cl % 2 === 0)) return at;
  let end = at;
  for (let change = changes[at]; change !== undefined; change = changes[++end]) {
    if (change.table !== first.table || !areBytesEqual(change.pk, first.pk)) break;
    if (change.cl !== first.cl || (change.cid === SENTINEL && (end > at || change.cl === 1)))
      return at;
  }
  return end;
}

class TableWriter {
  readonly #database: Database.Database;
  readonly #table: CrrTable;
  readonly #addKey: Database.Statement;
  readonly #addSentinel: Database.Statement;
  /**
   * Bounded cache of writers, keyed by column list. Null marks a column list that cannot be written
   * directly.
   */
  readonly #byNames = new Map<string, ColumnsWriter | null>();
  /** The most recently used writer. Rows in one transaction tend to have the same columns. */
  #last: ColumnsWriter | null = null;

  constructor(database: Database.Database, table: CrrTable) {
    this.#database = database;
    this.#table = table;
    const keys = quoteName(`${table.name}__crsql_pks`);
    this.#addSentinel = database.prepare(
      `INSERT INTO ${quoteName(`${table.name}__crsql_clock`)}` +
        ` (key, col_name, col_version, db_version, seq, site_id) VALUES (?, '${SENTINEL}', ?, ?, ?, ?)`,
    );
    this.#addKey = database
      .prepare(
        `INSERT OR IGNORE INTO ${keys} (${columnNames(table.keys)})` +
          ` VALUES (${marks(table.keys.length)})`,
      )
      .safeIntegers(false);
  }

  /**
   * Assigns a cr-sqlite row number (lookaside key) to a primary key. Returns null if it already has
   * one.
   */
  addKey(values: readonly SqlValue[]): number | null {
    const { changes, lastInsertRowid } = this.#addKey.run(...values);
    return changes === 0 ? null : Number(lastInsertRowid);
  }

  /** Writes the sentinel of a new row. It has a negative `seq` if the row's insert has not arrived. */
  addSentinel(key: number, { cid, cl, seq }: ColumnChange, { local, ordinal }: RowOrigin): void {
    this.#addSentinel.run(key, cl, local, cid === SENTINEL ? seq : -1, ordinal);
  }

  /**
   * Returns the writer for this row's column list, or null if the row cannot be written directly.
   */
  columnsOf(
    changes: readonly ColumnChange[],
    row: { readonly at: number; readonly end: number },
  ): ColumnsWriter | null {
    if (this.#last?.isFor(changes, row) === true) return this.#last;
    const names = changes.slice(row.at, row.end).map(({ cid }) => cid);
    const text = names.join("\0");
    let writer = this.#byNames.get(text);
    if (writer === undefined) {
      if (this.#byNames.size >= COLUMN_SETS_MAX) return null;
      const isSet = new Set(names).size === names.length && names.length <= COLUMNS_MAX;
      writer = isSet ? new ColumnsWriter(this.#database, this.#table, names) : null;
      this.#byNames.set(text, writer);
    }
    this.#last = writer;
    return writer;
  }
}

/** Prepared statements for one table and one list of its columns. */
class ColumnsWriter {
  readonly #names: readonly string[];
  readonly #insertRow: Database.Statement;
  readonly #insertClocks: Database.Statement;
  readonly #findOlderRow: Database.Statement<unknown[], number>;

  constructor(database: Database.Database, table: CrrTable, names: readonly string[]) {
    this.#names = names;
    const columns = names.map(quoteName);
    const clock = quoteName(`${table.name}__crsql_clock`);
    const isKey = table.keys.map(({ name }) => `p.${quoteName(name)} = ${hideFromPlanner("?")}`);
    const isConflict = names.map((name) => `WHEN ${quoteText(name)} THEN col_version >= ?`);
    this.#findOlderRow = database
      .prepare<unknown[], number>(
        `SELECT p.__crsql_key FROM ${quoteName(`${table.name}__crsql_pks`)} p` +
          ` WHERE ${isKey.join(" AND ")} AND coalesce((SELECT col_version FROM ${clock}` +
          ` WHERE key = p.__crsql_key AND col_name = '${SENTINEL}'), 1) = ?` +
          ` AND NOT EXISTS (SELECT 1 FROM ${clock}` +
          ` WHERE key = p.__crsql_key AND CASE col_name ${isConflict.join(" ")} END)`,
      )
      .pluck()
      .safeIntegers(false);
    // Even a row with an unseen key may exist, from before the table was replicated.
    this.#insertRow = database.prepare(
      `INSERT INTO ${quoteName(table.name)} (${columnNames(table.keys)}, ${columns.join(", ")})` +
        ` VALUES (${marks(table.keys.length + names.length)}) ON CONFLICT DO UPDATE SET ` +
        columns.map((column) => `${column} = excluded.${column}`).join(", "),
    );
    // OR FAIL avoids the statement journal that a multi-row insert otherwise needs. On an error,
    // the caller rolls back the whole transaction anyway.
    this.#insertClocks = database.prepare(
      `INSERT OR FAIL INTO ${clock}` +
        " (key, col_name, col_version, db_version, seq, site_id) VALUES " +
        names.map((name) => `(?, ${quoteText(name)}, ?, ?, ?, ?)`).join(", ") +
        " ON CONFLICT DO UPDATE SET col_version = excluded.col_version," +
        " db_version = excluded.db_version, seq = excluded.seq, site_id = excluded.site_id",
    );
  }

  /**
   * Returns cr-sqlite's row number for a known key, if the row has the same causal length and all of the
   * changes have higher column versions than it has.
   */
  findOlderRow(
    changes: readonly ColumnChange[],
    row: { at: number; end: number },
    key: readonly SqlValue[],
  ): number | undefined {
    const versions = changes.slice(row.at, row.end).map(({ colVersion }) => colVersion);
    return this.#findOlderRow.get(...key, changes[row.at]?.cl, ...versions);
  }

  isFor(changes: readonly ColumnChange[], row: { at: number; end: number }): boolean {
    if (row.end - row.at !== this.#names.length) return false;
    return this.#names.every((name, index) => changes[row.at + index]?.cid === name);
  }

  write(
    changes: readonly ColumnChange[],
    row: RowOrigin & { at: number; end: number; key: number; values: readonly SqlValue[] },
  ): void {
    const { key, local, ordinal } = row;
    const values = [...row.values];
    // Plain numbers bind faster than bigints, and the STRICT clock table converts them to integers.
    const clocks: number[] = [];
    for (let at = row.at; at < row.end; at += 1) {
      const change = changes[at];
      if (change === undefined) break;
      values.push(change.val);
      clocks.push(key, change.colVersion, local, change.seq, ordinal);
    }
    this.#insertRow.run(...values);
    this.#insertClocks.run(...clocks);
  }
}

function marks(count: number): string {
  return Array.from({ length: count }, () => "?").join(", ");
}

/**
 * Maximum number of cached column lists per table. Complete rows share one list, and the others
 * come from partly overwritten rows.
 */
const COLUMN_SETS_MAX = 64;
/**
 * Maximum number of columns in a directly written row, which stays well within SQLite's limit of
 * 32,766 parameters per statement.
 */
const COLUMNS_MAX = 1_000;
