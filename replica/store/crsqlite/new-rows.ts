/**
 * Fast path that writes the clocks (cr-sqlite's per-column write metadata) of locally inserted rows
 * with previously unseen keys, bypassing cr-sqlite's triggers.
 *
 * cr-sqlite's insert trigger runs one statement for the key and one per column, which is two thirds
 * of the cost of an INSERT. A new key needs no lookups, so our trigger only records the key, and a
 * single statement then writes the clocks for a whole run of inserts into one table. Our trigger is
 * temporary, so the database file is unaffected.
 *
 * The path is chosen before a statement runs, by guessing that it inserts one row with a new key.
 * If the key is already in cr-sqlite's table of known keys (the lookaside table), or the statement
 * updates a row, our triggers abort it and SQLite undoes it. It is then run again with cr-sqlite's
 * trigger. Later statements with the same SQL skip the fast path for a while, with exponential
 * backoff.
 *
 * If every guess in a transaction was right, its clocks are known and do not have to be read back.
 *
 * Based on cr-sqlite 0.16.3: `after_insert.rs` and `triggers.rs`.
 */
import Database from "better-sqlite3";
import { columnList, columnNames, type CrrTable, type CrrTables } from "./crr-tables.ts";
import { quoteName, quoteText, tokenize, hideFromPlanner, type SqlToken } from "../sql/sql-text.ts";
import type { InsertedRows } from "./version-rows.ts";
import { SENTINEL } from "../../types.ts";

/** Tracks whether one SQL string may use the fast path for inserts of new keys. */
export interface InsertGuess {
  /**
   * The table into which the statement inserts exactly one row, or null if it does anything else.
   */
  readonly table: CrrTable | null;
  /** Number of executions to leave to cr-sqlite before trying the fast path again. */
  skipCount: number;
  /** Value of `skipCount` after the next wrong guess that the statement inserts a new key. */
  nextSkipCount: number;
}

/**
 * Chooses between the fast path for inserts of new keys and cr-sqlite's triggers for each
 * statement. Must be recreated after a schema change.
 */
export class NewRows {
  readonly #database: Database.Database;
  readonly #setSyncBit: Database.Statement;
  readonly #addClocks = new Map<CrrTable, Database.Statement<[NewClocks]>>();
  readonly #floor: Database.Statement<[], bigint>;
  #isOn = false;
  /** The current run of inserted rows, whose cr-sqlite metadata has not been written yet. */
  #open: { readonly table: CrrTable; rows: number } | null = null;
  /** The earlier runs of inserts in this transaction, or null if it has also done anything else. */
  #inserted: InsertedRows[] | null = null;

  constructor(database: Database.Database, tables: CrrTables) {
    this.#database = database;
    this.#setSyncBit = database.prepare("SELECT crsql_internal_sync_bit(?)");
    for (const table of tables.values()) database.exec(triggersOf(table));
    listColumns(database, tables);
    this.#floor = database.prepare<[], bigint>("SELECT cl FROM __patina_floor").pluck();
  }

  /**
   * True if the last statement ran on the fast path, which means that it updated no existing row.
   */
  get wasNew(): boolean {
    return this.#isOn;
  }

  /** Resets the state. Call this before the first statement of a transaction. */
  begin(): void {
    this.#inserted = [];
  }

  /**
   * Runs a statement and returns the number of rows that it changed. The statement runs twice if it
   * was wrongly guessed to insert a new key.
   */
  run(guess: InsertGuess, statement: () => number): number {
    const { table } = guess;
    if (table === null || guess.skipCount > 0) {
      guess.skipCount = Math.max(0, guess.skipCount - 1);
      return this.#leaveToExtension(statement);
    }
    if (this.#open?.table !== table) this.#writeClocks();
    const open = (this.#open ??= { table, rows: 0 });
    if (!this.#isOn) this.#setSyncBit.get(FAST_PATH_SYNC_BIT);
    this.#isOn = true;
    try {
      const rows = statement();
      guess.nextSkipCount = SKIP_MIN;
      open.rows += rows;
      return rows;
    } catch (thrown) {
      // Do not retry if a constraint with ON CONFLICT ROLLBACK has already rolled back the
      // transaction.
      if (!isConstraint(thrown) || !this.#database.inTransaction) throw thrown;
      guess.skipCount = guess.nextSkipCount;
      guess.nextSkipCount = Math.min(guess.nextSkipCount * 2, SKIP_MAX);
      return this.#leaveToExtension(statement);
    }
  }

  /**
   * Writes the pending cr-sqlite metadata after the last statement. Returns all inserts since
   * `begin`, or null if any statement bypassed the fast path.
   */
  end(): readonly InsertedRows[] | null {
    this.#writeClocks();
    this.abort();
    return this.#inserted;
  }

  /**
   * Discards the pending cr-sqlite metadata. Call this instead of `end` when the transaction is
   * rolled back. Idempotent.
   */
  abort(): void {
    this.#open = null;
    if (this.#isOn) this.#setSyncBit.get(0n);
    this.#isOn = false;
  }

  #leaveToExtension(statement: () => number): number {
    this.end();
    this.#inserted = null;
    return statement();
  }

  #writeClocks(): void {
    const open = this.#open;
    if (open === null) return;
    this.#open = null;
    const cl = (this.#floor.get() ?? 0n) + 1n;
    const first = cl > 1n || open.table.values.length === 0 ? 0n : 1n;
    this.#addClocks
      .getOrInsertComputed(open.table, (table) => this.#database.prepare(clocksSql(table)))
      .run({ rows: BigInt(open.rows), cl, first });
    this.#inserted?.push({ ...open, cl: Number(cl) });
  }
}

/**
 * Returns the initial state of the insert fast path for a SQL string, which must use the table
 * names of the database file.
 */
export function guessInsert(sql: string, tables: CrrTables): InsertGuess {
  const tokens = tokenize(sql);
  const table = insertsOneRow(tokens) ? targetOf(tokens, tables) : null;
  // A new spelling of a collated key can replace a row, and only cr-sqlite's trigger records that delete.
  return {
    table: table?.hasCollatedKey === true ? null : table,
    skipCount: 0,
    nextSkipCount: SKIP_MIN,
  };
}

/** Returns the table named after `INSERT INTO`, or null if it is unknown or schema-qualified. */
function targetOf([, , name, next]: readonly SqlToken[], tables: CrrTables): CrrTable | null {
  if (name === undefined || next?.text === ".") return null;
  const wanted = lowerAscii(name.text);
  return tables.values().find((table) => lowerAscii(table.name) === wanted) ?? null;
}

/**
 * Lowercases ASCII letters only, because SQLite treats the case of other letters as significant.
 */
function lowerAscii(name: string): string {
  return name.replaceAll(/[A-Z]/g, (letter) => letter.toLowerCase());
}

/**
 * Returns true for `INSERT INTO ... VALUES (...)` with exactly one row. With several rows, one
 * known key would cause all of them to be written twice. `INSERT OR REPLACE` is excluded because it
 * would suppress the conflict that detects a known key.
 */
function insertsOneRow(tokens: readonly SqlToken[]): boolean {
  const words = tokens.map(({ kind, text }) => (kind === "word" ? text.toUpperCase() : ""));
  if (words[0] !== "INSERT" || words[1] !== "INTO") return false;
  let depth = 0;
  let isAfterValues = false;
  for (const [at, { kind, text }] of tokens.entries()) {
    const sign = kind === "other" ? text : "";
    if (sign === "(") depth += 1;
    if (sign === ")") depth -= 1;
    if (depth > 0) continue;
    // After the first row, a comma starts another row. Anything else is ON CONFLICT or RETURNING.
    if (isAfterValues && sign !== ")") return sign !== ",";
    if (words[at] === "VALUES") isAfterValues = true;
  }
  return isAfterValues;
}

function triggersOf(table: CrrTable): string {
  const name = quoteName(table.name);
  const insert = quoteName(`${table.name}__patina_insert`);
  const update = quoteName(`${table.name}__patina_update`);
  return (
    `DROP TRIGGER IF EXISTS temp.${insert}; DROP TRIGGER IF EXISTS temp.${update};` +
    `CREATE TEMP TRIGGER ${insert} AFTER INSERT ON main.${name}` +
    ` WHEN crsql_internal_sync_bit() = ${FAST_PATH_SYNC_BIT} BEGIN` +
    // This insert fails if the key has been seen before.
    ` INSERT INTO ${quoteName(`${table.name}__crsql_pks`)} (${columnNames(table.keys)})` +
    ` VALUES (${columnList(table.keys, "NEW")}); END;` +
    `CREATE TEMP TRIGGER ${update} BEFORE UPDATE ON main.${name}` +
    ` WHEN crsql_internal_sync_bit() = ${FAST_PATH_SYNC_BIT} BEGIN SELECT RAISE(ABORT, 'the row is known'); END`
  );
}

/**
 * Stores each table's column names in a temporary table. An inline VALUES list would be
 * materialized on every execution.
 */
function listColumns(database: Database.Database, tables: CrrTables): void {
  database.exec(
    "CREATE TEMP TABLE IF NOT EXISTS __patina_cids" +
      " (tbl TEXT, place INTEGER, cid TEXT, PRIMARY KEY (tbl, place)) WITHOUT ROWID;" +
      "DELETE FROM __patina_cids",
  );
  const insert = database.prepare("INSERT INTO __patina_cids VALUES (?, ?, ?)");
  for (const { name, values } of tables.values()) {
    const cids = [SENTINEL, ...values.map((column) => column.name)];
    for (const [place, cid] of cids.entries()) insert.run(name, place, cid);
  }
}

/**
 * Returns SQL that writes cr-sqlite's metadata (clocks) for the last n keys added to the table.
 * CROSS JOIN fixes the order as row by row, then column by column.
 */
function clocksSql(table: CrrTable): string {
  const keys = quoteName(`${table.name}__crsql_pks`);
  return (
    `INSERT INTO ${quoteName(`${table.name}__crsql_clock`)}` +
    " (key, col_name, col_version, db_version, seq, site_id) SELECT p.__crsql_key, c.cid," +
    " iif(c.place = 0, :cl, 1)," +
    ` (SELECT crsql_next_db_version()), crsql_increment_and_get_seq(), 0 FROM ${keys} p` +
    ` CROSS JOIN __patina_cids c ON c.tbl = ${quoteText(table.name)}` +
    ` AND c.place >= ${hideFromPlanner(":first")}` +
    ` WHERE p.__crsql_key > (SELECT max(__crsql_key) FROM ${keys}) - ${hideFromPlanner(":rows")}`
  );
}

/** The parameters of `clocksSql`. `first` is 0 to write the sentinel too, and otherwise 1. */
type NewClocks = Record<"rows" | "cl" | "first", bigint>;

function isConstraint(thrown: unknown): boolean {
  return thrown instanceof Database.SqliteError && thrown.code.startsWith("SQLITE_CONSTRAINT");
}

/**
 * Value of cr-sqlite's sync bit that selects the fast path. Like the value 1 during a merge, it
 * disables cr-sqlite's triggers.
 */
const FAST_PATH_SYNC_BIT = 2n;
/**
 * Initial number of executions left to cr-sqlite after a statement was wrongly guessed to insert a
 * new key.
 */
const SKIP_MIN = 8;
const SKIP_MAX = 1_024;
