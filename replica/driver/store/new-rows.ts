/**
 * Keeps the clocks of rows that are inserted here under keys never seen before, past cr-sqlite.
 *
 * cr-sqlite's trigger of a table calls a function, which runs a statement for the key and one for each
 * column: two thirds of what an INSERT costs. Of a new key nothing has to be looked up, so a trigger of
 * ours in plain SQL writes the same clocks in half the time. It is temporary: the file stays as it is.
 *
 * Which of the two a statement gets is decided before it runs, by a guess: that it inserts one row, whose
 * key is new. Any other key stands in the table of keys, or its row would be updated, and both end the
 * statement, which SQLite undoes. It is run again with cr-sqlite's trigger then, and the next of the
 * same text go there at once: the more of them, the more often the guess was wrong.
 *
 * Of a transaction in which every guess was right the clocks are known, and need not be read back.
 *
 * Source: cr-sqlite 0.16.3, `after_insert.rs` and `triggers.rs`.
 */
import Database from "better-sqlite3";
import { SENTINEL, columnList, columnNames, type CrrTable, type CrrTables } from "./crr-tables.ts";
import { quoteName, tokenize, type SqlToken } from "./sql-text.ts";
import type { InsertedRows } from "./version-rows.ts";

/** What is known of the statements of one text. */
export interface InsertGuess {
  /** Whether they insert one row and no more. */
  readonly isOneRow: boolean;
  /** Where that row goes; null = not known. */
  readonly table: CrrTable | null;
  /** So many are left to cr-sqlite before the next guess. */
  restFor: number;
  /** How many it will be after the next wrong one. */
  restNext: number;
}

/** Decides who keeps the clocks of a statement; made anew after a change of the schema. */
export class NewRows {
  readonly #setSyncBit: Database.Statement;
  #isOn = false;
  /** Null = the transaction has done something else, too. */
  #inserted: { table: CrrTable; rows: number }[] | null = null;

  constructor(database: Database.Database, tables: CrrTables) {
    this.#setSyncBit = database.prepare("SELECT crsql_internal_sync_bit(?)");
    for (const table of tables.values()) database.exec(triggersOf(table));
  }

  /** The last statement was as guessed: it has updated no row. */
  get wasNew(): boolean {
    return this.#isOn;
  }

  /** All that the statements since `begin` have written, in order; null = it is not known. */
  get inserted(): readonly InsertedRows[] | null {
    return this.#inserted;
  }

  /** Before the first statement of a transaction. */
  begin(): void {
    this.#inserted = [];
  }

  /**
   * Runs one statement, which answers how many rows it changed; twice where the guess was wrong. Call
   * `end` after the last one.
   */
  run(guess: InsertGuess, statement: () => number): number {
    if (!guess.isOneRow || guess.restFor > 0) {
      guess.restFor = Math.max(0, guess.restFor - 1);
      this.#inserted = null;
      this.end();
      return statement();
    }
    if (!this.#isOn) this.#setSyncBit.get(OURS);
    this.#isOn = true;
    try {
      const rows = statement();
      guess.restNext = REST_MIN;
      this.#note(guess.table, rows);
      return rows;
    } catch (thrown) {
      this.#inserted = null;
      this.end();
      if (!isConstraint(thrown)) throw thrown;
      guess.restFor = guess.restNext;
      guess.restNext = Math.min(guess.restNext * 2, REST_MAX);
      return statement();
    }
  }

  /** Leaves the clocks to cr-sqlite again. Idempotent. */
  end(): void {
    if (this.#isOn) this.#setSyncBit.get(0n);
    this.#isOn = false;
  }

  #note(table: CrrTable | null, rows: number): void {
    const last = this.#inserted?.at(-1);
    if (table === null) this.#inserted = null;
    else if (last?.table === table) last.rows += rows;
    else this.#inserted?.push({ table, rows });
  }
}

/** The first guess for statements of a text, which names tables as the file does. */
export function guessInsert(sql: string, tables: CrrTables): InsertGuess {
  const tokens = tokenize(sql);
  const isOneRow = insertsOneRow(tokens);
  const table = isOneRow ? targetOf(tokens, tables) : null;
  return { isOneRow, table, restFor: 0, restNext: REST_MIN };
}

/** The table behind `INSERT INTO`; null also where its schema is named. */
function targetOf([, , name, next]: readonly SqlToken[], tables: CrrTables): CrrTable | null {
  if (name === undefined || next?.text === ".") return null;
  const wanted = lowerAscii(name.text);
  return tables.values().find((table) => lowerAscii(table.name) === wanted) ?? null;
}

/** SQLite tells other letters of either case apart. */
function lowerAscii(name: string): string {
  return name.replaceAll(/[A-Z]/g, (letter) => letter.toLowerCase());
}

/**
 * Whether a statement is `INSERT INTO ... VALUES (...)` with one row. Rows behind the first would leave
 * numbers of changes unused when they are undone, and `OR REPLACE` ends no statement.
 */
function insertsOneRow(tokens: readonly SqlToken[]): boolean {
  const words = tokens.map(({ kind, text }) => (kind === "word" ? text.toUpperCase() : ""));
  if (words[0] !== "INSERT" || words[1] !== "INTO") return false;
  let depth = 0;
  let isBehindValues = false;
  for (const [at, { kind, text }] of tokens.entries()) {
    const sign = kind === "other" ? text : "";
    if (sign === "(") depth += 1;
    if (sign === ")") depth -= 1;
    if (depth > 0) continue;
    // Behind the first row: another one, or ON CONFLICT, RETURNING, or nothing.
    if (isBehindValues && sign !== ")") return sign !== ",";
    if (words[at] === "VALUES") isBehindValues = true;
  }
  return isBehindValues;
}

function triggersOf(table: CrrTable): string {
  const name = quoteName(table.name);
  const insert = quoteName(`${table.name}__patina_insert`);
  const update = quoteName(`${table.name}__patina_update`);
  const cids = table.values.length === 0 ? [SENTINEL] : table.values.map((column) => column.name);
  const clocks = cids.map(
    (cid) =>
      `(last_insert_rowid(), '${cid.replaceAll("'", "''")}', 1, crsql_next_db_version(),` +
      " crsql_increment_and_get_seq(), 0)",
  );
  return (
    `DROP TRIGGER IF EXISTS temp.${insert}; DROP TRIGGER IF EXISTS temp.${update};` +
    `CREATE TEMP TRIGGER ${insert} AFTER INSERT ON main.${name}` +
    ` WHEN crsql_internal_sync_bit() = ${OURS} BEGIN` +
    // Fails when the key is known. The clocks have no rowid, so the last one stays the key's.
    ` INSERT INTO ${quoteName(`${table.name}__crsql_pks`)} (${columnNames(table.keys)})` +
    ` VALUES (${columnList(table.keys, "NEW")});` +
    ` INSERT INTO ${quoteName(`${table.name}__crsql_clock`)}` +
    ` (key, col_name, col_version, db_version, seq, site_id) VALUES ${clocks.join(", ")}; END;` +
    `CREATE TEMP TRIGGER ${update} BEFORE UPDATE ON main.${name}` +
    ` WHEN crsql_internal_sync_bit() = ${OURS} BEGIN SELECT RAISE(ABORT, 'the row is known'); END`
  );
}

function isConstraint(thrown: unknown): boolean {
  return thrown instanceof Database.SqliteError && thrown.code.startsWith("SQLITE_CONSTRAINT");
}

/** A value of cr-sqlite's sync bit that silences its triggers, as 1 does during a merge. */
const OURS = 2n;
/** Statements left to cr-sqlite after a wrong guess. */
const REST_MIN = 8;
const REST_MAX = 1_024;
