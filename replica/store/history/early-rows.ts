/**
 * Repeats the early SQL writes that older changes have overwritten.
 *
 * Statements such as `SET n = n + 1` cannot run twice, so the values that they wrote are written again.
 * An insert or an upsert also supersedes an older delete. An update does not, so that a deleted row never
 * returns.
 */
import { isDeepStrictEqual } from "node:util";
import type Database from "better-sqlite3";
import type { RowName } from "../../core/collection/storage.ts";
import { unpackKey } from "../../core/wire/packed-key.ts";
import { SENTINEL, type SqlValue, type Statement } from "../../types.ts";
import type { CrrTable, CrrTables } from "../crsqlite/crr-tables.ts";
import { quoteName } from "../sql/sql-text.ts";
import type { Supersedes } from "./history-state.ts";

/** The write that currently determines a column's value, or a row's existence. */
interface Clock {
  readonly cid: string;
  readonly colVersion: bigint;
  readonly local: bigint;
  readonly isOwn: bigint;
  readonly isEarly: bigint;
  readonly isUpsert: bigint | null;
  readonly sharedAt: string | null;
  readonly ts: bigint | null;
}

export class EarlyRows {
  readonly #database: Database.Database;
  readonly #tables: () => CrrTables;
  readonly #sql: ReturnType<typeof prepareStatements>;
  readonly #byTable = new WeakMap<CrrTable, ReturnType<typeof prepareTable>>();
  #prunedUpTo = 0n;

  constructor(database: Database.Database, tables: () => CrrTables) {
    this.#database = database;
    this.#tables = tables;
    this.#sql = prepareStatements(database);
  }

  get isEmpty(): boolean {
    return this.#sql.anyVersion.get() === undefined;
  }

  /** Records the SQL transaction that has the local `db_version`. */
  record(local: number, isUpsert: boolean): void {
    this.#sql.addVersion.run(BigInt(local), BigInt(isUpsert));
  }

  /** Saves the values that early transactions have written to a row, unless they are superseded. */
  save(row: RowName, supersedes: Supersedes): void {
    const found = this.#find(row);
    const early =
      found?.clocks.filter(({ isEarly, sharedAt }) => isEarly === 1n && !supersedes(sharedAt)) ??
      [];
    if (found === null || early.length === 0) return;
    const { table, pk } = row;
    const sentinel = early.find(({ cid }) => cid === SENTINEL);
    if (sentinel !== undefined) this.remove(row);
    const values = found.sql.values.get(...found.key);
    if (values === undefined) return void this.#sql.save.run(table, pk, SENTINEL, DELETED);
    // A first insert from before tombstone collection started has no sentinel.
    const isFirstInsert =
      early.length === found.clocks.length && early.some(({ colVersion }) => colVersion === 1n);
    const isUpsert = early.some((clock) => clock.isUpsert === 1n);
    if (sentinel !== undefined || isFirstInsert || isUpsert)
      this.#sql.save.run(table, pk, SENTINEL, INSERTED);
    for (const cid of isUpsert ? found.table.valueByName.keys() : [])
      this.#sql.save.run(table, pk, FOR_INSERT + cid, values[cid] ?? null);
    for (const { cid } of early) {
      if (cid !== SENTINEL) this.#sql.save.run(table, pk, cid, values[cid] ?? null);
    }
  }

  get savedTables(): CrrTable[] {
    if (this.next() === null) return [];
    return [...this.#tables().values()].filter(
      ({ changeName }) => this.#sql.anyValue.get(changeName) !== undefined,
    );
  }

  /** Returns the next row that has saved values. */
  next(): RowName | null {
    return this.#sql.nextRow.get() ?? null;
  }

  remove({ table, pk }: RowName): void {
    this.#sql.remove.run(table, pk);
  }

  /**
   * Returns the statement that restores a row's saved values, or null if none is needed. `isOlder` tests
   * the timestamp of another replica's write. `openLocal` is the `db_version` of an uncommitted write.
   */
  restoration(row: RowName, isOlder: (ts: bigint) => boolean, openLocal = -1): Statement | null {
    const saved = new Map(this.#sql.saved.all(row.table, row.pk));
    const found = saved.size === 0 ? null : this.#find(row);
    if (found === null) return null;
    const { table, key, clocks, sql } = found;
    const isOverwritten = (cid: string): boolean => {
      const clock = clocks.find((one) => one.cid === cid);
      if (clock === undefined) return true;
      const isOwn = clock.isOwn === 1n || clock.local === BigInt(openLocal);
      return !isOwn && isOlder(BigInt.asUintN(64, clock.ts ?? 0n));
    };
    const name = quoteName(table.name);
    const values = sql.values.get(...key);
    const exists = values !== undefined;
    const mayDecide = isOverwritten(SENTINEL);
    if (saved.get(SENTINEL) === DELETED) {
      return exists && mayDecide
        ? { sql: `DELETE FROM ${name} WHERE ${isKey(table)}`, params: key }
        : null;
    }
    const columns = [...table.valueByName.keys()].filter(
      (cid) => saved.has(cid) || (!exists && saved.has(FOR_INSERT + cid)),
    );
    const valuesOf = (cids: readonly string[]): SqlValue[] =>
      cids.map((cid) => saved.get(saved.has(cid) ? cid : FOR_INSERT + cid) ?? null);
    if (!exists) {
      if (saved.get(SENTINEL) !== INSERTED || !mayDecide) return null;
      const names = [...table.keys.map((column) => column.name), ...columns].map(quoteName);
      const insert = `INSERT INTO ${name} (${names.join()}) VALUES (${names.map(() => "?").join()})`;
      return { sql: insert, params: [...key, ...valuesOf(columns)] };
    }
    const lost = columns.filter(
      (cid) => isOverwritten(cid) && !isDeepStrictEqual(values[cid], saved.get(cid)),
    );
    if (lost.length === 0) return null;
    const assignments = lost.map((cid) => `${quoteName(cid)} = ?`).join();
    const update = `UPDATE ${name} SET ${assignments} WHERE ${isKey(table)}`;
    return { sql: update, params: [...valuesOf(lost), ...key] };
  }

  /** Checks a few more transactions, and forgets those of which nothing is left. */
  prune(): void {
    const end = this.#sql.sliceEnd.get(this.#prunedUpTo) ?? null;
    if (end !== null) this.#sql.prune.run(this.#prunedUpTo, end);
    this.#prunedUpTo = end ?? 0n;
  }

  #find({ table: name, pk }: RowName) {
    const table = this.#tables().get(name);
    const unpacked = unpackKey(pk);
    if (table === undefined || !unpacked.ok || unpacked.value.length !== table.keys.length)
      return null;
    const sql = this.#byTable.getOrInsertComputed(table, () => prepareTable(this.#database, table));
    return { table, sql, key: unpacked.value, clocks: sql.clocks.all(...unpacked.value) };
  }
}

function isKey(table: CrrTable, prefix = ""): string {
  return table.keys.map(({ name }) => `${prefix}${quoteName(name)} = ?`).join(" AND ");
}

function prepareTable(database: Database.Database, table: CrrTable) {
  const [keys, clock] = [`${table.name}__crsql_pks`, `${table.name}__crsql_clock`].map(quoteName);
  // A repair's local tombstone has this replica's site and the version 0.
  const isOwn = "(c.site_id = 0 AND coalesce(v.version, 0) > 0)";
  return {
    clocks: database.prepare<SqlValue[], Clock>(
      `SELECT c.col_name AS cid, c.col_version AS colVersion, c.db_version AS local, v.ts,` +
        ` ${isOwn} AS isOwn, ${isOwn} AND e.local IS NOT NULL AS isEarly, e.shared_at AS sharedAt,` +
        " e.is_upsert AS isUpsert" +
        ` FROM ${keys} p CROSS JOIN ${clock} c ON c.key = p.__crsql_key` +
        " LEFT JOIN __patina_versions v ON v.local = c.db_version" +
        " LEFT JOIN __patina_early_versions e ON e.local = c.db_version" +
        ` WHERE ${isKey(table, "p.")} AND c.col_version <> 0`,
    ),
    values: database.prepare<SqlValue[], Record<string, SqlValue>>(
      `SELECT * FROM ${quoteName(table.name)} WHERE ${isKey(table)}`,
    ),
  };
}

function prepareStatements(database: Database.Database) {
  const versions = "__patina_early_versions";
  const values = "__patina_early_values";
  const isRow = '"table" = ? AND pk = ?';
  return {
    anyVersion: database.prepare(`SELECT 1 FROM ${versions} LIMIT 1`),
    addVersion: database.prepare(
      `INSERT OR IGNORE INTO ${versions} (local, is_upsert) VALUES (?, ?)`,
    ),
    sliceEnd: database
      .prepare<[bigint], bigint | null>(
        `SELECT max(local) FROM (SELECT local FROM ${versions} WHERE local > ? ORDER BY local LIMIT ${PRUNE_VERSIONS})`,
      )
      .pluck(),
    prune: database.prepare(
      `DELETE FROM ${versions} AS e WHERE local > ? AND local <= ?` +
        " AND NOT EXISTS (SELECT 1 FROM __patina_versions v WHERE v.local = e.local)",
    ),
    anyValue: database.prepare(`SELECT 1 FROM ${values} WHERE "table" = ? LIMIT 1`),
    save: database.prepare(`INSERT OR REPLACE INTO ${values} VALUES (?, ?, ?, ?)`),
    saved: database
      .prepare<[string, Uint8Array], [string, SqlValue]>(
        `SELECT cid, val FROM ${values} WHERE ${isRow}`,
      )
      .raw(),
    nextRow: database.prepare<[], RowName>(`SELECT "table", pk FROM ${values} LIMIT 1`),
    remove: database.prepare(`DELETE FROM ${values} WHERE ${isRow}`),
  };
}

/** The saved values of a row's sentinel. */
const INSERTED = 1n;
const DELETED = 0n;
/** Prefix of the saved columns that are written only if an upsert has to insert its row again. */
const FOR_INSERT = `${SENTINEL} `;
/** Four times the number of writes between two calls of `prune`, so that it keeps up with them. */
const PRUNE_VERSIONS = 400;
