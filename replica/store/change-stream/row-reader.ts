/**
 * Reads rows for the change stream: the current state of rows that changed after a position, and
 * paged snapshots of all rows. Everything comes from cr-sqlite's own tables, so positions remain
 * valid across restarts.
 */
import type Database from "better-sqlite3";
import { type AccessReader, openAccessReader } from "../access/access-reader.ts";
import { AccessRows } from "../access/access-rows.ts";
import type { StreamPage } from "../../core/change-stream/stream-publisher.ts";
import type { RowChange, SqlValue } from "../../types.ts";
import type { CrrTable, CrrTables } from "../crsqlite/crr-tables.ts";
import { columnList, keyJoin } from "../crsqlite/crr-tables.ts";
import type { Ledger } from "../merge/ledger.ts";
import type { RowOwners } from "./row-owners.ts";
import { quoteName, hideFromPlanner } from "../sql/sql-text.ts";

/** Position at which a paged snapshot continues. */
export interface PageCursor {
  readonly table: string;
  /** The next page starts after this cr-sqlite row number (lookaside key). */
  readonly key: bigint;
}

/** Reads changed rows and snapshot pages. Must be recreated after a schema change. */
export class RowReader {
  readonly #ledger: Ledger;
  /** Null if row ownership is not enforced. */
  readonly #owners: RowOwners | null;
  /** Null if the database's apps have no versions. */
  readonly #access: AccessReader | null;
  readonly #tables = new Map<string, TableReader>();
  readonly #names: readonly string[];

  constructor(context: {
    database: Database.Database;
    tables: CrrTables;
    ledger: Ledger;
    owners?: RowOwners | null;
  }) {
    this.#owners = context.owners ?? null;
    this.#ledger = context.ledger;
    this.#access = openAccessReader(context.database, context.tables);
    for (const table of context.tables.values()) {
      this.#tables.set(
        table.changeName,
        new TableReader(context.database, table, this.#tables.size),
      );
    }
    this.#names = [...this.#tables.keys()];
  }

  /**
   * Returns the current state of the rows changed at a local `db_version` above `from` and at most
   * `to`, or null if there are more than `rowsMax`. Each row appears once, however often it
   * changed. Costs about 15 us per row.
   */
  changedIn(span: { from: number; to: number }, rowsMax: number): RowChange[] | null {
    const changed: { reader: TableReader; row: SqlValue[]; local: number }[] = [];
    for (const table of this.#ledger.tablesChangedIn(span) ?? this.#names) {
      const reader = this.#tables.get(table);
      if (reader === undefined) continue;
      for (const row of reader.changed(span, rowsMax + 1 - changed.length)) {
        changed.push({ reader, row, local: Number(row.at(-1)) });
      }
      if (changed.length > rowsMax) return null;
    }
    changed.sort(
      (left, right) => left.local - right.local || left.reader.index - right.reader.index,
    );
    const rows = changed.map(({ reader, row, local }) => this.#toChange(reader, row, local));
    const hasApps = rows.some(({ table }) => table === "apps");
    if (this.#owners === null && !hasApps) return rows;
    const dependents = this.#owners === null ? [] : this.#owners.dependents(span);
    if (dependents === null) return null;
    const access = this.#access && new AccessRows(this.#access);
    for (const key of access?.dependents(rows) ?? []) dependents.push({ table: "apps", key });
    const seen = new Set(
      changed.map(({ reader, row }) => `${reader.table.changeName} ${row[0] as bigint}`),
    );
    for (const { table, key } of dependents) {
      const reader = this.#tables.get(table);
      if (reader === undefined || seen.has(`${table} ${key}`)) continue;
      seen.add(`${table} ${key}`);
      const row = reader.row(key);
      rows.push(this.#toChange(reader, row, row.at(-1) as bigint | null));
    }
    return this.#forRouting(rows, access);
  }

  /**
   * Returns the next snapshot page of about `limit` rows. Pass a null `cursor` for the first page.
   */
  page(cursor: PageCursor | null, limit: number): StreamPage<PageCursor> {
    const table = cursor?.table ?? this.#names[0];
    const reader = table === undefined ? undefined : this.#tables.get(table);
    if (table === undefined || reader === undefined) return { rows: [], next: null };
    const found = reader.page(cursor?.key ?? 0n, limit);
    const stored: RowChange[] = [];
    for (const row of found) {
      if (reader.isPresent(row))
        stored.push(this.#toChange(reader, row, row.at(-1) as bigint | null));
    }
    const rows = this.#forRouting(stored, this.#access && new AccessRows(this.#access));
    const last = found.at(-1);
    if (last !== undefined && found.length === limit) {
      return { rows, next: { table, key: last[0] as bigint } };
    }
    const following = this.#names[this.#names.indexOf(table) + 1];
    return { rows, next: following === undefined ? null : { table: following, key: 0n } };
  }

  #forRouting(stored: RowChange[], access: AccessRows | null): RowChange[] {
    const rows = this.#owners?.checkOwnership(stored) ?? stored;
    return access?.prepare(rows) ?? rows;
  }

  #toChange(
    reader: TableReader,
    row: readonly SqlValue[],
    local: bigint | number | null,
  ): RowChange {
    const record = local === null ? undefined : this.#ledger.versionAt(Number(local));
    return {
      table: reader.table.changeName,
      key: reader.key(row),
      row: reader.isPresent(row) ? reader.values(row) : null,
      actorId: record?.actorId ?? this.#ledger.actorId,
      version: record?.version ?? 0,
    };
  }
}

/**
 * Prepared statements for one table. Each result row holds cr-sqlite's row number, the key columns,
 * all columns, and the latest local `db_version`.
 */
class TableReader {
  readonly table: CrrTable;
  /** Position of the table in name order. */
  readonly index: number;
  readonly #changed: Database.Statement<[bigint, bigint, bigint], SqlValue[]>;
  readonly #row: Database.Statement<[bigint], SqlValue[]>;
  readonly #page: Database.Statement<[bigint, bigint], SqlValue[]>;
  readonly #names: readonly string[];

  constructor(database: Database.Database, table: CrrTable, index: number) {
    this.table = table;
    this.index = index;
    const columns = [...table.keys, ...table.values];
    this.#names = columns.map((column) => column.name);
    const clock = quoteName(`${table.name}__crsql_clock`);
    const keys = quoteName(`${table.name}__crsql_pks`);
    const values = `p.__crsql_key, ${columnList(table.keys, "p")}, ${columnList(columns, "t")}`;
    const join = `LEFT JOIN ${quoteName(table.name)} t ON ${keyJoin(table, "t", "p")}`;
    const select =
      `SELECT ${values}, (SELECT max(c.db_version) FROM ${clock} c WHERE c.key = p.__crsql_key)` +
      ` FROM ${keys} p ${join}`;
    this.#row = database
      .prepare<[bigint], SqlValue[]>(`${select} WHERE p.__crsql_key = ${hideFromPlanner("?")}`)
      .raw();
    this.#page = database
      .prepare<[bigint, bigint], SqlValue[]>(
        `${select} WHERE p.__crsql_key > ${hideFromPlanner("?")}` +
          ` ORDER BY p.__crsql_key LIMIT ${hideFromPlanner("?")}`,
      )
      .raw();
    const changedKeys =
      `SELECT key, max(db_version) AS local FROM ${clock} INDEXED BY` +
      ` ${quoteName(`${table.name}__crsql_clock_dbv_idx`)} WHERE db_version > ${hideFromPlanner("?")}` +
      ` AND db_version <= ${hideFromPlanner("?")} GROUP BY key LIMIT ${hideFromPlanner("?")}`;
    this.#changed = database
      .prepare<[bigint, bigint, bigint], SqlValue[]>(
        `SELECT ${values}, c.local FROM (${changedKeys}) c` +
          ` CROSS JOIN ${keys} p ON p.__crsql_key = c.key ${join}`,
      )
      .raw();
  }

  changed(span: { from: number; to: number }, limit: number): SqlValue[][] {
    return this.#changed.all(BigInt(span.from), BigInt(span.to), BigInt(limit));
  }

  row(key: bigint): readonly SqlValue[] {
    return this.#row.get(key) ?? [];
  }

  page(after: bigint, limit: number): SqlValue[][] {
    return this.#page.all(after, BigInt(limit));
  }

  key(row: readonly SqlValue[]): SqlValue[] {
    return row.slice(1, 1 + this.table.keys.length);
  }

  /**
   * Returns true if the row exists. Key columns are never NULL, so a NULL key means that the join
   * found no row.
   */
  isPresent(row: readonly SqlValue[]): boolean {
    return (row[1 + this.table.keys.length] ?? null) !== null;
  }

  values(row: readonly SqlValue[]): Record<string, SqlValue> {
    const values: Record<string, SqlValue> = {};
    const first = 1 + this.table.keys.length;
    for (const [index, name] of this.#names.entries()) values[name] = row[first + index] ?? null;
    return values;
  }
}
