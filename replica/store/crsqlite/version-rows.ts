/**
 * Reads a stored version (one replica's transaction) back from the database as a list of column
 * changes.
 *
 * One prepared UNION ALL over cr-sqlite's clock tables finds the columns written at a local
 * `db_version`. Each affected row is then read once for its key, causal length and values. This is
 * faster than the `crsql_changes` virtual table, which prepares its union over all tables on every
 * query. Rows from a bulk insert have consecutive lookaside keys (cr-sqlite's row numbers) and are
 * read with a single range query.
 */
import type Database from "better-sqlite3";
import { assert } from "#base/errors.ts";
import { SENTINEL, type ColumnChange, type SqlValue } from "../../types.ts";
import type { CrrTable, CrrTables } from "./crr-tables.ts";
import { columnList, keyJoin } from "./crr-tables.ts";
import { quoteName, hideFromPlanner } from "../sql/sql-text.ts";

/** The changes of a version (transaction) that have not been overwritten since. */
export interface VersionRows {
  /**
   * Sorted by ascending `seq`. Consecutive columns of the same row share one primary key object.
   */
  readonly changes: readonly ColumnChange[];
  /**
   * Highest `seq` (position within the transaction) among the remaining changes, or 0 if none
   * remain.
   */
  readonly lastSeq: number;
}

/**
 * A run of consecutive inserts into one table, all with primary keys that the table has never
 * contained.
 */
export interface InsertedRows {
  readonly table: CrrTable;
  readonly rows: number;
  /** The causal length of the rows. They have a sentinel if it is above 1. */
  readonly cl: number;
}

/**
 * Reads stored transactions ("versions") by local `db_version`. Must be recreated after a schema
 * change.
 */
export class VersionRowReader {
  readonly #clocks: Database.Statement<[VersionAddress], string> | null;
  readonly #tables: readonly StoredTable[];

  constructor(database: Database.Database, tables: CrrTables) {
    this.#tables = [...tables.values()].map((table) => new StoredTable(database, table));
    const parts = [...tables.values()].map(clockSql);
    // Fetch all clock rows as one JSON string. The driver takes twice as long to return a row as
    // SQLite and `JSON.parse` take to build and parse an array.
    const sql = `SELECT '[' || group_concat(clock) || ']' FROM (${parts.join(" UNION ALL ")})`;
    this.#clocks =
      parts.length === 0 ? null : database.prepare<[VersionAddress], string>(sql).pluck();
  }

  /**
   * Returns the remaining changes of the version stored at local `db_version` `local` for the site
   * `ordinal`.
   *
   * Two kinds of clock row are omitted. A column version of 0 means that the row was deleted and
   * reinserted, so the value predates the row. A sentinel (row-level change) that shares its `seq`
   * with a column, or has a negative one, was generated while merging a column and did not come from
   * the origin.
   */
  read(local: number, ordinal: bigint): VersionRows {
    const text = this.#clocks?.get({ local: BigInt(local), site: ordinal }) ?? "[]";
    const clocks = (JSON.parse(text) as ClockRow[]).map(([tbl, key, cid, colVersion, seq]) => {
      return { tbl, key, cid, colVersion, seq };
    });
    clocks.sort((left, right) => left.seq - right.seq);
    const columnSeqs = new Set<number>();
    if (clocks.some(({ cid }) => cid === SENTINEL)) {
      for (const { cid, seq } of clocks) if (cid !== SENTINEL) columnSeqs.add(seq);
    }
    const spans = this.#readSpans(clocks);
    const changes: ColumnChange[] = [];
    let row: StoredRow | null = null;
    for (const clock of clocks) {
      const isSentinel = clock.cid === SENTINEL;
      if (isSentinel && columnSeqs.has(clock.seq)) continue;
      const table = this.#tables[clock.tbl];
      if (table === undefined) continue;
      if (row === null || row.key !== clock.key || row.table !== table)
        row = spans.get(table)?.get(clock.key) ?? table.read(clock.key);
      const val = isSentinel ? null : row.values[table.indexByName.get(clock.cid) ?? -1];
      if (val === undefined) continue;
      const { pk, cl } = row;
      const { cid, colVersion, seq } = clock;
      changes.push({ table: table.table.changeName, pk, cid, val, colVersion, seq, cl });
    }
    return { changes, lastSeq: changes.at(-1)?.seq ?? 0 };
  }

  /**
   * Faster variant of `read` for an open transaction that did nothing but insert these rows. It
   * relies on the rows having the highest cr-sqlite row numbers of their tables, consecutive `seq`
   * numbers and column version 1.
   */
  readInserted(inserted: readonly InsertedRows[]): VersionRows {
    const counts = new Map<CrrTable, number>();
    for (const { table, rows } of inserted) counts.set(table, (counts.get(table) ?? 0) + rows);
    const unread = new Map<CrrTable, RawRow[]>();
    for (const stored of this.#tables) {
      const count = counts.get(stored.table) ?? 0;
      if (count > 0) unread.set(stored.table, stored.readLast(count));
    }
    const changes: ColumnChange[] = [];
    for (const { table, rows, cl } of inserted) {
      for (let left = rows; left > 0; left -= 1) {
        const row = unread.get(table)?.pop();
        assert(row !== undefined, "every inserted row must have a lookaside key");
        addNewRow(changes, { table, cl }, row);
      }
    }
    return { changes, lastSeq: Math.max(changes.length - 1, 0) };
  }

  /**
   * Prefetches rows with one range query for each table whose requested keys are dense. Returns
   * them by table and cr-sqlite row number.
   */
  #readSpans(clocks: readonly Clock[]): ReadonlyMap<StoredTable, ReadonlyMap<number, StoredRow>> {
    const spans = new Map<number, { first: number; last: number; rows: number }>();
    let previous: Clock | null = null;
    for (const clock of clocks) {
      const isSameRow = previous?.key === clock.key && previous.tbl === clock.tbl;
      previous = clock;
      if (isSameRow) continue;
      const span = spans.get(clock.tbl);
      if (span === undefined) {
        spans.set(clock.tbl, { first: clock.key, last: clock.key, rows: 1 });
        continue;
      }
      span.first = Math.min(span.first, clock.key);
      span.last = Math.max(span.last, clock.key);
      span.rows += 1;
    }
    const rowsByTable = new Map<StoredTable, ReadonlyMap<number, StoredRow>>();
    for (const [index, { first, last, rows }] of spans) {
      const table = this.#tables[index];
      const isDense = rows >= SPAN_ROWS_MIN && last - first < SPAN_KEYS_PER_ROW_MAX * rows;
      if (table !== undefined && isDense) rowsByTable.set(table, table.readSpan(first, last));
    }
    return rowsByTable;
  }
}

/** A stored row. `values` is empty if the row has been deleted. */
interface StoredRow {
  readonly table: StoredTable;
  readonly key: number;
  readonly pk: Uint8Array;
  readonly cl: number;
  readonly values: readonly SqlValue[];
}

/** Reads the rows of one table by cr-sqlite's integer lookaside key (`__crsql_key`). */
class StoredTable {
  readonly table: CrrTable;
  /** Maps a column name to its index in `StoredRow.values`. */
  readonly indexByName: ReadonlyMap<string, number>;
  readonly #statement: Database.Statement<[bigint], RawRow>;
  readonly #span: Database.Statement<[bigint, bigint], RawRow>;
  readonly #last: Database.Statement<[bigint], RawRow>;

  constructor(database: Database.Database, table: CrrTable) {
    this.table = table;
    this.indexByName = new Map(table.values.map((column, index) => [column.name, index]));
    const one = `= ${hideFromPlanner("?")}`;
    const span = `BETWEEN ${hideFromPlanner("?")} AND ${hideFromPlanner("?")}`;
    this.#statement = database.prepare<[bigint], RawRow>(rowSql(table, one)).raw();
    this.#span = database.prepare<[bigint, bigint], RawRow>(rowSql(table, span)).raw();
    this.#last = database.prepare<[bigint], RawRow>(lastRowsSql(table)).raw();
  }

  read(key: number): StoredRow {
    return this.#rowOf(key, this.#statement.get(BigInt(key)) ?? []);
  }

  /** Returns all rows whose cr-sqlite row numbers are between `first` and `last`, inclusive. */
  readSpan(first: number, last: number): ReadonlyMap<number, StoredRow> {
    const rows = new Map<number, StoredRow>();
    for (const raw of this.#span.all(BigInt(first), BigInt(last))) {
      const key = Number(raw[0]);
      rows.set(key, this.#rowOf(key, raw));
    }
    return rows;
  }

  /**
   * Returns the packed primary key and values of the `count` rows with the highest cr-sqlite row
   * numbers, in descending order.
   */
  readLast(count: number): RawRow[] {
    return this.#last.all(BigInt(count));
  }

  #rowOf(key: number, [, pk, cl, isPresent, ...values]: RawRow): StoredRow {
    return {
      table: this,
      key,
      pk: keyBytes(pk),
      cl: Number(cl ?? 1),
      values: isPresent === 1n ? values : [],
    };
  }
}

function addNewRow(changes: ColumnChange[], of: Omit<InsertedRows, "rows">, row: RawRow): void {
  const { changeName: table, values } = of.table;
  const { cl } = of;
  const pk = keyBytes(row[0]);
  // A row that has only primary key columns is also represented by a row-level (sentinel) change.
  if (cl > 1 || values.length === 0) {
    changes.push({ table, pk, cid: SENTINEL, val: null, colVersion: cl, seq: changes.length, cl });
  }
  for (const [at, { name: cid }] of values.entries()) {
    const val = row[at + 1] ?? null;
    changes.push({ table, pk, cid, val, colVersion: 1, seq: changes.length, cl });
  }
}

/**
 * Returns SQL that selects the packed primary key as hex text, because the driver needs a
 * microsecond to allocate a `Buffer`.
 */
export function keySql(table: CrrTable): string {
  return `hex(crsql_pack_columns(${columnList(table.keys, "p")}))`;
}

/** Decodes the result of `keySql`. */
export function keyBytes(hex: SqlValue | undefined): Uint8Array {
  if (typeof hex !== "string") return NO_BYTES;
  const bytes = new Uint8Array(hex.length / 2);
  for (let at = 0; at < bytes.length; at += 1) {
    bytes[at] = digitOf(hex.charCodeAt(2 * at)) * 16 + digitOf(hex.charCodeAt(2 * at + 1));
  }
  return bytes;
}

/** Returns the value of an uppercase hex digit, given its character code. */
function digitOf(code: number): number {
  return code < 0x41 ? code - 0x30 : code - 0x41 + 10;
}

/**
 * Returns SQL that selects a version's cr-sqlite clock rows from one table as JSON arrays: table
 * index (in name order), row number, column, column version and `seq`.
 */
function clockSql(table: CrrTable, index: number): string {
  return (
    `SELECT json_array(${index}, key, col_name, col_version, seq) AS clock` +
    ` FROM ${quoteName(`${table.name}__crsql_clock`)}` +
    ` WHERE db_version = ${hideFromPlanner(":local")} AND site_id = ${hideFromPlanner(":site")}` +
    " AND col_version <> 0 AND seq >= 0"
  );
}

type RawRow = SqlValue[];

/**
 * Returns SQL that selects the cr-sqlite row number, packed primary key, causal length (count of
 * inserts and deletes), existence flag and values of each row whose number satisfies `condition`.
 */
function rowSql(table: CrrTable, condition: string): string {
  const clock = quoteName(`${table.name}__crsql_clock`);
  const keys = quoteName(`${table.name}__crsql_pks`);
  const [firstKey] = table.keys;
  const present = firstKey === undefined ? "0" : `t.${quoteName(firstKey.name)} IS NOT NULL`;
  const values = table.values.length === 0 ? "" : `, ${columnList(table.values, "t")}`;
  return (
    `SELECT p.__crsql_key, ${keySql(table)},` +
    ` (SELECT col_version FROM ${clock} WHERE key = p.__crsql_key AND col_name = '${SENTINEL}'),` +
    ` ${present}${values} FROM ${keys} p` +
    ` LEFT JOIN ${quoteName(table.name)} t ON ${keyJoin(table, "t", "p")}` +
    ` WHERE p.__crsql_key ${condition}`
  );
}

function lastRowsSql(table: CrrTable): string {
  const values = table.values.length === 0 ? "" : `, ${columnList(table.values, "t")}`;
  return (
    `SELECT ${keySql(table)}${values} FROM ${quoteName(`${table.name}__crsql_pks`)} p` +
    ` CROSS JOIN ${quoteName(table.name)} t ON ${keyJoin(table, "t", "p")}` +
    ` ORDER BY p.__crsql_key DESC LIMIT ${hideFromPlanner("?")}`
  );
}

interface VersionAddress {
  readonly local: bigint;
  readonly site: bigint;
}

/**
 * A row of a cr-sqlite clock table, parsed from JSON. All values are counters far below 2^53, so
 * `number` is exact.
 */
type ClockRow = readonly [tbl: number, key: number, cid: string, colVersion: number, seq: number];

interface Clock {
  /** Index of the table when tables are sorted by name. */
  readonly tbl: number;
  readonly key: number;
  readonly cid: string;
  readonly colVersion: number;
  readonly seq: number;
}

const NO_BYTES = new Uint8Array();
/** Minimum number of rows for a range query. Fewer rows are just as fast to read individually. */
const SPAN_ROWS_MIN = 4;
/**
 * Maximum number of keys that a range query may scan per requested row. Scanning an unneeded row
 * costs about a third of a separate query.
 */
const SPAN_KEYS_PER_ROW_MAX = 2;
