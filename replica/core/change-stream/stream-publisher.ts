/**
 * The sending side of the change stream, the database's ordered feed of row changes. It decides
 * what each reader is sent and when.
 *
 * Nothing is buffered per reader. Each reader has a position, which is a local database version.
 * Whenever the reader has flow control credit, the rows that changed after its position are read
 * from the SQL tables. A reader that keeps up gets each commit immediately, and a lagging reader
 * gets several in one batch. A reader that lags by more than `backlogRowsMax` rows is reset.
 *
 * A reader is in one of three phases:
 * - `paging`: after a reset, it is sent all rows, page by page.
 * - `replaying`: it is sent the changes that were committed during paging, until it has nearly
 *   caught up.
 * - `live`: it is sent new changes. A reader whose `from` position is valid and recent enough
 *   starts here.
 *
 * In the `live` phase, a batch contains every row of the versions it covers, as of its watermark
 * (the position that it reports). Between a reset and the next `caughtUp` there is no such
 * guarantee, and batches have the watermark 0.
 *
 * The caller supplies storage and transport: cr-sqlite and message ports in the store worker, or a
 * model and direct calls in simulations.
 */
import type { ChangeStreamEvent, RowChange, Watermark } from "../../types.ts";

/**
 * The data source of the change stream's publisher. `Cursor` is the type of a position within a
 * paged scan of all rows.
 */
export interface StreamSource<Cursor> {
  readonly databaseId: string;
  /** Returns the local database version of the last commit. */
  readonly position: () => number;
  /** Returns the oldest position from which changes can still be replayed. */
  readonly retainedFrom: () => number;
  readonly rows: {
    /**
     * Returns the current value of each row that changed after `from`, up to and including `to`.
     * Returns null if there are more than `rowsMax` rows, or more than the source can read in one
     * call.
     */
    changedIn(span: { from: number; to: number }, rowsMax: number): readonly RowChange[] | null;
    /**
     * Returns a page of about `limit` rows starting at `cursor`, or at the beginning if it is null.
     */
    page(cursor: Cursor | null, limit: number): StreamPage<Cursor>;
  };
}

/** One page of a scan of all rows. `next` is null on the last page. */
export interface StreamPage<Cursor> {
  readonly rows: readonly RowChange[];
  readonly next: Cursor | null;
}

/** A change stream reader's starting position, table filter and initial flow control credit. */
export interface StreamStart {
  /** Position to resume from. If it is null or unknown, the reader is sent all rows first. */
  readonly from: Watermark | null;
  /** The tables to stream, or null for all tables. */
  readonly tables: readonly string[] | null;
  /** Whether the reader has read all rows itself, as of `from`. It then starts in the `replaying` phase. */
  readonly isReplaying?: boolean;
  /** Batches that may be sent before the reader grants more. */
  readonly credit: number;
}

/** Limits on how much the change stream's publisher reads at a time. */
export interface StreamLimits {
  /** Number of rows per page. */
  readonly pageRows: number;
  /** Number of versions per batch in the `replaying` phase. */
  readonly replayVersions: number;
  /**
   * Maximum number of rows in a live batch that spans several versions. A reader that lags further
   * is reset.
   */
  readonly backlogRowsMax: number;
}

/** Handle for controlling a change stream reader. */
export interface StreamReader {
  /** Allows `credit` more batches to be sent, after the reader has processed that many. */
  grant(credit: number): void;
  /** Removes the reader. No further events are sent to it. */
  end(): void;
}

/** Counters of the change stream's publisher since startup. */
export interface PublisherStats {
  batches: number;
  rows: number;
  resets: number;
}

export class StreamPublisher<Cursor> {
  readonly stats: PublisherStats = { batches: 0, rows: 0, resets: 0 };
  readonly #readers = new Set<Reader<Cursor>>();
  readonly #limits: StreamLimits;
  #source: StreamSource<Cursor>;
  /** The most recently read batch, which is shared by all readers at the same position. */
  #shared: { from: number; to: number; rows: readonly RowChange[] } | null = null;

  constructor(source: StreamSource<Cursor>, limits: StreamLimits = STREAM_LIMITS) {
    this.#source = source;
    this.#limits = limits;
  }

  /**
   * Switches to a new source after a schema change. Every reader is reset, because rows may have
   * different columns.
   */
  replaceSource(source: StreamSource<Cursor>): void {
    this.#source = source;
    this.#shared = null;
    for (const reader of this.#readers) this.#reset(reader, "the schema changed");
  }

  /**
   * Adds a reader. Any method of the publisher, including this one, may call `send` synchronously,
   * so `send` must not call back into the publisher.
   */
  add(start: StreamStart, send: (event: ChangeStreamEvent) => void): StreamReader {
    const { from, tables, credit } = start;
    const reader: Reader<Cursor> = {
      send,
      tables: tables === null ? null : new Set(tables),
      credit,
      position: 0,
      phase: start.isReplaying === true ? "replaying" : "live",
      cursor: null,
      isCaughtUp: false,
    };
    this.#readers.add(reader);
    const refusal = this.#resumeRefusal(from);
    if (refusal === null) reader.position = from?.dbVersion ?? 0;
    else this.#reset(reader, refusal);
    this.#deliver(reader);
    return {
      grant: (more) => {
        reader.credit += more;
        if (reader.phase === "live" && this.#readers.has(reader)) this.#deliver(reader);
      },
      end: () => void this.#readers.delete(reader),
    };
  }

  /**
   * Sends new changes to every reader that is caught up and has flow control credit. Call this
   * after each commit.
   */
  committed(): void {
    for (const reader of this.#readers) this.#deliver(reader);
    this.#shared = null;
  }

  /**
   * Whether any reader is paging or replaying and has flow control credit, so that `step` has work
   * to do.
   */
  hasWork(): boolean {
    for (const reader of this.#readers) if (isDue(reader)) return true;
    return false;
  }

  /**
   * Sends one page or one replay batch to each reader that is not caught up yet and has flow
   * control credit.
   */
  step(): void {
    for (const reader of this.#readers) {
      if (!isDue(reader)) continue;
      if (reader.phase === "paging") this.#sendPage(reader);
      else this.#replay(reader);
    }
  }

  #resumeRefusal(from: Watermark | null): string | null {
    const { databaseId, position, retainedFrom } = this.#source;
    if (from === null) return "no position was given";
    if (from.databaseId !== databaseId) return "the position belongs to another database";
    if (from.dbVersion > position()) return "the position is ahead of the database";
    return from.dbVersion < retainedFrom() ? TOO_OLD : null;
  }

  /** Sends a live reader everything since its position, if it has flow control credit. */
  #deliver(reader: Reader<Cursor>): void {
    if (reader.phase !== "live" || reader.credit <= 0) return;
    const from = reader.position;
    const to = this.#source.position();
    if (from < this.#source.retainedFrom()) return this.#reset(reader, TOO_OLD);
    if (from < to) {
      const rows = this.#changedIn(from, to);
      if (rows === null) {
        this.#reset(reader, `more than ${this.#limits.backlogRowsMax} rows behind`);
        return;
      }
      reader.position = to;
      this.#sendRows(reader, rows, to);
    }
    if (!reader.isCaughtUp) {
      reader.isCaughtUp = true;
      reader.send({ kind: "caughtUp", watermark: this.#watermark(to) });
    }
  }

  #changedIn(from: number, to: number): readonly RowChange[] | null {
    const shared = this.#shared;
    if (shared !== null && shared.from === from && shared.to === to) return shared.rows;
    // A single version is always sent in full, because a reset would not send fewer rows.
    const rowsMax = to - from === 1 ? ALL_ROWS : this.#limits.backlogRowsMax;
    const rows = this.#source.rows.changedIn({ from, to }, rowsMax);
    if (rows !== null) this.#shared = { from, to, rows };
    return rows;
  }

  #reset(reader: Reader<Cursor>, reason: string): void {
    this.stats.resets += 1;
    reader.phase = "paging";
    reader.cursor = null;
    reader.isCaughtUp = false;
    // Changes committed during paging are replayed from this position afterwards.
    reader.position = this.#source.position();
    reader.send({ kind: "reset", reason });
  }

  #sendPage(reader: Reader<Cursor>): void {
    const { rows, next } = this.#source.rows.page(reader.cursor, this.#limits.pageRows);
    this.#sendRows(reader, rows, 0);
    reader.cursor = next;
    if (next !== null) return;
    reader.phase = "replaying";
    this.#replay(reader);
  }

  #replay(reader: Reader<Cursor>): void {
    const { replayVersions } = this.#limits;
    const from = reader.position;
    if (from < this.#source.retainedFrom()) return this.#reset(reader, TOO_OLD);
    if (this.#source.position() - from <= replayVersions) {
      reader.phase = "live";
      this.#deliver(reader);
      return;
    }
    const to = from + replayVersions;
    const rows = this.#source.rows.changedIn({ from, to }, ALL_ROWS);
    if (rows === null) return this.#reset(reader, "too many rows changed at once");
    reader.position = to;
    this.#sendRows(reader, rows, 0);
  }

  #sendRows(reader: Reader<Cursor>, all: readonly RowChange[], dbVersion: number): void {
    const { tables } = reader;
    const rows = tables === null ? all : all.filter((row) => tables.has(row.table));
    if (rows.length === 0) return;
    reader.credit -= 1;
    this.stats.batches += 1;
    this.stats.rows += rows.length;
    reader.send({ kind: "rows", rows, watermark: this.#watermark(dbVersion) });
  }

  #watermark(dbVersion: number): Watermark {
    return { databaseId: this.#source.databaseId, dbVersion };
  }
}

interface Reader<Cursor> {
  readonly send: (event: ChangeStreamEvent) => void;
  /** The tables to stream, or null for all tables. */
  readonly tables: ReadonlySet<string> | null;
  /** Number of row batches that may still be sent. */
  credit: number;
  /** Local database version up to which all changes have been sent. */
  position: number;
  phase: "paging" | "replaying" | "live";
  cursor: Cursor | null;
  isCaughtUp: boolean;
}

function isDue(reader: Reader<unknown>): boolean {
  return reader.credit > 0 && reader.phase !== "live";
}

const TOO_OLD = "the position is older than the retained history";
/** Default limits, tuned for a store with a real database. */
export const STREAM_LIMITS: StreamLimits = {
  // Reading a page takes about 5 ms, which is less than one time slice of applying changes.
  pageRows: 400,
  // This takes roughly as long as one time slice of applying changes.
  replayVersions: 400,
  // Reading this many rows takes at most about 150 ms, far less than resending a large table.
  backlogRowsMax: 10_000,
};
/**
 * Value of `rowsMax` that means no limit. It is one below the largest safe integer because sources
 * query for `rowsMax + 1` rows.
 */
const ALL_ROWS = Number.MAX_SAFE_INTEGER - 1;
