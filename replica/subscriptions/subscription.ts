/**
 * One subscribed query. It keeps the stored result in sync with the database and sends the
 * differences to its readers.
 *
 * When table rows change, only the affected result rows are re-read if the query plan allows it.
 * Otherwise the full result is re-read, which costs the query's time plus about 5 µs per row.
 * A full refresh runs immediately if recent ones were cheap. Otherwise, refreshes are limited
 * to a fifth of the time. Under continuous changes, a query that takes 40 ms therefore lags by
 * up to 200 ms and reports changes in batches.
 *
 * Changes are committed to the subscription's file before they are sent, so a change ID is never
 * reused, even after a crash.
 */
import { RateBucket } from "#base/rate-bucket.ts";
import { storeError } from "../store/errors.ts";
import { isInterrupt, type SqlDeadline } from "../store/sql/sql-deadline.ts";
import type { SqlValue } from "../types.ts";
import { parseKey, printKey, type PlanRow, type QueryPlan } from "./query-plan.ts";
import type { Reader } from "./reader.ts";
import { seaHashHex } from "#base/bytes/sea-hash.ts";
import type { NewRow, SubscriptionFile } from "./subscription-file.ts";
import type { ResumePoint, SubscriptionLimits, SubscriptionView } from "./subscription-messages.ts";
import type { ChangedRow } from "./table-watch.ts";

export class Subscription {
  readonly id: string;
  readonly sql: string;
  readonly hash: string;
  readonly readers = new Set<Reader>();
  /** Monotonic time at which the last reader disconnected. */
  idleSinceMs: number;
  plan: QueryPlan;
  readonly #file: SubscriptionFile;
  readonly #limits: SubscriptionLimits;
  readonly #clock: () => number;
  readonly #deadline: SqlDeadline;
  /** Whether a full refresh is needed as soon as the throttle allows. */
  #isStale = false;
  readonly #throttle = new RateBucket(REFRESH_MS_RATE);
  /** Time of the last full refresh. */
  #readMs = -Infinity;
  readonly #cost = new CostAverage();
  #lines: string[] = [];
  /** Whether the initial result is stored. From then on, differences are reported as changes. */
  #isFilled: boolean;
  readonly #isRestored: boolean;

  constructor(parts: {
    readonly file: SubscriptionFile;
    readonly plan: QueryPlan;
    readonly limits: SubscriptionLimits;
    /** Returns the monotonic time in milliseconds. */
    readonly clock: () => number;
    /** The deadline of the connection that the plan uses. */
    readonly deadline: SqlDeadline;
    /** Whether the file holds a result from an earlier run. */
    readonly isRestored: boolean;
  }) {
    const { id, sql } = parts.file.record;
    this.id = id;
    this.sql = sql;
    this.hash = seaHashHex(sql);
    this.plan = parts.plan;
    this.#file = parts.file;
    this.#limits = parts.limits;
    this.#clock = parts.clock;
    this.#deadline = parts.deadline;
    this.idleSinceMs = parts.clock();
    this.#isFilled = this.#isRestored = parts.isRestored;
  }

  /** Time at which a postponed full refresh is due, or Infinity if none is pending. */
  get dueMs(): number {
    return this.#isStale ? this.#readableMs : Infinity;
  }

  /** Details of the subscription, for operators. */
  get view(): SubscriptionView {
    const { id, hash, sql, plan } = this;
    return {
      id,
      hash,
      sql,
      folder: this.#file.folder,
      lastChangeId: this.#file.lastChangeId,
      readers: this.readers.size,
      msPerSecond: this.#cost.msPerSecond(this.#clock()),
      statements: [...plan.tables].map((table) => ({ table, sql: plan.refreshSql(table) })),
    };
  }

  /** Reads the initial result, or updates a restored one. Must run in a read transaction. */
  fill(): void {
    const { queryMsMax, firstMsMax } = this.#limits;
    const msMax = this.#isFilled ? queryMsMax : Math.min(queryMsMax, firstMsMax);
    const read = this.#isFilled
      ? (): void => this.#compareAll()
      : (): void => this.#file.fill(this.#allRows());
    this.#update(read, this.#isPatient ? 0 : msMax);
    this.#isFilled = true;
  }

  /** Requests a full refresh. */
  markStale(): void {
    this.#isStale = true;
  }

  /** Returns whether these changes require a full refresh, which is slower. */
  needsFullRefresh(changed: ReadonlyMap<string, readonly ChangedRow[]>): boolean {
    if (this.#isStale) return true;
    const tables = this.#touched(changed);
    const rows = tables.reduce((sum, table) => sum + (changed.get(table)?.length ?? 0), 0);
    return rows > PARTIAL_ROWS_MAX || tables.some((one) => this.plan.scopeOf(one) === "all");
  }

  /**
   * Applies the changed rows and notifies the readers. Must run in the read transaction from which
   * `changed` was read. Throws SQLite's errors or `STORE_TIMEOUT`, after which the subscription is
   * unusable.
   */
  refresh(changed: ReadonlyMap<string, readonly ChangedRow[]>): void {
    const tables = this.#touched(changed);
    if (tables.length === 0 && !this.#isStale) return;
    this.#isStale = this.needsFullRefresh(changed);
    const startMs = this.#clock();
    if (this.#isStale) {
      if (startMs < this.#readableMs) return;
      this.#update(() => this.#compareAll(), this.#isPatient ? 0 : this.#limits.queryMsMax);
      this.#isStale = false;
      this.#readMs = this.#clock();
      this.#throttle.spend(this.#readMs - startMs, startMs);
    } else {
      this.#update(() => {
        for (const table of tables) {
          const keys = (changed.get(table) ?? []).map(({ key }) => key);
          const items = this.plan.itemsOf(table);
          if (this.plan.scopeOf(table) === "own") this.#compareSome(items, keys);
          else this.#compareMatched(items, keys);
        }
      });
    }
    this.#sendLines();
    this.#cost.note(startMs, this.#clock());
  }

  /**
   * Adds a reader and sends the rows or past changes it requested, with no gap before live changes.
   */
  attach(reader: Reader, { from, skipRows, isReconnect = false }: ResumePoint): void {
    const { lastChangeId, firstChangeId, record } = this.#file;
    this.readers.add(reader);
    // `from=0` normally requests the rows. A client that a restart disconnected before the first
    // change already has them, and `corrosion template` stops updating if it receives them again.
    const hasRows = isReconnect && this.#isRestored && firstChangeId <= 1;
    if (from !== null && (from > 0 || hasRows)) {
      if (from + 1 < firstChangeId) {
        const text = `subscription already deleted older changes, min change id: ${firstChangeId}`;
        return reader.fail(text);
      }
      return reader.offer(toText(this.#file.changesAfter(from)));
    }
    if (skipRows) return;
    const columns = `${JSON.stringify({ columns: record.columns })}\n`;
    const eoq = `{"eoq":{"time":0.0,"change_id":${lastChangeId}}}\n`;
    const rows = this.#file.shortText(SHORT_ROWS);
    if (rows !== null) return reader.offer(columns + rows + eoq);
    reader.offer(columns);
    reader.readFrom(chain(this.#file.rowTexts(TEXT_SIZE), eoq));
  }

  /** Ends all readers, with an error line if `error` is set, and closes the file. */
  close(error: string | null): void {
    this.#endReaders(error);
    this.#file.close();
  }

  /** Like `close`, but deletes the file. */
  destroy(error: string | null): void {
    this.#endReaders(error);
    this.#file.destroy();
  }

  /**
   * Whether this is a slow-query thread, where the timeout applies per row and not to the query.
   */
  get #isPatient(): boolean {
    return this.#limits.firstMsMax === Infinity;
  }

  /** Earliest time for the next full refresh. Without readers, refreshes are less frequent. */
  get #readableMs(): number {
    const dueMs = this.#throttle.availableAtMs(0);
    return this.readers.size > 0 ? dueMs : Math.max(dueMs, this.#readMs + UNREAD_MS);
  }

  #touched(changed: ReadonlyMap<string, readonly ChangedRow[]>): string[] {
    return [...this.plan.tables].filter((table) => changed.has(table));
  }

  #endReaders(error: string | null): void {
    for (const reader of this.readers) {
      if (error === null) reader.end();
      else reader.fail(error);
    }
  }

  #update(work: () => void, msMax = this.#limits.queryMsMax): void {
    const file = this.#file;
    this.#lines = [];
    file.begin();
    try {
      // Limit every run of the query, not only the first, because all subscriptions share the
      // thread.
      this.#deadline.limit("the query", msMax, work);
      file.trim(this.#limits.retainedChanges);
      file.commit();
    } catch (thrown) {
      file.rollback();
      throw thrown;
    }
  }

  #sendLines(): void {
    const text = toText(this.#lines);
    this.#lines = [];
    for (const reader of this.readers) reader.offer(text);
  }

  /**
   * Refreshes after a change on the null side of an outer join. It re-reads the rows of the first
   * table in FROM that the changed rows matched before or match now.
   */
  #compareMatched(items: readonly number[], keys: readonly (readonly SqlValue[])[]): void {
    const first = new Set<string>();
    for (const item of items) {
      for (const key of keys) {
        for (const one of this.#file.firstKeysWith(item, printKey(key))) first.add(one);
      }
    }
    for (const row of this.plan.rowsOf(items, keys)) first.add(row.keys[0] ?? "");
    if (first.size > PARTIAL_ROWS_MAX) return this.#compareAll();
    this.#compareSome([0], [...first].map(parseKey));
  }

  #compareSome(items: readonly number[], keys: readonly (readonly SqlValue[])[]): void {
    const kept = new Map<string, number>();
    for (const item of items) {
      for (const key of keys) {
        const rows = this.#file.rowsWithKey(item, printKey(key));
        for (const row of rows) kept.set(row.identity, row.rowId);
      }
    }
    // A row that is found through two keys is unchanged the second time, so it is reported once.
    for (const row of this.plan.rowsOf(items, keys)) {
      const identity = identityOf(row);
      kept.delete(identity);
      this.#compare(identity, row);
    }
    for (const identity of kept.keys()) {
      const row = this.#file.find(identity);
      if (row !== undefined) this.#remove(row.rowId, row.cells);
    }
  }

  #compareAll(): void {
    const seen = new Set<number>();
    for (const row of this.#allRows()) seen.add(this.#compare(row.identity, row));
    for (const { rowId, cells } of this.#file.rowsExcept(seen)) this.#remove(rowId, cells);
  }

  /** Yields every result row with its identity. */
  *#allRows(): Generator<NewRow> {
    const countByCells = new Map<string, number>();
    let count = 0;
    for (const { keys, cells } of this.#isPatient ? this.#patientRows() : this.plan.rows()) {
      let identity = identityOf({ keys, cells });
      if (keys.length === 0) {
        const equal = (countByCells.get(cells) ?? 0) + 1;
        countByCells.set(cells, equal);
        identity = equal === 1 ? identity : `${identity} ${equal}`;
      }
      count += 1;
      if (count > ROWS_MAX) {
        throw storeError("STORE_SQL", `the query has more than ${ROWS_MAX} rows`);
      }
      yield { identity, keys, cells };
    }
  }

  /** Yields the query's rows under a timeout that restarts as long as rows keep arriving. */
  *#patientRows(): Generator<PlanRow> {
    const { queryMsMax } = this.#limits;
    const endMs = this.#clock() + FULL_READ_MS_MAX;
    let limitMs = queryMsMax;
    let sinceMs = this.#clock();
    this.#deadline.start(limitMs);
    try {
      for (const row of this.plan.rows()) {
        yield row;
        const nowMs = this.#clock();
        if (nowMs < sinceMs + queryMsMax / 4) continue;
        limitMs = Math.min(queryMsMax, endMs - nowMs);
        sinceMs = nowMs;
        this.#deadline.start(limitMs);
      }
    } catch (thrown) {
      if (!isInterrupt(thrown)) throw thrown;
      const isSilent = limitMs === queryMsMax;
      const reason = isSilent
        ? `the query took longer than ${queryMsMax} ms to produce its next row`
        : `the query took longer than ${FULL_READ_MS_MAX} ms`;
      throw storeError("STORE_TIMEOUT", `interrupted: ${reason}`, { cause: thrown });
    } finally {
      this.#deadline.lift();
    }
  }

  /** Stores a result row, records a change if it differs, and returns its row ID. */
  #compare(identity: string, row: PlanRow): number {
    const kept = this.#file.find(identity);
    if (kept?.cells === row.cells) return kept.rowId;
    const rowId = this.#file.put({ identity, keys: row.keys, cells: row.cells });
    const kind = kept === undefined ? "insert" : "update";
    if (this.#isFilled) this.#lines.push(this.#file.addChange(kind, rowId, row.cells));
    return rowId;
  }

  #remove(rowId: number, cells: string): void {
    this.#file.remove(rowId);
    this.#lines.push(this.#file.addChange("delete", rowId, cells));
  }
}

/** Moving average of the time spent per second, over about the last minute. */
class CostAverage {
  /** Milliseconds spent, with exponential decay. */
  #spentMs = 0;
  #atMs = 0;

  note(startMs: number, endMs: number): void {
    this.#spentMs = this.#decayed(endMs) + (endMs - startMs);
    this.#atMs = endMs;
  }

  msPerSecond(nowMs: number): number {
    return (this.#decayed(nowMs) * 1000) / COST_PERIOD_MS;
  }

  #decayed(nowMs: number): number {
    return this.#spentMs * Math.exp((this.#atMs - nowMs) / COST_PERIOD_MS);
  }
}

function identityOf({ keys, cells }: PlanRow): string {
  if (keys.length === 0) return cells;
  return keys.length === 1 ? (keys[0] ?? "") : keys.join(" ");
}

function toText(lines: readonly string[]): string {
  return lines.length === 0 ? "" : `${lines.join("\n")}\n`;
}

function* chain(texts: Iterable<string>, last: string): Generator<string> {
  yield* texts;
  yield last;
}

/** Interval between full refreshes without readers. They record changes for readers that resume. */
const UNREAD_MS = 1_000;
/** Above this many changed rows, a full refresh is about as fast as looking up each key. */
const PARTIAL_ROWS_MAX = 2_000;
/** Averaging period for the cost. It smooths spikes but still reflects the current load. */
const COST_PERIOD_MS = 60_000;
/** Maximum result size in rows: about 100 MB on disk, and 30 MB of memory during a full refresh. */
const ROWS_MAX = 1_000_000;
/**
 * Total time limit of a slow query, the same as for `POST /v1/queries`. The WAL grows while it
 * runs.
 */
const FULL_READ_MS_MAX = 600_000;
/** A result with up to this many rows is sent as one chunk, without a separate connection. */
const SHORT_ROWS = 500;
const TEXT_SIZE = 64 * 1024;
/**
 * Milliseconds of the thread's time for one subscription's full refreshes. During a burst, the query is
 * re-run for every change until those runs have used 100 ms. Five expensive queries saturate the thread.
 */
const REFRESH_MS_RATE = { burst: 100, perSecond: 200 };
