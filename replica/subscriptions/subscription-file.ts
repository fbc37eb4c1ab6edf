/**
 * Persists one subscription: its query, the result rows with their IDs, and the most recent
 * changes. Each subscription has one SQLite file in a directory named after its ID.
 *
 * | Table | Contents |
 * |---|---|
 * | `meta` | ID, SQL, columns, number of items, whether it is complete, and how it was closed |
 * | `query` | `row_id`, `identity`, the values as JSON, and each item's key if there are several |
 * | `changes` | `id` and the line that was sent |
 *
 * Writes are not fsynced, which is safe against kill -9. A file that was open when the host went
 * down may be corrupt and is not restored.
 */
import { mkdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import Database from "better-sqlite3";
import { readBootId } from "#base/system-facts.ts";

/** The immutable definition of a subscription. */
interface SubscriptionRecord {
  /** Hyphenated UUID. */
  readonly id: string;
  /** The SQL with its parameters replaced by their values. */
  readonly sql: string;
  readonly columns: readonly string[];
  /**
   * Number of tables (items) whose keys identify a row. 0 if rows are identified by their values.
   */
  readonly itemCount: number;
}

interface StoredRow {
  /** The row ID that clients see. It is stable while the row is part of the result. */
  readonly rowId: number;
  readonly identity: string;
  /** The row's values as a JSON array. */
  readonly cells: string;
}

export interface NewRow {
  readonly identity: string;
  /** The primary key of each table in the query's outermost FROM, as a string. */
  readonly keys: readonly string[];
  /** The row's values as a JSON array. */
  readonly cells: string;
}

/** One subscription's file, open for writing. */
export class SubscriptionFile {
  readonly record: SubscriptionRecord;
  readonly folder: string;
  readonly #database: Database.Database;
  readonly #find: Database.Statement<[string], StoredRow>;
  readonly #byKey: Database.Statement<[string], StoredRow>[];
  readonly #firstKeys: Database.Statement<[string], string>[];
  readonly #put: Database.Statement<string[], number>;
  readonly #remove: Database.Statement<[number]>;
  readonly #addChange: Database.Statement<[number, string]>;
  readonly #trim: Database.Statement<[number]>;
  #lastChangeId: number;

  /** Creates an empty file. Call `fill` and then `commit` to store the initial result. */
  static create(parent: string, record: SubscriptionRecord): SubscriptionFile {
    const folder = join(parent, record.id.replaceAll("-", ""));
    mkdirSync(folder, { recursive: true });
    const database = connect(folder);
    database.exec(tablesFor(record.itemCount));
    writeMeta(database, { ...record, boot: readBootId() ?? "", state: "open" });
    return new SubscriptionFile(folder, database, record);
  }

  /**
   * Opens a file from an earlier run. Returns null if it is incomplete or may be corrupt. Throws
   * SQLite's errors.
   */
  static open(folder: string): SubscriptionFile | null {
    const database = connect(folder);
    try {
      const meta = readMeta(database);
      const isSameBoot = meta.boot === readBootId();
      if (meta.isComplete !== true || (meta.state !== "closed" && !isSameBoot)) {
        database.close();
        return null;
      }
      writeMeta(database, { boot: readBootId() ?? "", state: "open" });
      return new SubscriptionFile(folder, database, meta as SubscriptionRecord);
    } catch (thrown) {
      database.close();
      throw thrown;
    }
  }

  private constructor(folder: string, database: Database.Database, record: SubscriptionRecord) {
    this.folder = folder;
    this.#database = database;
    const { id, sql, columns, itemCount } = record;
    this.record = { id, sql, columns, itemCount };
    const select = "SELECT row_id AS rowId, identity, cells FROM query";
    this.#find = database.prepare(`${select} WHERE identity = ?`);
    const keys = keyColumns(itemCount);
    this.#byKey = keys.map((key) => database.prepare(`${select} WHERE ${key} = ?`));
    this.#firstKeys = keys.map((key) =>
      database.prepare<[string], string>(`SELECT k0 FROM query WHERE ${key} = ?`).pluck(),
    );
    const names = ["identity", "cells", ...keys];
    // As in Corrosion, an update consumes a row ID that is never used.
    this.#put = database
      .prepare<string[], number>(
        `INSERT INTO query (${names.join(", ")}) VALUES (${names.map(() => "?").join(", ")})` +
          " ON CONFLICT (identity) DO UPDATE SET cells = excluded.cells RETURNING row_id",
      )
      .pluck();
    this.#remove = database.prepare("DELETE FROM query WHERE row_id = ?");
    this.#addChange = database.prepare("INSERT INTO changes (id, line) VALUES (?, ?)");
    this.#trim = database.prepare("DELETE FROM changes WHERE id <= ?");
    const last = database.prepare<[], number | null>("SELECT max(id) FROM changes").pluck().get();
    this.#lastChangeId = last ?? 0;
  }

  /** ID of the latest change, or 0 if there is none. */
  get lastChangeId(): number {
    return this.#lastChangeId;
  }

  /** The lowest change ID that is still stored. */
  get firstChangeId(): number {
    const statement = this.#database.prepare<[], number | null>("SELECT min(id) FROM changes");
    return statement.pluck().get() ?? this.#lastChangeId + 1;
  }

  begin(): void {
    this.#database.exec("BEGIN");
  }

  /** Commits the transaction and marks the initial result as complete. */
  commit(): void {
    writeMeta(this.#database, { isComplete: true });
    this.#database.exec("COMMIT");
  }

  rollback(): void {
    if (this.#database.inTransaction) this.#database.exec("ROLLBACK");
    const last = this.#database.prepare<[], number | null>("SELECT max(id) FROM changes").pluck();
    this.#lastChangeId = last.get() ?? 0;
  }

  /**
   * Stores the initial result, whose rows must be distinct. The indexes are built afterwards,
   * because maintaining them would cost a lookup for each of up to a million rows.
   */
  fill(rows: Iterable<NewRow>): void {
    const names = indexNames(this.record.itemCount);
    for (const name of names) this.#database.exec(`DROP INDEX ${name}`);
    const marks = ["?", "?", ...this.#byKey.map(() => "?")];
    const columns = ["identity", "cells", ...keyColumns(this.record.itemCount)];
    const add = this.#database.prepare<string[]>(
      `INSERT INTO query (${columns.join(", ")}) VALUES (${marks.join(", ")})`,
    );
    for (const { identity, cells, keys } of rows) {
      add.run(identity, cells, ...(this.#byKey.length === 0 ? [] : keys));
    }
    this.#database.exec(indexesFor(this.record.itemCount));
  }

  find(identity: string): StoredRow | undefined {
    return this.#find.get(identity);
  }

  /**
   * Returns the result rows in which the table at position `item` in the query's FROM has this key.
   */
  rowsWithKey(item: number, key: string): StoredRow[] {
    return this.#byKey[item]?.all(key) ?? this.#find.all(key);
  }

  /**
   * Returns the keys of the rows of the first table in FROM that are joined to this row of the
   * table at position `item`.
   */
  firstKeysWith(item: number, key: string): string[] {
    const statement = this.#firstKeys[item];
    return statement === undefined ? [key] : statement.all(key);
  }

  /** Inserts a row or updates its values, and returns its row ID. */
  put(row: NewRow): number {
    const keys = this.#byKey.length === 0 ? [] : row.keys;
    return this.#put.get(row.identity, row.cells, ...keys) ?? 0;
  }

  remove(rowId: number): void {
    this.#remove.run(rowId);
  }

  /** Returns the rows whose IDs are not in `seen`. Every ID in `seen` must be stored. */
  rowsExcept(seen: ReadonlySet<number>): StoredRow[] {
    const count = this.#database.prepare<[], number>("SELECT count(*) FROM query").pluck().get();
    if (count === seen.size) return [];
    const all = this.#database.prepare<[], StoredRow>(
      "SELECT row_id AS rowId, identity, cells FROM query",
    );
    return [...all.iterate()].filter(({ rowId }) => !seen.has(rowId));
  }

  /** Records a change and returns its line, without a line feed. */
  addChange(kind: "insert" | "update" | "delete", rowId: number, cells: string): string {
    const id = ++this.#lastChangeId;
    const line = `{"change":["${kind}",${rowId},${cells},${id}]}`;
    this.#addChange.run(id, line);
    return line;
  }

  /** Deletes all but the latest `retained` changes once twice that many are stored. */
  trim(retained: number): void {
    if (this.#lastChangeId - this.firstChangeId >= 2 * retained) {
      this.#trim.run(this.#lastChangeId - retained);
    }
  }

  /** Returns the lines of the changes after `id`. */
  changesAfter(id: number): string[] {
    const statement = this.#database.prepare<[number], string>(
      "SELECT line FROM changes WHERE id > ? ORDER BY id",
    );
    return statement.pluck().all(id);
  }

  /**
   * Yields the rows as lines, in chunks of about `size` characters. It reads a snapshot from the
   * time of the first chunk, on a separate connection that closes with the generator.
   */
  *rowTexts(size: number): Generator<string> {
    const database = new Database(join(this.folder, FILE_NAME), { readonly: true });
    try {
      const rows = database.prepare<[], { rowId: number; cells: string }>(
        "SELECT row_id AS rowId, cells FROM query ORDER BY row_id",
      );
      let text = "";
      for (const { rowId, cells } of rows.iterate()) {
        text += `{"row":[${rowId},${cells}]}\n`;
        if (text.length < size) continue;
        yield text;
        text = "";
      }
      yield text;
    } finally {
      database.close();
    }
  }

  /** Returns all rows as one string of lines, or null if there are more than `rowsMax`. */
  shortText(rowsMax: number): string | null {
    const rows = this.#database
      .prepare<[number], { rowId: number; cells: string }>(
        "SELECT row_id AS rowId, cells FROM query ORDER BY row_id LIMIT ?",
      )
      .all(rowsMax + 1);
    if (rows.length > rowsMax) return null;
    return rows.map(({ rowId, cells }) => `{"row":[${rowId},${cells}]}\n`).join("");
  }

  /** Fsyncs and closes the file, so that it can be restored even after a reboot. */
  close(): void {
    this.#database.pragma("synchronous = FULL");
    writeMeta(this.#database, { state: "closed" });
    this.#database.close();
  }

  /** Closes the file and deletes its directory. */
  destroy(): void {
    this.#database.close();
    rmSync(this.folder, { recursive: true, force: true });
  }
}

type Meta = Partial<SubscriptionRecord> & {
  readonly boot?: string;
  readonly state?: "open" | "closed";
  readonly isComplete?: boolean;
};

function connect(folder: string): Database.Database {
  const database = new Database(join(folder, FILE_NAME));
  database.pragma("journal_mode = WAL");
  database.pragma("synchronous = OFF");
  return database;
}

function keyColumns(itemCount: number): string[] {
  // If the query's FROM has a single table, `identity` already holds its key.
  return itemCount < 2 ? [] : Array.from({ length: itemCount }, (_, index) => `k${index}`);
}

function tablesFor(itemCount: number): string {
  const keys = keyColumns(itemCount);
  return [
    "CREATE TABLE meta (key TEXT NOT NULL PRIMARY KEY, value TEXT NOT NULL) WITHOUT ROWID;",
    "CREATE TABLE query (row_id INTEGER PRIMARY KEY AUTOINCREMENT,",
    ` identity TEXT NOT NULL, cells TEXT NOT NULL${keys.map((key) => `, ${key}`).join("")});`,
    indexesFor(itemCount),
    "CREATE TABLE changes (id INTEGER PRIMARY KEY, line TEXT NOT NULL);",
  ].join("\n");
}

function indexesFor(itemCount: number): string {
  return [
    "CREATE UNIQUE INDEX query_identity ON query (identity);",
    ...keyColumns(itemCount).map((key) => `CREATE INDEX query_${key} ON query (${key});`),
  ].join("\n");
}

function indexNames(itemCount: number): string[] {
  return ["identity", ...keyColumns(itemCount)].map((column) => `query_${column}`);
}

function writeMeta(database: Database.Database, meta: Meta): void {
  const put = database.prepare("INSERT OR REPLACE INTO meta (key, value) VALUES (?, ?)");
  for (const [key, value] of Object.entries(meta)) put.run(key, JSON.stringify(value));
}

function readMeta(database: Database.Database): Meta {
  const rows = database
    .prepare<[], { key: string; value: string }>("SELECT key, value FROM meta")
    .all();
  return Object.fromEntries(rows.map(({ key, value }) => [key, JSON.parse(value) as unknown]));
}

const FILE_NAME = "sub.sqlite";
