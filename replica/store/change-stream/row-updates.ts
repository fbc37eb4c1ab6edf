/**
 * Produces the response lines of `POST /v1/updates/{table}`, which list the keys of changed rows.
 *
 * The store thread reads the keys itself, right after the commit. Waking a separate reader thread,
 * which then woke the replica thread, took longer than the read. Nothing is buffered: each feed
 * keeps a position in cr-sqlite's clock table and resumes from it when it has flow control credit.
 * A commit that exceeds one page is sent as several pages, interleaved with other work.
 */
import type { MessagePort } from "node:worker_threads";
import type Database from "better-sqlite3";
import type { SqlValue } from "../../types.ts";
import { printSqlValue } from "../../api/body/api-json.ts";
import type { CrrTable, CrrTables } from "../crsqlite/crr-tables.ts";
import { byNameInFile, changedRowsSql } from "../crsqlite/crr-tables.ts";
import { withNamesInFile } from "../schema/own-tables.ts";
import { quoteName, hideFromPlanner } from "../sql/sql-text.ts";

/**
 * The data source for the feeds of `POST /v1/updates/{table}`. It is replaced after a schema
 * change.
 */
export interface UpdatesSource {
  readonly database: Database.Database;
  readonly tables: CrrTables;
  /** Returns the local `db_version` of the latest commit. */
  readonly position: () => number;
}

/** A subscription to one table's updates. */
export interface FeedStart {
  readonly table: string;
  readonly port: MessagePort;
  /** Number of messages that may be sent before the reader grants more flow control credit. */
  readonly credit: number;
}

export class RowUpdates {
  readonly #feeds = new Set<Feed>();
  #source: UpdatesSource;

  constructor(source: UpdatesSource) {
    this.#source = source;
  }

  /**
   * Switches to a new source after a schema change. A feed whose table no longer exists sends
   * nothing until the table exists again.
   */
  replaceSource(source: UpdatesSource): void {
    this.#source = source;
    for (const feed of this.#feeds) {
      const table = tableNamed(feed.tableName, source);
      feed.changeName = table?.changeName ?? "";
      feed.page = table === undefined ? null : preparePage(source.database, table);
    }
    this.committed();
  }

  /**
   * Adds a feed of future changes. Returns false if no such replicated table exists. Each message
   * on the port holds complete lines and uses one credit, and the reader grants more by posting a
   * number. `onWork` is called when `step` may have work to do.
   */
  add({ table: name, port, credit }: FeedStart, onWork: () => void): boolean {
    const { database, position } = this.#source;
    const table = tableNamed(name, this.#source);
    if (table === undefined) return false;
    const feed: Feed = {
      tableName: name,
      changeName: table.changeName,
      port,
      page: preparePage(database, table),
      local: BigInt(position()),
      key: LAST_KEY,
      credit,
      isBehind: false,
    };
    this.#feeds.add(feed);
    port.on("message", (more: number) => {
      feed.credit += more;
      onWork();
    });
    port.on("close", () => this.#feeds.delete(feed));
    return true;
  }

  /**
   * Sends one page of changed keys to each update feed that is caught up. Call this after each
   * commit. `tables` lists the changed tables, or is null if they are unknown.
   */
  committed(tables: ReadonlySet<string> | null = null): void {
    const pages = new Map<string, Page>();
    for (const feed of this.#feeds)
      if (!feed.isBehind && tables?.has(feed.changeName) !== false) sendPage(feed, pages);
  }

  /**
   * Returns true if an update feed has more rows to send and the flow control credit to send them.
   */
  hasWork(): boolean {
    for (const feed of this.#feeds) if (feed.isBehind && feed.credit > 0) return true;
    return false;
  }

  /** Sends one page of changed keys to each update feed that is lagging. */
  step(): void {
    const pages = new Map<string, Page>();
    for (const feed of this.#feeds) if (feed.isBehind) sendPage(feed, pages);
  }

  close(): void {
    for (const { port } of this.#feeds) port.close();
    this.#feeds.clear();
  }
}

/** Looks up a replicated table by its SQL name. */
function tableNamed(name: string, { database, tables }: UpdatesSource): CrrTable | undefined {
  return byNameInFile(tables).get(withNamesInFile(database, name));
}

interface Feed {
  readonly tableName: string;
  /** Name of the table in replicated changes. */
  changeName: string;
  readonly port: MessagePort;
  /** Null while the table does not exist. */
  page: PageStatement | null;
  /** Position of the last row sent: its local `db_version` and its cr-sqlite row number. */
  local: bigint;
  key: bigint;
  /** Number of messages that may still be sent. */
  credit: number;
  /** True if there may be more rows to send. */
  isBehind: boolean;
}

/**
 * Each result row holds the local `db_version`, cr-sqlite's row number, a deleted flag and the key
 * columns.
 */
type PageStatement = Database.Statement<[bigint, bigint], [bigint, bigint, bigint, ...SqlValue[]]>;

/** The lines that follow a position, and the position after them. */
interface Page extends Pick<Feed, "local" | "key" | "isBehind"> {
  readonly text: string;
}

/** The feeds of a table are usually at the same position, so they share the `pages` of one round. */
function sendPage(feed: Feed, pages: Map<string, Page>): void {
  feed.isBehind = feed.credit <= 0;
  const { page: statement, local, key } = feed;
  if (feed.isBehind || statement === null) return;
  const { text, ...position } = pages.getOrInsertComputed(
    `${local} ${key} ${feed.changeName}`,
    () => readPage(statement, feed),
  );
  Object.assign(feed, position);
  if (text === "") return;
  feed.credit -= 1;
  feed.port.postMessage(text);
}

function readPage(statement: PageStatement, after: Pick<Feed, "local" | "key">): Page {
  const rows = statement.all(after.local, after.key);
  let text = "";
  for (const [, , isGone, ...values] of rows) {
    const notify = [isGone === 1n ? "delete" : "update", values.map(printSqlValue)];
    text += `${JSON.stringify({ notify })}\n`;
  }
  const [local, key] = rows.at(-1) ?? [after.local, after.key];
  return { text, local, key, isBehind: rows.length === PAGE_ROWS };
}

/**
 * Prepares the query for the next page of changed rows in commit order. Within one commit, the
 * index orders rows by cr-sqlite's row number.
 */
function preparePage(database: Database.Database, table: CrrTable): PageStatement {
  const clock = quoteName(`${table.name}__crsql_clock`);
  const index = quoteName(`${table.name}__crsql_clock_dbv_idx`);
  const clocks =
    `SELECT DISTINCT db_version AS local, key FROM ${clock} INDEXED BY ${index}` +
    ` WHERE (db_version, key) > (${hideFromPlanner("?")}, ${hideFromPlanner("?")})` +
    ` ORDER BY db_version, key LIMIT ${PAGE_ROWS}`;
  return database.prepare(changedRowsSql(table, clocks)).raw() as unknown as PageStatement;
}

/** Number of rows per page, which takes about 3 ms to read. */
const PAGE_ROWS = 256;
/** Upper bound for lookaside keys, the integers that cr-sqlite assigns to primary keys. */
const LAST_KEY = 2n ** 63n - 1n;
