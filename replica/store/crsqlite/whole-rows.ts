/**
 * Merges all changes to one row with a single write to its table.
 *
 * cr-sqlite writes one column at a time, so the row passes through states that its writer never
 * committed. An expression index or a generated column can fail on such a state, and a conflict clause
 * can make SQLite skip the write silently. cr-sqlite also treats `a` and `A` as two keys, even if the
 * table's collation does not, so the tombstone of one would delete the other.
 *
 * This module resolves the conflicts first (`row-conflicts.ts`), then writes the row, and only then its
 * clocks (per-column write metadata). A row that the table rejects therefore leaves nothing behind.
 */
import Database from "better-sqlite3";
import { assert } from "#base/errors.ts";
import { isLive } from "../../core/collection/causal-length.ts";
import { unpackKey } from "../../core/wire/packed-key.ts";
import { SENTINEL, type SqlValue } from "../../types.ts";
import { quoteName, tokenize } from "../sql/sql-text.ts";
import { columnList, columnNames, keyJoin, type CrrTable } from "./crr-tables.ts";
import { resolveRow, type Resolution, type RowChange, type StoredClock } from "./row-conflicts.ts";
import type { RowOrigin } from "./row-writer.ts";

export type RowOutcome =
  | { readonly kind: "rejected"; readonly reason: string }
  | ({ readonly kind: "merged"; readonly isChanged: boolean } & Pick<Resolution, "cl" | "unfit">);

/** Returns true if cr-sqlite cannot be trusted with the table, for one of the reasons above. */
export function needsWholeRows(database: Database.Database, table: CrrTable): boolean {
  const count = (sql: string): number => Number(database.prepare(sql).pluck().get(table.name));
  const sql = database.prepare<[string], string>("SELECT sql FROM sqlite_master WHERE name = ?");
  return (
    table.hasCollatedKey ||
    count("SELECT count(*) FROM pragma_table_xinfo(?) WHERE hidden > 1") > 0 ||
    count(
      "SELECT count(*) FROM pragma_index_list(?) l, pragma_index_xinfo(l.name) c" +
        " WHERE l.partial OR c.cid = -2",
    ) > 0 ||
    tokenize(sql.pluck().get(table.name) ?? "").some(
      ({ kind, text }) => kind === "word" && text.toUpperCase() === "CONFLICT",
    )
  );
}

/** Merges rows of one table inside the caller's transaction. cr-sqlite's triggers must be off. */
export class WholeRows {
  readonly #table: CrrTable;
  readonly #sql: ReturnType<typeof prepareStatements>;

  constructor(database: Database.Database, table: CrrTable) {
    this.#table = table;
    this.#sql = prepareStatements(database, table);
  }

  /**
   * Merges changes to the row `pk`, which must fit the table. `originOf` returns what to record in the
   * clocks of a version, and is called only for versions with a winning change.
   */
  merge(
    pk: Uint8Array,
    changes: readonly RowChange[],
    originOf: (version: RowChange["version"]) => RowOrigin,
  ): RowOutcome {
    const unpacked = unpackKey(pk);
    assert(unpacked.ok, "the key must have been validated before the merge");
    const values = unpacked.value;
    const known = this.#sql.findKey.get(...values);
    const row = known === undefined ? undefined : this.#sql.readRow.get(known);
    const resolution = resolveRow(this.#table, this.#clocksOf(known, row), changes);
    const { cl, unfit, sentinel, columns } = resolution;
    const isChanged = sentinel !== null || columns.size > 0;
    if (!isChanged) return { kind: "merged", isChanged, cl, unfit };
    try {
      this.#writeRow(values, resolution, row !== undefined);
    } catch (thrown) {
      if (!(thrown instanceof Database.SqliteError && REJECTION.test(thrown.code))) throw thrown;
      return { kind: "rejected", reason: `${this.#table.name}: ${thrown.message}` };
    }
    const key = known ?? BigInt(this.#sql.addKey.run(...values).lastInsertRowid);
    if (resolution.isReplaced) this.#sql.deleteClocks.run(key);
    const setClock = ({ version }: RowChange, cid: string, colVersion: number, seq: number) => {
      const { local, ordinal } = originOf(version);
      this.#sql.setClock.run(key, cid, colVersion, local, seq, ordinal);
    };
    if (sentinel !== null) {
      setClock(sentinel, SENTINEL, cl, sentinel.change.cid === SENTINEL ? sentinel.change.seq : -1);
    }
    for (const [cid, one] of columns) setClock(one, cid, one.change.colVersion, one.change.seq);
    return { kind: "merged", isChanged, cl, unfit };
  }

  #clocksOf(key: bigint | undefined, row: SqlValue[] | undefined): Map<string, StoredClock> {
    const values = new Map(this.#table.values.map(({ name }, at) => [name, row?.[at] ?? null]));
    const clocks = key === undefined ? [] : this.#sql.readClocks.all(key);
    return new Map(
      clocks.map(([cid, colVersion, seq, site]) => {
        return [cid, { colVersion, seq, site, val: values.get(cid) ?? null }];
      }),
    );
  }

  #writeRow(key: readonly SqlValue[], resolution: Resolution, isPresent: boolean): void {
    const { cl, columns, isReplaced } = resolution;
    if (!isLive(cl)) return void (isPresent && this.#sql.deleteRow.run(...key));
    const otherwise = isReplaced || !isPresent ? USE_DEFAULT : KEEP_VALUE;
    const values = this.#table.values.flatMap(({ name }) => {
      const change = columns.get(name)?.change;
      return change === undefined ? [otherwise, null] : [USE_VALUE, change.val];
    });
    if (isPresent) this.#sql.updateRow?.run(...values, ...key);
    else this.#sql.insertRow.run(...key, ...values);
  }
}

function prepareStatements(database: Database.Database, table: CrrTable) {
  const name = quoteName(table.name);
  const clock = quoteName(`${table.name}__crsql_clock`);
  const keys = quoteName(`${table.name}__crsql_pks`);
  const isKey = table.keys.map((key) => `${quoteName(key.name)} = ?`).join(" AND ");
  const keyMarks = table.keys.map(() => "?");
  const choice = (defaultSql: string | null): string =>
    `CASE ? WHEN ${USE_VALUE} THEN ? WHEN ${USE_DEFAULT} THEN (${defaultSql ?? "NULL"})`;
  const inserted = table.values.map(({ defaultSql }) => `${choice(defaultSql)} END`);
  const updated = table.values.map(
    (one) => `${quoteName(one.name)} = ${choice(one.defaultSql)} ELSE ${quoteName(one.name)} END`,
  );
  return {
    findKey: database
      .prepare<SqlValue[], bigint>(`SELECT __crsql_key FROM ${keys} WHERE ${isKey}`)
      .pluck(),
    addKey: database.prepare(
      `INSERT INTO ${keys} (${columnNames(table.keys)}) VALUES (${keyMarks.join(", ")})`,
    ),
    readRow: database
      .prepare<[bigint], SqlValue[]>(
        `SELECT ${columnList([...table.values, ...table.keys], "t")} FROM ${keys} p` +
          ` CROSS JOIN ${name} t ON ${keyJoin(table, "t", "p")} WHERE p.__crsql_key = ?`,
      )
      .raw(),
    readClocks: database
      .prepare<[bigint], [cid: string, colVersion: number, seq: number, site: Uint8Array]>(
        `SELECT col_name, col_version, seq, coalesce(s.site_id, x'') FROM ${clock} c` +
          " LEFT JOIN crsql_site_id s ON s.ordinal = c.site_id WHERE key = ?",
      )
      .raw()
      .safeIntegers(false),
    // OR ABORT overrides the table's conflict clauses, and undoes only the statement.
    insertRow: database.prepare(
      `INSERT OR ABORT INTO ${name} (${columnNames([...table.keys, ...table.values])})` +
        ` VALUES (${[...keyMarks, ...inserted].join(", ")})`,
    ),
    updateRow:
      updated.length === 0
        ? null
        : database.prepare(`UPDATE OR ABORT ${name} SET ${updated.join(", ")} WHERE ${isKey}`),
    deleteRow: database.prepare(`DELETE FROM ${name} WHERE ${isKey}`),
    deleteClocks: database.prepare(`DELETE FROM ${clock} WHERE key = ?`),
    setClock: database.prepare(
      `INSERT OR REPLACE INTO ${clock} (key, col_name, col_version, db_version, seq, site_id)` +
        " VALUES (?, ?, ?, ?, ?, ?)",
    ),
  };
}

/** Each column has two parameters: one of these choices, and the value for `USE_VALUE`. */
const KEEP_VALUE = 0;
const USE_VALUE = 1;
const USE_DEFAULT = 2;
/** Codes of the SQLite errors that a row's values can cause. A failing function reports SQLITE_ERROR. */
const REJECTION = /^SQLITE_(?:ERROR|CONSTRAINT|MISMATCH|TOOBIG)/;
